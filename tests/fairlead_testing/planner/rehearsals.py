"""Builds rehearsal requests with the planner's real control plane tasks."""

from __future__ import annotations

from fairlead_controller.backups.policy.rehearsal import build_rehearsal_request
from fairlead_testing.planner.rolling_world import NEW_VERSION, OLD_VERSION, RollingWorld
from fairlead_testing.planner.snapshot_records import build_snapshot_record
from fairlead_testing.planner.world import build_cluster, build_node
from fairlead_wire.protocol.verification import RehearsalRequest


def build_request(flags: dict[str, dict[str, str]], is_upgrade: bool = False) -> RehearsalRequest:
    """Return the request for a revision that sets `flags` by component, and optionally upgrades to `NEW_VERSION`."""
    world = RollingWorld((build_node(1),), build_cluster(kubernetes=OLD_VERSION if is_upgrade else NEW_VERSION))
    world.run()
    world.submit(NEW_VERSION, components={name: {"args": args} for name, args in flags.items()})
    return build_rehearsal_request(world.snapshot(), "id-lab-1", build_snapshot_record(1_800_000_000))
