"""Planning, progress and status of clusters with a custom CNI or dual stack."""

from __future__ import annotations

import json
from dataclasses import replace
from typing import Any

import pytest

from fairlead_controller.plan.impact.network import list_network_notes
from fairlead_controller.plan.placement.nodes import place_nodes
from fairlead_controller.plan.pod_runtimes import build_conversion_footprint
from fairlead_controller.plan.rollout.custom_cni import awaits_cni, describe_cni_wait
from fairlead_testing.planner.concerns import list_concerns
from fairlead_testing.planner.rolling_world import RollingWorld
from fairlead_testing.planner.world import World, build_cluster, build_fleet, build_node
from fairlead_wire.protocol.assignment import Subject
from fairlead_wire.protocol.cni import CONFLIST, PLUGIN_CHECKSUMS
from fairlead_wire.protocol.conditions import FAILED_SANDBOXES, MISSING_CNI, observe_condition
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.task import TaskState

CUSTOM = {"plugin": "none"}
DUAL_STACK = {"pods": ["10.244.0.0/16", "fd01::/56"], "services": ["10.96.0.0/12", "fd02::/112"]}
FIRST, SECOND = "id-lab-1", "id-lab-2"


def build_world(network: object, **overrides: Any) -> RollingWorld:
    facts: dict[str, Any] = {"asks_questions": True, "capabilities": tuple(Capability)}
    nodes = tuple(build_node(number, ipv6_address=f"fd00::{number}", **facts) for number in (1, 2))
    world = RollingWorld(nodes, build_cluster(network=network, workers={}, **overrides))
    world.run()
    return world


def report_cni(world: World, missing_on: set[str], dns_pods: TaskState) -> None:
    world.silent = {node.name: {"dns"} for node in world.nodes if not dns_pods.is_settled}
    world.settle_all()
    for node in world.nodes:
        world.record_observation(node.id, observe_condition(MISSING_CNI, "missing" if node.id in missing_on else ""))
    daemon_set = world.observed[FIRST][Subject.OBJECT, "daemonset/kube-system/coredns"]
    world.record_observation(FIRST, replace(daemon_set, state=dns_pods))


def list_subjects(world: World) -> list[tuple[str, tuple[str, ...]]]:
    return [(concern.subject, concern.nodes) for concern in list_concerns(world.snapshot(), None)]


@pytest.mark.parametrize(("runtime", "has_proxy"), [("docker", True), ("containerd", False)])
def test_custom_cni_replaces_the_network_components(runtime: str, has_proxy: bool) -> None:
    assignment = build_world({**CUSTOM, "kubeProxy": has_proxy}, runtime=runtime).assignments[FIRST]
    tasks = {task.component: task for task in assignment.tasks}
    assert tasks.keys() & {"flannel", "network-policies", "kube-proxy"} == ({"kube-proxy"} if has_proxy else set())
    assert tasks["kubelet"].probe.tolerates_missing_cni
    assert CONFLIST not in {file.path for file in assignment.files}
    assert {check.source for check in assignment.questions} == {""}
    objects = {spec.name: json.loads(spec.manifest) for spec in assignment.objects}
    labels = objects["daemonset/kube-system/coredns"]["spec"]["template"]["metadata"]["labels"]
    assert objects["service/kube-system/kube-dns"]["spec"]["selector"].items() <= labels.items()
    assert not any(name.startswith("endpointslice/") for name in objects)
    [installer] = (task for task in assignment.tasks if PLUGIN_CHECKSUMS in task.footprint.files)
    assert PLUGIN_CHECKSUMS not in build_conversion_footprint(installer).files


def test_dual_stack_configures_both_families() -> None:
    world = build_world(DUAL_STACK, addons={"networkPolicies": True})
    assert {arg for item in world.assignments.values() for task in item.tasks for arg in task.args} >= {
        "--service-cluster-ip-range=10.96.0.0/12,fd02::/112",
        "--node-ip=172.30.0.12,fd00::2",
        "--public-ipv6=fd00::2",
        "--own-pods-ipv6=fd01:0:0:1::/64",
        "--ipv6-dual-stack=true",
    }
    worker = world.assignments[SECOND]
    [ptp] = (json.loads(file.content)["plugins"][0] for file in worker.files if file.path == CONFLIST)
    assert [group[0]["subnet"] for group in ptp["ipam"]["ranges"]] == ["10.244.1.0/24", "fd01:0:0:1::/64"]
    assert ptp["mtu"] == 1430
    world.silent = {"lab-2": {"node-ipv6/lab-1"}}
    world.settle_all()
    assert [subject for subject, _ in list_subjects(world)] == ["pods"]


@pytest.mark.parametrize(
    ("settings", "capabilities", "problem"),
    [(CUSTOM, (), "agents upgrade"), (DUAL_STACK, (), "agents upgrade"), (DUAL_STACK, tuple(Capability), "IPv6")],
)
def test_unsuitable_node_is_refused(settings: object, capabilities: tuple[str, ...], problem: str) -> None:
    fleet = build_fleet([build_node(capabilities=capabilities)])
    assert problem in place_nodes(build_cluster(network=settings), fleet).problems[0]


@pytest.mark.parametrize("dns_pods", [TaskState.STARTING, TaskState.FAILED])
def test_apply_ends_while_a_cni_is_awaited(dns_pods: TaskState) -> None:
    world = build_world(CUSTOM)
    report_cni(world, {FIRST, SECOND}, dns_pods)
    progress = world.progress()
    assert (progress.done, progress.answered, progress.failure) == (True, True, "")
    assert list_subjects(world) == [("cni", ("lab-1", "lab-2"))]
    del world.observed[SECOND]
    assert awaits_cni(world.snapshot())
    assert (world.progress().done, world.progress().failure) == (False, "")


@pytest.mark.parametrize("missing_on", [{FIRST, SECOND}, {SECOND}, set()])
def test_apply_waits_until_the_cni_of_the_manifests_works_or_times_out(missing_on: set[str]) -> None:
    world = build_world(CUSTOM)
    world.cluster = replace(world.cluster, files={**world.cluster.files, "cni.yaml": '"/etc/cni/net.d"'})
    for dns_pods in (TaskState.STARTING, TaskState.FAILED):
        report_cni(world, missing_on, dns_pods)
        assert (world.progress().done, bool(world.progress().failure)) == (False, dns_pods is TaskState.FAILED)
    report_cni(world, set(), TaskState.HEALTHY)
    assert (world.progress().done, list_subjects(world)) == (True, [])


def test_wave_waits_for_the_dns_pod() -> None:
    world = build_world(CUSTOM)
    world.silent = {"lab-2": {"dns"}}
    world.reboot("lab-2")
    world.run_until()
    assert world.list_cordoned() == {"lab-2"}
    world.silent = {}
    world.run_until()
    assert world.cluster.rolling is None


def test_wave_skips_the_wait_only_if_every_node_reports_no_cni() -> None:
    world = build_world(CUSTOM)
    report_cni(world, {FIRST, SECOND}, TaskState.STARTING)
    assert not describe_cni_wait(world.snapshot(), world.nodes[1])
    world.away = {"lab-1"}
    assert describe_cni_wait(world.snapshot(), world.nodes[1])
    world.observed = {}
    assert describe_cni_wait(world.snapshot(), world.nodes[1])


def test_failed_sandboxes_are_a_concern_of_their_node() -> None:
    world = build_world({})
    world.record_observation(FIRST, observe_condition(FAILED_SANDBOXES, "lab-2: no lease\nremoved: no lease"))
    assert list_subjects(world) == [("cni", ("lab-2",))]


@pytest.mark.parametrize(
    ("settings", "term"),
    [({}, "NetworkPolicies"), ({"tenants": {"a": {}}}, "tenant"), ({"security": {"profile": "cis"}}, "pod firewall")],
)
def test_plan_names_the_guarantees_that_need_flannel(settings: dict[str, Any], term: str) -> None:
    assert not list(list_network_notes(build_cluster(network=DUAL_STACK, **settings)))
    assert term in list(list_network_notes(build_cluster(network=CUSTOM, **settings)))[-1]
