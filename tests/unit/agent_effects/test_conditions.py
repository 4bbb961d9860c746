"""How the agent detects that new pods cannot start: Node conditions, CNI files, cordons and admission control."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import pytest

from fairlead_agent.components.admission import AdmissionCheck
from fairlead_agent.components.condition_monitor import ConditionMonitor
from fairlead_agent.components.http_pools import Endpoint
from fairlead_agent.components.probes import HostProber, parse_node_status
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_agent.machine.outcomes import NodeStatus
from fairlead_agent.machine.view import PersistentState
from fairlead_testing.agent.http_server import DirectoryCa, StubHttpServer
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_testing.planner.ingresses import build_ingress
from fairlead_wire.protocol import acme, conditions
from fairlead_wire.protocol.assignment import FileSpec, ObjectSpec
from fairlead_wire.protocol.task import Probe, ProbeKind

Object = dict[str, Any]

NAME_LABEL = "kubernetes.io/metadata.name"
UNREACHABLE = (
    500,
    'Internal error occurred: failed calling webhook "pods.example.com": failed to call webhook: '
    'Post "https://guard.default.svc:443/?timeout=10s": no endpoints available for service "guard"',
)
QUOTA = (403, 'pods "fairlead-dry-run-x" is forbidden: exceeded quota: none, requested: pods=1, limited: pods=0')
ADMITTED = (201, "")
WEBHOOK = "validatingwebhookconfiguration/guard"


def build_denial(message: str) -> tuple[int, str]:
    return 400, f'admission webhook "pods.example.com" denied the request: {message}'


def build_selector(key: str, operator: str, *values: str) -> Object:
    return {"matchExpressions": [{"key": key, "operator": operator, "values": list(values)}]}


@dataclass
class FakeApiserver:
    """`admit` returns the status and message for a namespace and a pod. The other fields are parts of objects."""

    admit: Callable[[str, Object], tuple[int, str]] = lambda namespace, pod: ADMITTED
    webhook: Object = field(default_factory=dict)
    policy: Object = field(default_factory=dict)
    binding: Object = field(default_factory=dict)
    pods: list[Object] = field(default_factory=list)
    cordoned: list[str] = field(default_factory=list)
    certificates: Object = field(default_factory=dict)
    requests: list[str] = field(default_factory=list)

    async def request(
        self, method: str, target: str, body: bytes | None, content_type: str, accept: str = ""
    ) -> tuple[int, str]:
        self.requests.append(target)
        if method == "POST":
            assert target.endswith("?dryRun=All")
            status, message = self.admit(target.split("/")[4], json.loads(body or b""))
            return status, json.dumps({"message": message})
        configuration = {"metadata": {"name": "guard"}, "webhooks": [{"name": "pods.example.com", **self.webhook}]}
        bodies = {
            "mutatingwebhookconfigurations": {"items": []},
            "validatingwebhookconfigurations": {"items": [configuration]},
            "rule": {"spec": self.policy},
            "everywhere": {"spec": {"matchResources": self.binding}},
            "status": self.certificates,
            "pods": {"items": self.pods},
            "nodes": {"items": [{"metadata": {"name": name}} for name in self.cordoned] or None},
        }
        return 200, json.dumps(bodies[target.partition("?")[0].rpartition("/")[2]])


async def find_blocking_resource(apiserver: FakeApiserver) -> str:
    return (await AdmissionCheck(apiserver).find_blocker()).partition(": ")[0]


async def test_a_cluster_that_admits_pods_costs_one_request() -> None:
    apiserver = FakeApiserver()
    assert await find_blocking_resource(apiserver) == ""
    assert len(apiserver.requests) == 1


@pytest.mark.parametrize(
    ("answer", "webhook", "blocker"),
    [
        (UNREACHABLE, {}, WEBHOOK),
        (
            UNREACHABLE,
            {"namespaceSelector": build_selector(NAME_LABEL, "NotIn", "kube-system", "kube-public")},
            WEBHOOK,
        ),
        (UNREACHABLE, {"objectSelector": build_selector("skip", "DoesNotExist")}, WEBHOOK),
        (UNREACHABLE, {"matchConditions": [{"expression": "request.namespace != 'kube-system'"}]}, WEBHOOK),
        (UNREACHABLE, {"matchConditions": [{"expression": "request.namespace == 'default'"}]}, ""),
        (UNREACHABLE, {"namespaceSelector": {"matchLabels": {"inject": "true"}}}, ""),
        (UNREACHABLE, {"namespaceSelector": build_selector(NAME_LABEL, "In", "default")}, ""),
        (build_denial("the cluster is frozen"), {}, WEBHOOK),
        (build_denial("no"), {"objectSelector": build_selector("team", "DoesNotExist")}, ""),
        (build_denial("you must provide labels: {team}"), {}, ""),
        (build_denial("image registry.k8s.io/pause:3.10 is not from an allowed registry"), {}, ""),
        (QUOTA, {}, ""),
        ((403, 'pods "x" is forbidden: error looking up service account default/default'), {}, ""),
    ],
)
async def test_only_a_webhook_that_rejects_every_pod_is_reported(
    answer: tuple[int, str], webhook: Object, blocker: str
) -> None:
    assert await find_blocking_resource(FakeApiserver(lambda namespace, pod: answer, webhook)) == blocker


async def test_a_rule_of_the_default_namespace_does_not_hide_a_broken_webhook() -> None:
    apiserver = FakeApiserver(lambda namespace, pod: QUOTA if namespace == "default" else UNREACHABLE)
    assert await find_blocking_resource(apiserver) == WEBHOOK


@pytest.mark.parametrize(("labels", "blocker"), [({"team": "shop"}, ""), ({}, WEBHOOK)])
async def test_a_webhook_that_admits_a_running_pod_is_not_reported(labels: Object, blocker: str) -> None:
    metadata = {"name": "shop", "creationTimestamp": "2026-01-01T00:00:00Z", "labels": labels}
    apiserver = FakeApiserver(
        lambda namespace, pod: ADMITTED if pod["metadata"].get("labels") else build_denial("rule 7")
    )
    apiserver.pods = [{"metadata": metadata, "spec": {"nodeName": "lab-1"}}]
    assert await find_blocking_resource(apiserver) == blocker


async def test_pod_copy_rejected_by_another_rule_is_not_reported() -> None:
    apiserver = FakeApiserver(lambda namespace, pod: QUOTA if pod["metadata"].get("labels") else build_denial("rule 7"))
    apiserver.pods = [{"metadata": {"name": "shop", "creationTimestamp": "", "labels": {"team": "shop"}}, "spec": {}}]
    assert await find_blocking_resource(apiserver) == ""


ALWAYS, NEEDS_LABEL = {"expression": "false", "message": "frozen"}, {"expression": "has(object.metadata.labels)"}


@pytest.mark.parametrize(
    ("policy", "binding", "message", "is_reported"),
    [
        ({"validations": [NEEDS_LABEL, ALWAYS]}, {}, "frozen", True),
        ({"validations": [NEEDS_LABEL]}, {}, "failed to configure binding: no params found for policy binding", True),
        ({"validations": [NEEDS_LABEL]}, {}, "failed expression: has(object.metadata.labels)", False),
        ({"validations": [ALWAYS]}, {"namespaceSelector": {"matchLabels": {NAME_LABEL: "default"}}}, "frozen", False),
        ({"validations": [ALWAYS]}, {"objectSelector": build_selector("team", "DoesNotExist")}, "frozen", False),
        ({"validations": [ALWAYS], "matchConditions": [NEEDS_LABEL]}, {}, "frozen", False),
    ],
)
async def test_only_a_policy_that_rejects_every_pod_is_reported(
    policy: Object, binding: Object, message: str, is_reported: bool
) -> None:
    denial = (
        f"pods \"x\" is forbidden: ValidatingAdmissionPolicy 'rule' with binding 'everywhere' denied request: {message}"
    )
    apiserver = FakeApiserver(lambda namespace, pod: (422, denial), policy=policy, binding=binding)
    expected = "validatingadmissionpolicybinding/everywhere" if is_reported else ""
    assert await find_blocking_resource(apiserver) == expected


@pytest.mark.parametrize("status", [0, 429, 500, 503])
async def test_unavailable_api_server_is_inconclusive(status: int) -> None:
    with pytest.raises(ApiFailure):
        await find_blocking_resource(FakeApiserver(lambda namespace, pod: (status, "try again")))


def make_monitor(apiserver: FakeApiserver, root: Path, component: str) -> tuple[ConditionMonitor, dict[str, str]]:
    reported: dict[str, str] = {}
    state = PersistentState(
        build_assignment(build_service(component), FileSpec.from_content("/etc/cni/net.d/10-fairlead.conflist", "{}"))
    )
    return ConditionMonitor(apiserver, HostPaths(str(root)), lambda: state, reported.__setitem__), reported


async def test_a_single_rejection_is_not_reported(tmp_path: Path) -> None:
    responses = iter((UNREACHABLE, ADMITTED, UNREACHABLE, UNREACHABLE, ADMITTED))
    monitor, reported = make_monitor(FakeApiserver(lambda namespace, pod: next(responses)), tmp_path, "kube-apiserver")
    for is_blocked in (False, False, False, True, False):
        await monitor.check_admission()
        assert bool(reported.get(conditions.ADMISSION)) is is_blocked


async def test_only_control_plane_nodes_query_the_api_server(tmp_path: Path) -> None:
    apiserver = FakeApiserver(cordoned=["lab-3", "lab-2"])
    worker, _ = make_monitor(apiserver, tmp_path, "kubelet")
    await worker.check_admission()
    await worker.check_cordons()
    assert apiserver.requests == []

    control_plane, reported = make_monitor(apiserver, tmp_path, "kube-apiserver")
    for cordoned in (["lab-3", "lab-2"], []):
        apiserver.cordoned = cordoned
        await control_plane.check_cordons()
        assert conditions.split_items(reported[conditions.CORDONED_NODES]) == sorted(cordoned)


async def test_the_certificate_report_is_forwarded_only_while_the_cluster_has_an_issuer(tmp_path: Path) -> None:
    report = acme.CertificateReport(1, (acme.CertificateProblem("shop.example.test", reason="NoDNSRecord"),))
    apiserver, task = FakeApiserver(), build_service("kube-apiserver")
    without_issuer = PersistentState(build_assignment(task))
    with_issuer = PersistentState(build_assignment(task, ObjectSpec.from_manifest("status", acme.STATUS_PATH, "{}")))
    state, reported = without_issuer, {}
    monitor = ConditionMonitor(apiserver, HostPaths(str(tmp_path)), lambda: state, reported.__setitem__)
    await monitor.check_certificates()
    assert (apiserver.requests, reported) == ([], {})

    state = with_issuer
    await monitor.check_certificates()
    assert reported == {acme.CONDITION: ""}
    apiserver.certificates = {"data": {acme.REPORT_KEY: report.encode()}}
    await monitor.check_certificates()
    assert acme.parse_report(reported[acme.CONDITION]) == report

    state = without_issuer
    await monitor.check_certificates()
    assert reported == {acme.CONDITION: ""}


@dataclass
class PagedIngresses:
    """Returns one Ingress per page, or an error in place of None."""

    ingresses: list[Object | None]

    async def request(
        self, method: str, target: str, body: bytes | None, content_type: str, accept: str = ""
    ) -> tuple[int, str]:
        index = int(target.partition("continue=")[2] or 0)
        metadata = {"continue": str(index + 1)} if index + 1 < len(self.ingresses) else {}
        ingress = self.ingresses[index]
        return (200, json.dumps({"metadata": metadata, "items": [ingress]})) if ingress else (410, "")


async def test_ingress_collisions_are_reported_across_pages_until_they_end(tmp_path: Path) -> None:
    colliding = build_ingress("shop-admin/web", "api")
    apiserver = PagedIngresses([build_ingress("shop/www", "admin-api"), colliding])
    task = build_service("kube-apiserver")
    ingress_class = ObjectSpec.from_manifest("class", "/apis/networking.k8s.io/v1/ingressclasses/traefik", "{}")
    state = PersistentState(build_assignment(task, ingress_class))
    reported: dict[str, str] = {}
    monitor = ConditionMonitor(apiserver, HostPaths(str(tmp_path)), lambda: state, reported.__setitem__)
    renamed = build_ingress("shop-admin/web", "renamed")
    for last_page, count in ((colliding, 1), (None, 1), (renamed, 0), (colliding, 1)):
        apiserver.ingresses[1] = last_page
        await monitor.check_ingress_collisions()
        assert len(reported[conditions.INGRESS_COLLISIONS].splitlines()) == count

    state = PersistentState(build_assignment(task))
    await monitor.check_ingress_collisions()
    assert reported == {conditions.INGRESS_COLLISIONS: ""}


@pytest.mark.parametrize(
    ("name", "is_foreign"),
    [
        ("00-x.conf", True),
        ("10-calico.conflist", True),
        ("05.json", True),
        ("87-podman.conflist", False),
        ("0.bak", False),
    ],
)
async def test_a_broken_cni_file_is_reported_if_it_sorts_first(tmp_path: Path, name: str, is_foreign: bool) -> None:
    directory = tmp_path / "etc/cni/net.d"
    (directory / "00-directory.conf").mkdir(parents=True)
    (directory / "10-fairlead.conflist").write_text("{}")
    (directory / name).touch()
    monitor, reported = make_monitor(FakeApiserver(), tmp_path, "kubelet")
    await monitor.check_cni()
    assert reported[conditions.FOREIGN_CNI].partition(": ")[0] == (f"/etc/cni/net.d/{name}" if is_foreign else "")


def make_node(condition: str = "Other", taints: tuple[Object, ...] = ()) -> str:
    active = [{"type": kind, "status": "True", "message": "it applies"} for kind in ("Ready", condition)]
    metadata = {"uid": "first", "annotations": {"flannel.alpha.coreos.com/backend-data": "{}"}}
    spec = {"podCIDR": "10.244.0.0/24", "taints": taints}
    return json.dumps({"metadata": metadata, "spec": spec, "status": {"conditions": active}})


@pytest.mark.parametrize("condition", conditions.NODE_CONDITIONS)
async def test_the_kubelet_probe_reports_conditions_without_failing(tmp_path: Path, condition: str) -> None:
    ca = DirectoryCa(tmp_path)
    kubelet, apiserver = StubHttpServer(answers={"/healthz": (200, "ok")}), StubHttpServer(ca)
    prober = HostProber(kubelet_health=Endpoint("127.0.0.1", kubelet.port, secure=False))
    probe = Probe(ProbeKind.NODE_READY, "127.0.0.1", apiserver.port, "/api/v1/nodes/lab-1", str(ca.path))
    try:
        assert (await prober.probe(probe)).node == NodeStatus()
        apiserver.answers[probe.path] = (503, "starting")
        assert (await prober.probe(probe)).node is None
        apiserver.answers[probe.path] = (200, make_node(condition))
        result = await prober.probe(probe)
    finally:
        for resource in (prober, kubelet, apiserver):
            resource.close()
    inactive = dict.fromkeys((*conditions.NODE_CONDITIONS, conditions.TAINTS, conditions.NODE_EXCLUDED), "")
    assert result.healthy
    assert result.node == NodeStatus(
        "first", True, True, {**inactive, conditions.MISSING_CNI: "", condition: "it applies"}
    )


def test_only_blocking_taints_of_users_are_reported() -> None:
    taints = (
        {"key": "node-role.kubernetes.io/control-plane", "effect": "NoSchedule"},
        {"key": "node.kubernetes.io/unschedulable", "effect": "NoSchedule"},
        {"key": "spot", "effect": "PreferNoSchedule"},
        {"key": "gpu", "value": "yes", "effect": "NoSchedule"},
        {"key": "broken", "effect": "NoExecute"},
    )
    status = parse_node_status(make_node(taints=taints))
    assert status is not None
    assert conditions.split_items(status.conditions[conditions.TAINTS]) == ["broken:NoExecute", "gpu=yes:NoSchedule"]
