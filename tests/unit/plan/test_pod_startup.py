"""A cluster in which new pods cannot start has a concern, and the concern blocks no change."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_agent.pod_network.exclusion.reconciler import HOLD_SECONDS
from fairlead_controller.model.operation import Operation, OperationKind, OperationState
from fairlead_controller.plan.status.blockers import ExplainScope, find_blocking_concerns
from fairlead_controller.plan.status.cordons import find_cordoned
from fairlead_testing.planner.concerns import list_concerns
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol import conditions
from fairlead_wire.protocol.assignment import Observation, Subject
from fairlead_wire.protocol.conditions import ADMISSION, CORDONED_NODES, DISK_PRESSURE, FOREIGN_CNI, TAINTS
from fairlead_wire.protocol.task import TaskState

SUCCEEDED_APPLY = Operation("op", "lab", OperationKind.APPLY, 1, OperationState.SUCCEEDED)
REJECTION = "validatingwebhookconfiguration/guard: failed calling webhook {0}"


def make_world(count: int = 3, **control_plane: object) -> World:
    nodes = tuple(build_node(number, asks_questions=True) for number in range(1, count + 1))
    world = World(nodes, build_cluster(workers={"match": {}}, controlPlane={"count": 1, **control_plane}))
    world.run()
    return world


def report_condition(world: World, number: int, name: str, message: str = "it applies", at: int = 1000) -> None:
    world.record_observation(f"id-lab-{number}", replace(conditions.observe_condition(name, message), observed_ms=at))


def collect_concerns(world: World) -> list[tuple[str, tuple[str, ...]]]:
    return [(concern.subject, concern.nodes) for concern in list_concerns(world.snapshot(), SUCCEEDED_APPLY)]


@pytest.mark.parametrize(
    ("name", "subject"),
    [
        (DISK_PRESSURE, "pressure"),
        (conditions.MEMORY_PRESSURE, "pressure"),
        (conditions.PID_PRESSURE, "pressure"),
        (conditions.NETWORK_UNAVAILABLE, "network"),
        (conditions.NODE_EXCLUDED, "network"),
        (FOREIGN_CNI, "cni"),
    ],
)
def test_a_node_condition_is_a_concern_while_it_applies(name: str, subject: str) -> None:
    world = make_world()
    report_condition(world, 2, name)
    [concern] = list_concerns(world.snapshot(), SUCCEEDED_APPLY)
    assert (concern.subject, concern.nodes, concern.warning, concern.since) == (subject, ("lab-2",), False, 1)
    assert concern.cause
    assert "lab-2" in concern.cure
    report_condition(world, 2, name, "")
    assert collect_concerns(world) == []


@pytest.mark.parametrize("state", [TaskState.UNHEALTHY, TaskState.PENDING])
def test_an_exclusion_is_urgent_unless_the_node_reaches_others(state: TaskState) -> None:
    def get_min_delay() -> float:
        concerns = list_concerns(world.snapshot(), SUCCEEDED_APPLY)
        return next(concern.min_delay for concern in concerns if concern.code == "node-excluded")

    world = make_world()
    report_condition(world, 2, conditions.NODE_EXCLUDED)
    assert get_min_delay() > 2 * HOLD_SECONDS
    for check in world.assignments["id-lab-2"].questions:
        world.record_observation("id-lab-2", Observation(Subject.QUESTION, check.name, check.digest, state))
    assert get_min_delay() == 0


def test_outdated_conditions_are_not_reported() -> None:
    world = make_world()
    for number in (2, 3):
        report_condition(world, number, DISK_PRESSURE)
    world.away.add("lab-2")
    world.unready.add("id-lab-3")
    world.settle_all()
    assert collect_concerns(world) == [("node", ("lab-2",)), ("kubelet", ("lab-3",))]


def test_an_admission_concern_names_nodes_only_if_the_api_servers_disagree() -> None:
    world = make_world(count=3)
    world.apply(workers={"match": {}}, controlPlane={"count": 3})
    world.run()
    for number, message in ((1, REJECTION), (2, REJECTION), (3, "")):
        report_condition(world, number, ADMISSION, message)
    assert collect_concerns(world) == [("admission", ("lab-1", "lab-2"))]
    report_condition(world, 3, ADMISSION, REJECTION)
    [concern] = list_concerns(world.snapshot(), SUCCEEDED_APPLY)
    assert concern.nodes == ()
    assert "`kubectl delete validatingwebhookconfiguration/guard`" in concern.cure


@pytest.mark.parametrize(
    ("count", "schedulable", "cordoned", "tainted", "is_blocked"),
    [
        (1, "auto", "lab-1", (), True),
        (3, "auto", "lab-2", (), False),
        (3, "auto", "lab-2, lab-3", (), True),
        (3, True, "lab-2, lab-3", (), False),
        (3, True, "lab-1, lab-2, lab-3", (), True),
        (3, "auto", "lab-2", (3,), True),
        (3, "auto", "", (2, 3), True),
        (3, "auto", "", (1, 2), False),
    ],
)
def test_a_cluster_needs_one_schedulable_node(
    count: int, schedulable: object, cordoned: str, tainted: tuple[int, ...], is_blocked: bool
) -> None:
    world = make_world(count, schedulable=schedulable)
    report_condition(world, 1, CORDONED_NODES, cordoned)
    for number in tainted:
        report_condition(world, number, TAINTS, "gpu:NoSchedule")
    assert collect_concerns(world) == ([("scheduling", ())] if is_blocked else [])


def test_cordoned_nodes_come_from_newest_reachable_report() -> None:
    world = make_world()
    world.apply(workers={"match": {}}, controlPlane={"count": 3})
    world.run()
    for number in (1, 2, 3):
        report_condition(world, number, CORDONED_NODES, f"lab-{number}", at=number)
    assert find_cordoned(world.snapshot()) == {"lab-3"}
    world.away.add("lab-3")
    assert find_cordoned(world.snapshot()) == {"lab-2"}


@pytest.mark.parametrize(
    ("about", "subjects"),
    [
        (ExplainScope(), ["admission", "cni"]),
        (ExplainScope(component="pods"), ["admission", "cni"]),
        (ExplainScope(node="lab-2"), ["admission", "cni"]),
        (ExplainScope(node="lab-3"), ["admission"]),
        (ExplainScope(component="etcd"), []),
    ],
)
def test_why_includes_everything_that_blocks_pods_on_the_node(about: ExplainScope, subjects: list[str]) -> None:
    world = make_world()
    report_condition(world, 1, ADMISSION, REJECTION)
    report_condition(world, 2, FOREIGN_CNI)
    state = world.snapshot()
    blocking = find_blocking_concerns(state, SUCCEEDED_APPLY, list_concerns(state, SUCCEEDED_APPLY), (), about)
    assert [item.concern.subject for item in blocking] == subjects


def test_conditions_block_neither_an_apply_nor_a_removal() -> None:
    world = make_world()
    report_condition(world, 1, ADMISSION, REJECTION)
    report_condition(world, 1, CORDONED_NODES, "lab-1, lab-2, lab-3")
    for number in (1, 2, 3):
        report_condition(world, number, DISK_PRESSURE)
        report_condition(world, number, FOREIGN_CNI)
    assert world.plan() == ()
    world.apply(components={"kubelet": {"config": {"maxPods": 50}}})  # without workers
    world.run()
    progress = world.progress()
    assert (progress.done, progress.answered, progress.failure, len(world.claims)) == (True, True, "", 1)


def test_a_change_does_not_wait_for_answers_from_an_unreachable_node() -> None:
    world = make_world()
    world.silent = {"lab-1": {"node/lab-3"}}
    world.settle_all()
    world.away.add("lab-3")
    assert world.progress().answered
