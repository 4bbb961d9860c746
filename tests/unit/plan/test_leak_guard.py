"""The planner's part of the leak guard."""

from dataclasses import replace

import pytest

from fairlead_controller.model.edition import Edition
from fairlead_controller.model.move import MoveAction
from fairlead_controller.plan.impact.network import list_leak_guard_notes
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.leak_guard import LEAK_GUARD_PATH, decode_guarded_cidrs, find_leak_guard_file

SERVICES, PODS = "10.96.0.0/12", "10.244.0.0/16"


def list_guarded(world):
    [file] = set(map(find_leak_guard_file, world.assignments.values()))
    return list(map(str, decode_guarded_cidrs(file).all)) if file else []


def list_notes(world):
    previous = replace(world.cluster, edition=Edition(Edition.LEAK_GUARD - 1))
    return list(list_leak_guard_notes(previous, world.cluster, world.snapshot().fleet))


def test_existing_cluster_gets_the_guard_with_an_apply_that_replaces_no_container():
    previous = replace(build_cluster(workers={}), edition=Edition(Edition.LEAK_GUARD - 1))
    world = World((build_node(1), build_node(2)), previous)
    world.run()
    assert list_guarded(world) == []
    world.cluster = replace(previous, edition=Edition.LEAK_GUARD, revision=previous.revision + 1)
    assert {move.action for move in world.plan()} == {MoveAction.CONFIGURE}
    world.run()
    assert list_guarded(world) == [SERVICES, PODS]


@pytest.mark.parametrize(
    ("network", "facts", "expected"),
    [
        ({"firewall": False}, {}, [SERVICES, PODS]),
        ({"plugin": "none"}, {}, [SERVICES]),
        ({}, {"address": "10.100.0.2"}, [PODS]),
        ({}, {"resolvers": ("10.244.200.1",)}, [SERVICES]),
        ({}, {"resolvers": ("10.96.0.10",)}, [SERVICES, PODS]),
    ],
    ids=["no firewall", "custom CNI", "node in a CIDR", "DNS server in a CIDR", "node uses cluster DNS"],
)
def test_only_virtual_networks_are_guarded(network, facts, expected):
    nodes = (build_node(1, capabilities=tuple(Capability)), build_node(2, capabilities=tuple(Capability), **facts))
    world = World(nodes, build_cluster(workers={}, network=network))
    world.run()
    assert list_guarded(world) == expected
    [note] = list_notes(world)
    assert [cidr for cidr in (SERVICES, PODS) if cidr in note] == expected


def test_plan_names_the_agents_that_ignore_the_guard():
    world = World((build_node(1, capabilities=tuple(Capability)), build_node(2)), build_cluster(workers={}))
    world.run()
    assert [name for name in ("lab-1", "lab-2") if name in list_notes(world)[-1]] == ["lab-2"]


@pytest.mark.parametrize("content", ["[]", "{}", '{"services": ["::%x y/64"], "pods": []}'])
def test_malformed_file_is_rejected(content):
    with pytest.raises(ValueError, match=LEAK_GUARD_PATH):
        decode_guarded_cidrs(FileSpec.from_content(LEAK_GUARD_PATH, content))
