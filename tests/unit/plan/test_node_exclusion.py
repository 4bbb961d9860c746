"""The planner's part of the exclusion of a node whose pod network is broken."""

from dataclasses import replace

import pytest

from fairlead_controller.model.edition import Edition
from fairlead_controller.plan.impact.network import list_exclusion_notes
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.node_exclusion import EXCLUDED_LABEL, SWITCH_FILE


@pytest.mark.parametrize(
    ("edition", "network", "is_enabled"),
    [
        (Edition.APPLICATION_UPTIME, {}, True),
        (Edition.LEAK_GUARD, {}, False),
        (Edition.APPLICATION_UPTIME, {"plugin": "none"}, False),
    ],
)
def test_exclusion_comes_with_the_edition_and_a_note_in_the_plan(edition, network, is_enabled):
    cluster = replace(build_cluster(workers={}, network=network), edition=edition)
    world = World(tuple(build_node(number, capabilities=tuple(Capability)) for number in (1, 2)), cluster)
    world.run()
    assert {SWITCH_FILE in assignment.files for assignment in world.assignments.values()} == {is_enabled}
    assert bool(list(list_exclusion_notes(replace(cluster, edition=Edition.LEAK_GUARD), cluster))) == is_enabled


@pytest.mark.parametrize(("edition", "expected"), [(Edition.APPLICATION_UPTIME, True), (Edition.LEAK_GUARD, False)])
def test_the_ingress_leaves_an_excluded_node(edition, expected):
    cluster = replace(build_cluster(workers={}, addons={"ingress": {"hostPorts": True}}), edition=edition)
    world = World((build_node(1, keeps_addons=True),), cluster)
    world.run()
    [daemon_set] = [item for item in world.assignments["id-lab-1"].objects if item.path.endswith("daemonsets/traefik")]
    assert (EXCLUDED_LABEL in daemon_set.manifest) == expected
