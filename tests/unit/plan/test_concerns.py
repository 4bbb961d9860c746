"""The concerns reported for an unhealthy cluster: the affected nodes, the likely cause and the next step."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, replace

import pytest

from fairlead_controller.model.operation import Operation, OperationKind, OperationState
from fairlead_controller.plan.observations import ObservedStatus
from fairlead_controller.plan.status.component_concerns import summarize_status
from fairlead_controller.plan.status.connectivity_diagnosis import describe_connectivity_failure
from fairlead_testing.planner.concerns import list_concerns
from fairlead_testing.planner.terms import assert_mentions
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol.assignment import Observation, ObservationReason, Subject
from fairlead_wire.protocol.task import TaskState

SUCCEEDED_APPLY = Operation("op", "lab", OperationKind.APPLY, 1, OperationState.SUCCEEDED)
FORWARDING_CAUSE = "drops forwarded packets."
OVERLAY_CAUSE = "UDP port 8472"


def create_world(count: int, silent: Mapping[str, set[str]] | None = None) -> World:
    """Return a converged cluster with one control plane node, in which the checks in `silent` then fail."""
    nodes = tuple(build_node(number, asks_questions=True, resolvers=("192.0.2.53",)) for number in range(1, count + 1))
    world = World(nodes, build_cluster(workers={"match": {}}))
    world.run()
    assert list_concerns(world.snapshot(), SUCCEEDED_APPLY) == ()
    world.silent = dict(silent or {})
    world.settle_all()
    return world


def build_failed_checks(count: int, *cut: int, own: tuple[str, ...] = ()) -> dict[str, set[str]]:
    """Return the checks that fail on each node if the nodes in `cut` forward no packets.

    `own` lists further checks that fail on those nodes.
    """
    names = {f"lab-{number}" for number in range(1, count + 1)}
    isolated = {f"lab-{number}" for number in cut}
    return {
        name: {*own, *(f"node/{other}" for other in names)}
        if name in isolated
        else {f"node/{other}" for other in isolated}
        for name in names
    }


@dataclass(frozen=True)
class Case:
    """A set of failed checks and the resulting concerns.

    `expected` maps the nodes and subject of each concern to the terms in its reason and cause.
    """

    description: str
    count: int
    failed_checks: Mapping[str, set[str]]
    expected: Mapping[tuple[str, str], str]


CASES = (
    Case(
        "a worker drops forwarded packets, and its neighbors are not blamed",
        4,
        build_failed_checks(4, 3, own=("apiserver",)),
        {("lab-3", "pods"): f"lab-3 ... API server ... other nodes ... {FORWARDING_CAUSE}"},
    ),
    Case(
        "a worker with one neighbor drops forwarded packets",
        2,
        build_failed_checks(2, 2, own=("apiserver",)),
        {("lab-2", "pods"): f"lab-2 ... API server ... other nodes ... {FORWARDING_CAUSE}"},
    ),
    Case(
        "a control plane node drops forwarded packets, but reaches its own API server",
        2,
        build_failed_checks(2, 1, own=("outside",)),
        {("lab-1", "pods"): f"lab-1 ... outside the cluster ... other nodes ... {FORWARDING_CAUSE}"},
    ),
    Case(
        "a blocked UDP port is located through the checks of the other nodes",
        5,
        build_failed_checks(5, 2),
        {("lab-2", "pods"): f"lab-2 ... reach pods on other nodes ... {OVERLAY_CAUSE}"},
    ),
    Case(
        "with two nodes, a blocked UDP port cannot be located",
        2,
        build_failed_checks(2, 1),
        {("lab-1 lab-2", "pods"): f"lab-1 and lab-2 ... reach pods on other nodes ... {OVERLAY_CAUSE}"},
    ),
    Case(
        "pods cannot reach cluster DNS",
        3,
        build_failed_checks(3, 2, own=("apiserver", "dns", "outside-names")),
        {("lab-2", "pods"): "lab-2 ... DNS ... API server ... other nodes ... VPN"},
    ),
    Case(
        "many nodes share one concern",
        9,
        build_failed_checks(9, *range(1, 10)),
        {(" ".join(f"lab-{number}" for number in range(1, 10)), "pods"): f"lab-3 and 6 others ... {OVERLAY_CAUSE}"},
    ),
    Case(
        "a full etcd that is still ready",
        2,
        {"lab-1": {"etcd"}},
        {("lab-1", "etcd"): "lab-1 ... writes ... full"},
    ),
    Case(
        "CoreDNS rejects its configuration",
        2,
        {"lab-2": {"dns-configuration"}},
        {("lab-2", "coredns"): "lab-2 ... configuration ... invalid"},
    ),
    Case(
        "the kubelet port is blocked",
        3,
        {"lab-1": {"kubelet/lab-3"}},
        {("lab-3", "kubelet"): "lab-3 ... `kubectl logs` ... 10250"},
    ),
    Case(
        "upstream DNS servers are down",
        1,
        {"lab-1": {"outside-names"}},
        {("lab-1", "dns"): "lab-1 ... external ... upstream"},
    ),
)


@pytest.mark.parametrize("row", CASES, ids=lambda row: row.description)
def test_failed_checks_yield_affected_nodes_and_cause(row: Case) -> None:
    concerns = list_concerns(create_world(row.count, row.failed_checks).snapshot(), SUCCEEDED_APPLY)
    messages = {(" ".join(concern.nodes), concern.subject): f"{concern.reason} {concern.cause}" for concern in concerns}
    assert messages.keys() == row.expected.keys()
    for key, terms in row.expected.items():
        assert_mentions(messages[key], terms)


def test_offline_node_is_reported_instead_of_failed_peer_checks() -> None:
    world = create_world(4, build_failed_checks(4, 3))
    world.away.add("lab-3")
    [concern] = list_concerns(world.snapshot(), SUCCEEDED_APPLY, {"id-lab-3": 50.0})
    assert (concern.nodes, concern.subject, concern.since) == (("lab-3",), "node", 50.0)


def test_unhealthy_component_is_reported_instead_of_its_effects() -> None:
    world = create_world(4, build_failed_checks(4, 3))
    flannel = world.assignments["id-lab-3"].find_task("flannel")
    assert flannel is not None
    unhealthy = Observation(
        Subject.TASK, "flannel", flannel.hash, TaskState.UNHEALTHY, "no such interface", observed_ms=7000
    )
    world.record_observation("id-lab-3", unhealthy)
    [concern] = list_concerns(world.snapshot(), SUCCEEDED_APPLY)
    assert (concern.nodes, concern.subject, concern.cause, concern.since) == (("lab-3",), "flannel", "", 7.0)
    assert_mentions(concern.reason, "flannel ... lab-3 ... unhealthy ... no such interface")
    assert "`fairlead docker logs --tail 20 --node lab-3 fairlead-flannel`" in concern.cure


def test_rolled_back_component_remedy_does_not_mention_logs() -> None:
    world = create_world(1)
    scheduler = world.assignments["id-lab-1"].find_task("kube-scheduler")
    assert scheduler is not None
    message = "exited with code 1: no such flag (rolled back to the previous container)"
    world.record_observation(
        "id-lab-1", Observation(Subject.TASK, "kube-scheduler", scheduler.hash, TaskState.FAILED, message)
    )
    [concern] = list_concerns(world.snapshot(), SUCCEEDED_APPLY)
    assert_mentions(concern.reason, f"kube-scheduler ... lab-1 ... failed ... {message}")
    assert "`fairlead apply`" in concern.cure
    assert "logs" not in concern.cure


def test_slow_start_is_not_a_concern() -> None:
    world = create_world(2)
    [check] = [candidate for candidate in world.assignments["id-lab-2"].questions if candidate.name == "apiserver"]
    starting = Observation(Subject.QUESTION, check.name, check.digest, TaskState.STARTING, "no answer")
    world.record_observation("id-lab-2", starting)
    assert list_concerns(world.snapshot(), SUCCEEDED_APPLY) == ()
    assert not world.progress().answered, "connectivity is not confirmed yet"
    assert_mentions(describe_connectivity_failure(world.snapshot()), "running ... lab-2 ... waiting ... API server")


def test_failed_change_is_concern_until_it_completes() -> None:
    world = create_world(2)
    failed = replace(SUCCEEDED_APPLY, state=OperationState.FAILED, error="removing etcd failed: busy", ended_at=9.0)
    patch = next(item for item in world.assignments["id-lab-1"].objects if item.name == "patch/node/lab-1")
    world.record_observation("id-lab-1", Observation(Subject.OBJECT, patch.name, patch.digest, TaskState.FAILED, "422"))
    [concern] = list_concerns(world.snapshot(), failed)
    assert_mentions(concern.reason, "patch/node/lab-1 ... 422")
    world.record_observation("id-lab-1", Observation(Subject.OBJECT, patch.name, patch.digest, TaskState.PENDING))
    [concern] = list_concerns(world.snapshot(), failed)
    assert (concern.nodes, concern.subject, concern.since) == ((), "change", 9.0)
    assert_mentions(concern.reason, f"revision 1 ... {failed.error}")
    world.settle_all()
    assert list_concerns(world.snapshot(), failed) == ()


def test_connectivity_timeout_message_says_components_run() -> None:
    world = create_world(4, build_failed_checks(4, 3, own=("apiserver",)))
    assert world.progress().done, "only the connectivity checks are outstanding"
    assert_mentions(
        describe_connectivity_failure(world.snapshot()),
        f"running ... lab-3 ... API server ... other nodes ... {FORWARDING_CAUSE} ... `fairlead node check lab-3`",
    )


@pytest.mark.parametrize(
    ("message", "expected"),
    [
        ("", "is unhealthy"),
        ("connection refused", "is unhealthy: connection refused"),
        (
            "exited with code 1; its last log lines: maxprocs: Leaving GOMAXPROCS=2\nlinux/amd64\n[FATAL] a loop\n",
            "is unhealthy: exited with code 1; its last log line: [FATAL] a loop",
        ),
    ],
)
def test_only_last_log_line_is_reported(message: str, expected: str) -> None:
    assert summarize_status(ObservedStatus(TaskState.UNHEALTHY, message)) == expected


def test_docker_outage_remedy_does_not_point_to_container_logs() -> None:
    world = create_world(2)
    task = world.assignments["id-lab-2"].find_task("cri-dockerd")
    assert task is not None
    world.record_observation(
        "id-lab-2",
        Observation(
            Subject.TASK, "cri-dockerd", task.hash, TaskState.UNHEALTHY, reason=ObservationReason.DOCKER_UNREACHABLE
        ),
    )
    [concern] = list_concerns(world.snapshot(), SUCCEEDED_APPLY)
    assert_mentions(concern.cure, "`systemctl status docker` ... lab-2")
    assert "logs" not in concern.cure


def test_lost_node_address_is_reported_before_its_effects() -> None:
    world = create_world(2)
    world.nodes = (
        build_node(1, asks_questions=True, resolvers=("192.0.2.53",), addresses=("172.30.0.41",)),
        world.nodes[1],
    )
    task = world.assignments["id-lab-1"].find_task("etcd")
    assert task is not None
    world.record_observation(
        "id-lab-1", Observation(Subject.TASK, "etcd", task.hash, TaskState.UNHEALTHY, "cannot assign")
    )
    first, *others = list_concerns(world.snapshot(), SUCCEEDED_APPLY)
    assert (first.nodes, first.subject) == (("lab-1",), "node")
    assert "172.30.0.11" in first.reason
    assert "fairlead node check lab-1" in first.cure
    assert [concern.subject for concern in others] == ["etcd"]
