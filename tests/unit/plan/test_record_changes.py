"""A changed DNS record changes three entries of each node, and no component is planned again."""

from __future__ import annotations

from dataclasses import replace
from unittest.mock import Mock

import pytest

from fairlead_controller.model.move import MoveAction
from fairlead_controller.plan.desired import assignments
from fairlead_controller.plan.desired.components import coredns
from fairlead_controller.plan.desired.connectivity_checks import CONFIGURATION
from fairlead_controller.plan.desired.context import list_zone_only_paths
from fairlead_testing.planner.world import FILES, ZONE, World, build_cluster, build_node
from fairlead_wire.protocol.assignment import Assignment, FileSpec, compute_increment
from fairlead_wire.protocol.component_files import ZONES_DIRECTORY, get_files_directory

(SOURCE,) = FILES
ZONE_PATH = f"{ZONES_DIRECTORY}/example.internal.zone"
NEW_ZONE = f"{ZONE}new 3600 IN A 10.9.8.6\n"


def build_world(**overrides: object) -> World:
    """Return a converged cluster of three nodes. The agent of the last one predates connectivity checks."""
    nodes = tuple(build_node(number, asks_questions=number < 3) for number in (1, 2, 3))
    world = World(nodes, build_cluster(workers={"match": {}}, **overrides))
    world.run()
    return world


def set_zone(world: World, content: str) -> None:
    world.cluster = replace(world.cluster, revision=world.cluster.revision + 1, files={SOURCE: content})


def get_file(assignment: Assignment, path: str) -> FileSpec:
    return next(file for file in assignment.files if file.path == path)


def test_record_change_updates_the_zone_the_corefile_and_the_check(monkeypatch: pytest.MonkeyPatch) -> None:
    world = build_world()
    before, build_components = dict(world.assignments), Mock(wraps=assignments.build_components)
    monkeypatch.setattr(assignments, "build_components", build_components)
    set_zone(world, NEW_ZONE)
    assert [move.action for move in world.plan()] == [MoveAction.CONFIGURE] * 3
    world.run()
    assert not build_components.called
    for node in world.nodes:
        increment = compute_increment(before[node.id], world.assignments[node.id])
        assert (increment.tasks, increment.certificates, increment.objects, increment.dropped) == ((), (), (), ())
        corefile, zone = increment.files
        assert (corefile.path, zone.content) == (coredns.COREFILE, NEW_ZONE.encode())
        assert f"nsid {node.name}/{zone.digest[:8]}\n".encode() in corefile.content
        assert [check.name for check in increment.questions] == [CONFIGURATION] * node.facts.asks_questions
        assert all(f"nsid {check.identity}\n".encode() in corefile.content for check in increment.questions)


def test_nodes_share_one_zone_object() -> None:
    world = build_world()
    set_zone(world, NEW_ZONE)
    world.run()
    assert len({id(get_file(assignment, ZONE_PATH)) for assignment in world.assignments.values()}) == 1


def test_previous_zone_restores_the_previous_assignments() -> None:
    world = build_world()
    before = dict(world.assignments)
    for content in (NEW_ZONE, ZONE):
        set_zone(world, content)
        world.run()
    assert all(world.assignments[node_id].has_same_content(assignment) for node_id, assignment in before.items())


def test_rollout_is_not_answered_until_every_node_serves_the_new_zone() -> None:
    world = build_world()
    set_zone(world, NEW_ZONE)
    world.silent["lab-2"] = {CONFIGURATION}
    world.run()
    assert not world.progress().answered
    world.silent.clear()
    world.settle_all()
    assert world.progress().answered


def test_zone_that_is_also_a_component_file_updates_both() -> None:
    world = build_world(components={"kubelet": {"files": {"copy": SOURCE}}})
    assert list_zone_only_paths(world.cluster) == frozenset()
    set_zone(world, NEW_ZONE)
    world.run()
    for assignment in world.assignments.values():
        assert get_file(assignment, f"{get_files_directory('kubelet')}/copy").content == NEW_ZONE.encode()
