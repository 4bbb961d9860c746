"""Memoization saves work without changing results."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import replace

import pytest

from fairlead_controller.plan.memo import MAX_GROUPS, ClusterMemo, Memo, clear_memos, sweep_memos
from fairlead_controller.reconcile.round import plan_round
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol.assignment import Observation, Subject
from fairlead_wire.protocol.task import TaskState


def test_only_changed_inputs_are_recomputed() -> None:
    calls: list[str] = []

    def compute(name: str, size: int) -> str:
        calls.append(name)
        return f"{name} of {size}"

    memo = Memo(compute)
    assert memo.get_many("g", [("a", ("a", 1)), ("b", ("b", 1))]) == {"a": "a of 1", "b": "b of 1"}
    assert memo.get_many("g", [("b", ("b", 2)), ("a", ("a", 1))]) == {"b": "b of 2", "a": "a of 1"}
    assert calls == ["a", "b", "b"]
    memo.get_many("g", [("b", ("b", 2))])
    memo.get_many("g", [("a", ("a", 1))])
    assert calls == ["a", "b", "b", "a"], "what was not asked for is let go"


def test_oldest_groups_are_evicted() -> None:
    calls: list[int] = []
    memo = Memo(calls.append)
    for number in range(MAX_GROUPS + 1):
        memo.get(f"group {number}", number)
    memo.get("group 1", 1)
    memo.get("group 0", 0)
    assert calls == [*range(MAX_GROUPS + 1), 0]


def test_second_plan_reuses_the_running_revision_after_an_unapplied_plan() -> None:
    calls: list[str] = []
    memo = Memo(calls.append)
    for revision, value in ((1, "running"), (2, "unapplied"), (1, "running"), (2, "running")):
        memo.get("lab", value, revision=revision)
    assert calls == ["running", "unapplied"]


def test_sweeps_drop_only_unused_plans_and_deleted_clusters() -> None:
    calls: list[str] = []
    memo = ClusterMemo(calls.append)
    groups = {"running": ("a", 1), "unapplied plan": ("a", 2), "deleted": ("b", 0)}
    for sweeps in (0, 1, 2):
        for _ in range(sweeps):
            sweep_memos({"a": 1})
        for name, (cluster, revision) in groups.items():
            memo.get(cluster, name, revision=revision)
    assert calls == [*groups, "unapplied plan", "deleted"]


@pytest.fixture
def three() -> World:
    world = World(
        tuple(build_node(number, asks_questions=True) for number in (1, 2, 3)), build_cluster(workers={"match": {}})
    )
    world.run()
    return world


@pytest.mark.parametrize("state", [TaskState.UNHEALTHY, TaskState.FAILED, TaskState.HEALTHY])
def test_round_result_is_same_without_memo(three: World, state: TaskState) -> None:
    """Compare after each kind of change: to the spec, the nodes, the observations and the agent sessions."""
    kubelet = three.assignments["id-lab-2"].find_task("kubelet")
    assert kubelet is not None
    changes: tuple[Callable[[], object], ...] = (
        lambda: three.record_observation(
            "id-lab-2", Observation(Subject.TASK, "kubelet", kubelet.hash, state, "says so", observed_ms=7)
        ),
        lambda: three.apply(components={"kubelet": {"config": {"maxPods": 50}}}, workers={"match": {}}),
        lambda: three.away.add("lab-3"),
        lambda: setattr(three, "nodes", (*three.nodes[:2], replace(three.nodes[2], revoked=True), build_node(4))),
        lambda: three.apply(workers=None),
        lambda: three.delete(),
    )
    for change in changes:
        change()
        cluster_state = three.snapshot()
        memoized = plan_round(cluster_state)
        clear_memos()
        recomputed = plan_round(replace(cluster_state))
        assert memoized.ready == recomputed.ready
        assert memoized.changes == recomputed.changes
        assert memoized.progress == recomputed.progress
        three.perform(memoized.ready)
        three.settle_all()
