"""The parts of a release that outlast it: port names, records and the lock."""

import copy

import pytest

from fairlead_cli.deploy import lock
from fairlead_cli.deploy.decisions.releases import ProjectRelease
from fairlead_cli.deploy.history import History
from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.translation.inputs import Image, Project, Target
from fairlead_cli.deploy.translation.objects import SERVICE_LABEL, build_object, get_name
from fairlead_cli.deploy.translation.sites import read_port_names
from fairlead_cli.deploy.translation.translate import translate_project
from fairlead_testing.projects.cluster import Cluster
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason


def translate(services, hosts, previous=()):
    images = {name: Image(name, name, name) for name in services}
    target = Target(hosts, port_names=read_port_names(item for stage in previous for item in stage))
    return translate_project(Project({"name": "shop", "services": services}, "/shop"), images, target)


def list_routed_ports(stages, pods_from):
    """Return the port to which each hostname of one release leads in the pods of another release."""
    services = {get_name(item): item["spec"] for item in stages[0] if item["kind"] == "Service"}
    deployments = {get_name(item): item for stage in pods_from for item in stage if item["kind"] == "Deployment"}
    routes = {}
    for ingress in stages[-1]:
        [rule] = ingress["spec"]["rules"]
        service = services[rule["http"]["paths"][0]["backend"]["service"]["name"]]
        [container] = deployments[service["selector"][SERVICE_LABEL]]["spec"]["template"]["spec"]["containers"]
        ports = {port["name"]: port["containerPort"] for port in container.get("ports", ())}
        routes[rule["host"]] = ports.get(service["ports"][0]["targetPort"])
    return routes


@pytest.mark.parametrize(
    ("hosts", "expected"),
    [
        ({"a.test": "web:8000", "b.test": "web:3000"}, 8000),
        ({"a.test": "proxy:80"}, 8000),
        ({"a.test": "web:9000"}, 9000),
    ],
    ids=["second port", "other service", "other port"],
)
def test_old_route_leads_to_the_new_pods_until_it_is_replaced(hosts, expected):
    services = {"web": {}, "proxy": {}}
    first = translate(services, {"a.test": "web:8000"}).stages
    second = translate(services, hosts, first).stages
    assert list_routed_ports(first, pods_from=second) == {"a.test": expected}
    assert list_routed_ports(second, second) == {host: int(port.partition(":")[2]) for host, port in hosts.items()}
    assert translate(services, hosts, second).stages == second


@pytest.mark.parametrize(
    "document",
    [
        build_object("ResourceQuota", "shop", "tenant", spec={}),
        build_object("Secret", "shop", "token", immutable=True, type="kubernetes.io/service-account-token"),
        build_object("Service", "shop", "../resourcequotas/tenant", spec={}),
    ],
)
def test_record_with_an_object_that_no_translation_has_is_refused(document):
    namespace = Namespace(Cluster(), "shop")
    History(namespace).begin(ProjectRelease(1, [[document]], {}, {}, "salt"))
    with pytest.raises(Refused):
        History(namespace)


class LeaseServer:
    """An API server that stores one Lease, and records the other changes."""

    def __init__(self):
        self.lease = None
        self.changes = []

    def get(self, path, patience=0):
        return copy.deepcopy(self.lease)

    def send(self, method, path, body, content_type="", patience=0, before_attempt=lambda: None):
        before_attempt()
        if "/leases" not in path:
            self.changes.append(method)
        else:
            self.lease = None if method == "DELETE" else {**body, "metadata": {"resourceVersion": "1"}}

    def close(self):
        pass


@pytest.mark.parametrize("is_taken", [False, True])
def test_command_that_has_slept_continues_only_if_it_still_has_the_lock(monkeypatch, is_taken):
    server = LeaseServer()
    with lock.lock_project(Namespace(server, "shop"), "ann") as locked:
        woke_at = lock.time.time() + 3600
        monkeypatch.setattr(lock.time, "time", lambda: woke_at)
        if is_taken:
            server.lease["spec"]["holderIdentity"] = "bob"
            with pytest.raises(Refused) as refusal:
                locked.delete("Service", "web")
            assert refusal.value.reason == Reason.PROJECT_LOCKED
        else:
            locked.delete("Service", "web")
    assert (server.changes, server.lease is None) == (([], False) if is_taken else (["DELETE"], True))
