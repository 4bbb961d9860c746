"""A plan that is interrupted after every move and planned again reaches the same final state.

Only the cluster state survives between steps, so each step simulates a controller crash. Agents finish one item at a
time in any order. The spec changes and servers go offline and return at any moment.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, replace
from functools import cache
from typing import Any

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from fairlead_controller.model.move import Move, MoveAction
from fairlead_controller.plan.catalog import ETCD
from fairlead_testing.planner.world import World, build_cluster, build_converged_world, build_node, describe_move
from fairlead_wire.protocol.assignment import Assignment, Subject
from fairlead_wire.protocol.task import TaskState

pytestmark = pytest.mark.slow

CHANGED: Mapping[str, Any] = {
    "components": {
        "etcd": {"args": {"snapshot-count": "5000"}},
        "kube-scheduler": {"args": {"v": "2"}},
        "kubelet": {"config": {"maxPods": 50}},
        "flannel": {"args": {"v": "2"}},
    },
    "dns": {"forward": ["9.9.9.9"]},
}


@dataclass(frozen=True)
class Scenario:
    """An initial state and a change to it.

    `change` happens once, at any step. If `wobbly` is set, servers may go offline and return after the first claim. An
    earlier outage would change the placement.
    """

    create_world: Callable[[], World]
    change: Callable[[World], None] = lambda world: None
    wobbly: bool = True


def create_new_single_node() -> World:
    return World((build_node(),), build_cluster())


def create_new_with_workers() -> World:
    return World((build_node(1), build_node(2), build_node(3)), build_cluster(workers={}))


def create_new_ha() -> World:
    return World((build_node(1), build_node(2), build_node(3)), build_cluster(controlPlane={"count": 3}))


def create_running_with_workers() -> World:
    world = create_new_with_workers()
    world.run()
    return world


def create_running_ha() -> World:
    world = create_new_ha()
    world.run()
    return world


def create_with_broken_scheduler() -> World:
    world = build_converged_world()
    world.apply(**CHANGED)
    world.broken = {move.to_hash for move in world.plan() if move.component == "kube-scheduler"}
    return world


def fix_scheduler(world: World) -> None:
    world.apply(**{**CHANGED, "components": {**CHANGED["components"], "kube-scheduler": {"args": {"v": "3"}}}})


SCENARIOS = {
    "first": Scenario(create_new_single_node),
    "first, with workers": Scenario(create_new_with_workers),
    "first, of three": Scenario(create_new_ha),
    "change": Scenario(build_converged_world, lambda world: world.apply(**CHANGED)),
    "change of a first": Scenario(create_new_with_workers, lambda world: world.apply(workers={}, **CHANGED)),
    "change of three": Scenario(
        create_running_ha, lambda world: world.apply(controlPlane={"count": 3}, **CHANGED), wobbly=False
    ),
    "one becomes three": Scenario(
        create_running_with_workers, lambda world: world.apply(controlPlane={"count": 3}, workers={}), wobbly=False
    ),
    "three become one": Scenario(
        create_running_ha, lambda world: world.apply(controlPlane={"count": 1}, workers={}), wobbly=False
    ),
    "another one": Scenario(
        create_running_with_workers,
        lambda world: world.apply(controlPlane={"nodes": ["lab-3"]}, workers={}),
        wobbly=False,
    ),
    "workers leave": Scenario(create_running_with_workers, lambda world: world.apply()),
    "workers leave a first": Scenario(create_new_with_workers, lambda world: world.apply()),
    "delete": Scenario(create_running_with_workers, World.delete),
    "delete a first": Scenario(create_new_with_workers, World.delete),
    "failed": Scenario(create_with_broken_scheduler, wobbly=False),
    "failed and corrected": Scenario(create_with_broken_scheduler, fix_scheduler, wobbly=False),
}


@pytest.mark.parametrize("name", SCENARIOS)
@given(choices=st.lists(st.integers(0, 999), max_size=60))
@settings(max_examples=settings().max_examples // 6)
def test_every_interruption_ends_in_the_same_state(name: str, choices: list[int]) -> None:
    scenario = SCENARIOS[name]
    world, remaining = scenario.create_world(), iter(choices)
    change_step = next(remaining, 0) % 20
    for step, choice in enumerate(remaining):
        if step == change_step:
            scenario.change(world)
        step_or_toggle_outage(world, choice, scenario.wobbly)
    if len(choices) - 1 <= change_step:
        scenario.change(world)
    world.away = set()
    for _ in range(500):
        if not run_step(world, 0):
            break
    assert summarize_state(world) == compute_undisturbed_state(name)


@cache
def compute_undisturbed_state(name: str) -> tuple[Any, ...]:
    world = SCENARIOS[name].create_world()
    SCENARIOS[name].change(world)
    world.run()
    return summarize_state(world)


def summarize_state(world: World) -> tuple[Any, ...]:
    """Return the claims, assignment contents, progress and remaining moves, without revision numbers."""
    contents = {
        node.id: replace(world.assignments.get(node.id, Assignment()), revision=0, node=node.name)
        for node in world.nodes
    }
    progress = world.progress()
    remaining = [(move.key, move.waits_for) for move in world.plan()]
    return set(world.claims), contents, progress.done, progress.failure, remaining


def step_or_toggle_outage(world: World, choice: int, wobbly: bool) -> None:
    if wobbly and world.claims and choice % 11 == 10:
        names = [node.name for node in world.nodes]
        world.away ^= {names[choice % len(names)]}
    else:
        run_step(world, choice)


def run_step(world: World, choice: int) -> bool:
    """Perform one move or finish one item of agent work. Return False if there is nothing to do."""
    moves, pending = world.ready(), world.list_pending_work()
    if not moves and not pending:
        return False
    number = choice % (len(moves) + len(pending))
    if number < len(moves):
        before = dict(world.assignments)
        assert_replacement_is_safe(world, moves[number])
        world.perform([moves[number]])
        assert_valid_updates(world, before)
    else:
        world.settle(*pending[number - len(moves)])
    return True


def assert_valid_updates(world: World, before: Mapping[str, Assignment]) -> None:
    for node_id, current in world.assignments.items():
        old = before.get(node_id, Assignment())
        if current is not old:
            assert current.revision == old.revision + 1
            assert_nothing_dropped(world, node_id, old, current)


def assert_nothing_dropped(world: World, node_id: str, old: Assignment, current: Assignment) -> None:
    """Assert that a task leaves an assignment only through a removal, and a removal only once it is done."""
    removals = {(removal.name, removal.hash) for removal in current.removals}
    components = {task.component for task in current.tasks}
    dropped = [task for task in old.tasks if task.component not in components]
    assert all((task.component, task.hash) in removals for task in dropped)
    for removal in old.removals:
        if removal not in current.removals and removal.name not in components:
            node_moves = [move for move in world.done if move.node_id == node_id]
            assert is_removed(world, node_id, removal.name) or node_moves[-1].action is MoveAction.RELEASE


def is_removed(world: World, node_id: str, name: str) -> bool:
    return any(
        observation.name == name and observation.state is TaskState.REMOVED
        for observation in world.observed.get(node_id, {}).values()
    )


def assert_replacement_is_safe(world: World, move: Move) -> None:
    """Assert that a healthy task is replaced only while its node and all control plane nodes are healthy.

    On those nodes, replacements therefore happen one at a time and stop after a failure.
    """
    if move.action is MoveAction.REPLACE:
        leaving = {other.node_id for other in world.plan() if other.action is MoveAction.RELEASE}
        relevant_nodes = {claim.node_id for claim in world.claims if claim.has_etcd_member} - leaving | {move.node_id}
        unhealthy = {(node_id, key[1]) for node_id, key in world.list_pending_work() if key[0] is Subject.TASK} | set(
            iter_failed_tasks(world)
        )
        unhealthy = {(node_id, component) for node_id, component in unhealthy if node_id in relevant_nodes}
        unhealthy -= {(node_id, ETCD) for node_id in world.find_removed_members()}  # The controller may not know yet.
        assert not unhealthy or (move.node_id, move.component) in unhealthy, (describe_move(move), unhealthy)


def iter_failed_tasks(world: World) -> Iterator[tuple[str, str]]:
    for node_id, observations in world.observed.items():
        for (subject, name), observation in observations.items():
            if subject is Subject.TASK and observation.state is TaskState.FAILED:
                yield node_id, name
