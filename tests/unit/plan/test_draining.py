"""A node that leaves a cluster is drained before anything is removed from it."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.model.move import Move, MoveAction
from fairlead_controller.plan.rollout.draining import list_pending_drains
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_testing.planner.terms import assert_mentions
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol.assignment import Observation, Subject
from fairlead_wire.protocol.object_targets import NodeDrain
from fairlead_wire.protocol.task import TaskState

WORKERS, ONLY_THIRD = {"match": {"kind": "worker"}}, {"match": {"zone": "c"}}
LEAVING_NODE_ID = "id-lab-2"
BLOCKED_MESSAGE = "cannot evict pod shop/db-0: the disruption budget db needs 1 healthy pods and has 1 currently"


def create_world(*, drains_nodes: bool = True) -> World:
    """Return a converged cluster with one control plane node and two workers."""
    second, third = {"kind": "worker", "zone": "b"}, {"kind": "worker", "zone": "c"}
    nodes = (build_node(1, drains_nodes=drains_nodes), build_node(2, labels=second), build_node(3, labels=third))
    world = World(nodes, build_cluster(workers=WORKERS))
    world.run()
    return world


def request_removal(world: World, **changes: int) -> None:
    """Mark the worker lab-2 for removal."""
    world.nodes = tuple(
        replace(node, leaves=True, **changes) if node.id == LEAVING_NODE_ID else node for node in world.nodes
    )


def start_drain(world: World) -> None:
    """Assign the drain to the control plane node, and assert that no other move is ready."""
    ready = world.ready()
    assert {(move.action, move.node) for move in ready} == {(MoveAction.CONFIGURE, "lab-1")}
    world.perform(ready)


def report_drain(world: World, message: str = "", state: TaskState = TaskState.PENDING) -> None:
    """Record the drain status that the control plane node's agent reports."""
    [spec] = [spec for spec in world.assignments["id-lab-1"].objects if spec.name == NodeDrain("lab-2").name]
    world.record_observation("id-lab-1", Observation(Subject.OBJECT, spec.name, spec.digest, state, message))


def get_first_removal(world: World) -> Move:
    return next(move for move in world.plan() if move.action is MoveAction.REMOVE)


def test_removal_waits_for_drain_and_reports_blocking_pods() -> None:
    world = create_world()
    request_removal(world)
    start_drain(world)
    assert_mentions(get_first_removal(world).waits_for, "lab-2 ... drained")
    report_drain(world, BLOCKED_MESSAGE)
    assert_mentions(get_first_removal(world).waits_for, f"lab-2 ... drained ... {BLOCKED_MESSAGE}")
    assert get_first_removal(world).waits_on == ("lab-2", "")
    report_drain(world, state=TaskState.HEALTHY)
    assert get_first_removal(world).waits_for == ""
    world.run()
    assert {claim.node_id for claim in world.claims} == {"id-lab-1", "id-lab-3"}
    assert "drain" not in str(world.assignments["id-lab-1"].objects + world.assignments["id-lab-1"].removals), (
        "the Node is gone"
    )


def test_deselected_node_is_drained_and_uncordoned_if_reselected() -> None:
    world = create_world()
    world.apply(workers=ONLY_THIRD)
    assert {
        item.node.name for item in list_pending_drains(world.snapshot(), compute_cluster_diff(world.snapshot()))
    } == {"lab-2"}
    start_drain(world)
    world.apply(workers=WORKERS)
    world.perform(world.ready())
    assert {claim.node_id for claim in world.claims} == {"id-lab-1", "id-lab-2", "id-lab-3"}
    assert [item.path for item in world.assignments["id-lab-1"].removals] == [NodeDrain("lab-2").path]


def test_second_removal_of_node_drains_again() -> None:
    world = create_world()
    world.apply(workers=ONLY_THIRD)
    world.run()
    world.apply(workers=WORKERS)
    world.run()
    world.apply(workers=ONLY_THIRD)
    world.perform(world.ready())
    assert_mentions(get_first_removal(world).waits_for, "lab-2 ... drained")


@pytest.mark.parametrize("why", ["draining is disabled", "the agent is older", "the cluster is deleted"])
def test_removal_does_not_wait_when_drain_is_not_needed(why: str) -> None:
    world = create_world(drains_nodes=why != "the agent is older")
    if why == "the cluster is deleted":
        world.delete()
    else:
        request_removal(world, drain_seconds=0 if why == "draining is disabled" else 300)
    assert get_first_removal(world).waits_for == ""


def test_offline_node_waits_only_for_its_agent() -> None:
    world = create_world()
    request_removal(world)
    world.away = {"lab-2"}
    world.perform(world.ready())
    assert_mentions(get_first_removal(world).waits_for, "lab-2 ... reconnect")
    assert list_pending_drains(world.snapshot(), compute_cluster_diff(world.snapshot())) == ()
