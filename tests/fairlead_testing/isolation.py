"""Builds the isolation of small projects, and evaluates NetworkPolicies as Kubernetes defines them."""

import json
from dataclasses import dataclass, field, replace
from ipaddress import ip_address, ip_network

from fairlead_cli.deploy.translation.findings import Findings
from fairlead_cli.deploy.translation.inputs import Image, Project, Target
from fairlead_cli.deploy.translation.isolation import build_isolation, fit_isolation, list_pod_labels
from fairlead_cli.deploy.translation.objects import build_labels, get_pod_template
from fairlead_cli.deploy.translation.services import read_services
from fairlead_cli.deploy.translation.translate import translate_project
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.applications.fields import matches_selector
from fairlead_wire.kubernetes.annotations import get_object_policy

TIERS = {"proxy": "front", "app": "front back", "db": "back"}
INTERNAL = {"back": {"internal": True}}


class IsolatedProject:
    """A project whose services have these networks. `specs` has more keys of some services."""

    def __init__(self, name, services, networks=None, target=None, **specs):
        self.name = name
        self.target = target or Target()
        keys = {key for text in services.values() for key in text.split()}
        document = {
            "name": name,
            "networks": {key: {"name": f"{name}_{key}", **(networks or {}).get(key, {})} for key in keys},
            "services": {
                service: {"image": "app", "networks": dict.fromkeys(text.split()), **specs.get(service, {})}
                for service, text in services.items()
            },
        }
        self.project = Project(document, "/project")
        self.images = dict.fromkeys(services, Image("app", "app", "key"))
        self.findings = Findings()
        self.services = read_services(self.project, self.images, self.findings)
        unfitted = build_isolation(name, self.project, self.services, self.target, self.findings)
        self.isolation = [item for stage in fit_isolation([unfitted], self.target) for item in stage]
        self.labels = list_pod_labels(self.isolation, self.target.is_tenant)

    @property
    def objects(self):
        return [item for stage in translate_project(self.project, self.images, self.target).stages for item in stage]

    @property
    def notes(self):
        return {note.code for note in self.findings.notes}

    def get_pod(self, service):
        """Return the pod of a service, or of one that the project does not have."""
        found = (get_pod_template(item).get("metadata", {}).get("labels", {}) for item in self.objects)
        labels = next((item for item in found if build_labels(service).items() <= item.items()), build_labels(service))
        return Peer(self.name, labels, self.target.is_tenant)


@dataclass(frozen=True)
class Peer:
    """A pod, or without a namespace any other address."""

    namespace: str = ""
    labels: dict = field(default_factory=dict)
    is_tenant: bool = False
    address: str = "10.244.3.7"


INTERNET = Peer(address="93.184.216.34")
INGRESS = Peer("fairlead-ingress")
DNS = Peer("kube-system", {"k8s-app": "kube-dns"})


def build_tenant_objects(edition):
    """Return the controller's objects for the tenant `shop`, by name."""
    world = World((build_node(),), replace(build_cluster(tenants={"shop": {}}), edition=edition))
    world.run()
    objects = (item for item in world.assignments["id-lab-1"].objects if get_object_policy(item).owner == "tenants")
    return {item.name: json.loads(item.manifest) for item in objects}


def can_connect(objects, source, target):
    """Return whether the NetworkPolicies among the objects allow a connection on some port."""
    policies = [item for item in objects if item["kind"] == "NetworkPolicy"]
    return _allows(policies, "Egress", "to", source, target) and _allows(policies, "Ingress", "from", target, source)


def _allows(policies, direction, key, pod, other):
    specs = (item["spec"] for item in policies if item["metadata"]["namespace"] == pod.namespace)
    specs = [
        spec for spec in specs if direction in spec["policyTypes"] and matches_selector(spec["podSelector"], pod.labels)
    ]
    peers = (peer for spec in specs for rule in spec[direction.lower()] for peer in rule[key])
    return not specs or any(_matches(peer, pod.namespace, other) for peer in peers)


def _matches(peer, namespace, other):
    if block := peer.get("ipBlock"):
        found = [ip_address(other.address) in ip_network(cidr) for cidr in (block["cidr"], *block.get("except", ()))]
        return found[0] and not any(found[1:])
    labels = {"kubernetes.io/metadata.name": other.namespace} | (
        {"fairlead.dev/tenant": "a"} if other.is_tenant else {}
    )
    scope = peer.get("namespaceSelector", {"matchLabels": {"kubernetes.io/metadata.name": namespace}})
    is_in_scope = other.namespace and matches_selector(scope, labels)
    return is_in_scope and matches_selector(peer.get("podSelector", {}), other.labels)
