"""The releases on which the controller expects reports."""

from dataclasses import replace

import pytest

from fairlead_controller.plan.status.helm_releases import compute_helm_release_statuses
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.kubernetes.helm_releases import RELEASE_FILE_PREFIX, HelmRelease, encode_fields
from fairlead_wire.protocol.facts import Capability


@pytest.mark.parametrize(("revision", "awaited"), [(1, []), (2, ["shop/db"])])
def test_old_removal_is_not_awaited_from_agents_without_helm(revision, awaited):
    node = build_node()
    assert Capability.HELM not in node.facts.capabilities
    removal = HelmRelease("shop", "db", "removal", revision=revision)
    files = {f"{RELEASE_FILE_PREFIX}{removal.key}": encode_fields(removal)}
    world = World((node,), replace(build_cluster(), revision=2, files=files))
    world.run()
    assert [*compute_helm_release_statuses(world.snapshot())] == awaited
