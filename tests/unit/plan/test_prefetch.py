"""No component is replaced on a node until its image is present. A rollout reports an image that cannot be pulled."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.model.cluster_state import ClusterState, NodeImages
from fairlead_controller.model.move import MoveAction
from fairlead_controller.plan.rollout import moves, schedule
from fairlead_controller.plan.rollout.prefetch import describe_prefetch_failures, list_images_to_prefetch
from fairlead_controller.plan.status.blockers import ExplainScope, find_blocking_concerns
from fairlead_controller.plan.status.change_concerns import CHANGE
from fairlead_testing.planner.concerns import (
    list_cluster_warnings,
    list_concerns,
)
from fairlead_testing.planner.terms import assert_mentions
from fairlead_testing.planner.world import World, build_cluster, build_node

NEWER = {"kubernetes": "v1.37.3"}


@pytest.fixture
def world() -> World:
    """A converged two-node cluster whose spec was then changed to another patch release."""
    world = World((build_node(1), build_node(2)), build_cluster(workers={"match": {}}))
    world.run()
    world.apply(workers={"match": {}}, **NEWER)
    return world


def collect_wait_reasons(state: ClusterState) -> dict[str, set[str]]:
    """Return the wait reasons of each node's replacements. An empty reason means that the move can start."""
    reasons: dict[str, set[str]] = {}
    for move in schedule.add_wait_reasons(state, moves.plan_moves(state)):
        if move.action is MoveAction.REPLACE:
            reasons.setdefault(move.node, set()).add(move.waits_for)
    return reasons


def test_nodes_prefetch_only_changed_images(world: World) -> None:
    required = list_images_to_prefetch(world.snapshot())
    assert list(required) == ["id-lab-1", "id-lab-2"]
    assert all(image.endswith(":v1.37.3") for images in required.values() for image in images)
    assert (len(required["id-lab-1"]), len(required["id-lab-2"])) == (5, 2)
    world.away.add("lab-2")
    assert list(list_images_to_prefetch(world.snapshot())) == ["id-lab-1"]


def test_node_with_images_starts_while_next_node_pulls(world: World) -> None:
    state = world.snapshot()
    required = list_images_to_prefetch(state)
    reasons = collect_wait_reasons(replace(state, images={}))
    assert all(reason.startswith("waiting for lab-1 to pull ") for reason in reasons["lab-1"])
    reasons = collect_wait_reasons(replace(state, images={"id-lab-1": NodeImages(frozenset(required["id-lab-1"]))}))
    assert "" in reasons["lab-1"]
    [reason] = reasons["lab-2"]
    assert_mentions(reason, f"lab-2 ... pull {required['id-lab-2'][0]} ... 1 more")


def test_unavailable_image_is_reported_and_blocks_replacement(world: World) -> None:
    state = world.snapshot()
    image = list_images_to_prefetch(state)["id-lab-1"][0]
    stuck = replace(state, images={"id-lab-1": NodeImages(failed=image, error="manifest unknown")})
    [reason], [failure] = collect_wait_reasons(stuck)["lab-1"], describe_prefetch_failures(stuck)
    assert_mentions(reason, f"lab-1 ... {image} ... manifest unknown ... `fairlead apply` ... kubernetes: v1.37.3")
    assert_mentions(failure, f"lab-1 ... {image} ... manifest unknown")
    assert not [move for move in schedule.add_wait_reasons(stuck, moves.plan_moves(stuck)) if not move.waits_for]


def test_failed_pull_is_a_concern_without_an_operation(world: World) -> None:
    state = world.snapshot()
    image = list_images_to_prefetch(state)["id-lab-2"][0]
    assert list_concerns(state, None) == ()
    [concern] = list_concerns(replace(state, images={"id-lab-2": NodeImages(failed=image, error="no route")}), None)
    assert (concern.subject, image in concern.reason) == (CHANGE, True)


def test_pause_is_a_warning_only_while_replacements_remain(world: World) -> None:
    def list_warnings(paused):
        return list(
            list_cluster_warnings(
                replace(world.snapshot(), cluster=replace(world.cluster, paused=paused)), "rollout-paused"
            )
        )

    assert list_warnings(paused=False) == []
    [warning] = list_warnings(paused=True)
    assert (warning.warning, "rollout resume lab" in warning.cure) == (True, True)
    world.run()
    assert list_warnings(paused=True) == []


def test_change_without_new_images_needs_no_prefetch(world: World) -> None:
    world.apply(workers={"match": {}}, components={"kubelet": {"config": {"maxPods": 50}}})
    state = world.snapshot()
    assert list_images_to_prefetch(state) == {}
    assert "" in collect_wait_reasons(replace(state, images={}))["lab-1"]


def test_why_reports_a_failed_pull_once(world: World) -> None:
    state = world.snapshot()
    image = list_images_to_prefetch(state)["id-lab-1"][0]
    state = replace(state, images={"id-lab-1": NodeImages(failed=image, error="no route")})
    [blocker] = find_blocking_concerns(state, None, list_concerns(state, None), (), ExplainScope())
    assert (blocker.concern.code, bool(blocker.waiting)) == ("image-pull-failed", True)
