"""Builds the rolling operation that results from a user's request: start, correct, resume or undo."""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.rolling_operation import (
    RebootSettings,
    RollingKind,
    RollingOperation,
    UpgradeSettings,
)
from fairlead_controller.plan import rolling_tables as tables
from fairlead_wire.protocol.facts import parse_version


def is_minor_upgrade(previous: Cluster | None, candidate: Cluster) -> bool:
    """Return whether a revision has a newer minor version of Kubernetes than the previous one."""
    return previous is not None and compare_minor_versions(previous, candidate) > 0


def compare_minor_versions(previous: Cluster, candidate: Cluster) -> int:
    """Return how many minor versions a revision is ahead of the previous one. The result can be negative."""
    return parse_version(candidate.spec.spec.kubernetes)[1] - parse_version(previous.spec.spec.kubernetes)[1]


def start_upgrade(previous: Cluster, candidate: Cluster, now: float) -> RollingOperation:
    """Return a minor upgrade in its first phase."""
    settings = UpgradeSettings(previous.spec.spec.kubernetes, candidate.spec.spec.kubernetes, previous.revision)
    return RollingOperation(
        f"r{candidate.revision}", RollingKind.UPGRADE, tables.IMAGES.name, now, now, upgrade=settings
    )


def start_reboot(operation_id: str, settings: RebootSettings, now: float) -> RollingOperation:
    """Return a reboot of the nodes in `settings`, before its first wave."""
    return RollingOperation(operation_id, RollingKind.REBOOT, tables.REBOOT.name, now, now, reboot=settings)


def can_undo(rolling: RollingOperation) -> bool:
    """Return whether an operation is an upgrade or a rotation that has not passed its point of no return."""
    return tables.get_phase(rolling).can_roll_back


def start_undo(rolling: RollingOperation, now: float) -> RollingOperation:
    """Return the rollback of an upgrade for which `can_undo` is true."""
    first_phase = tables.UNDO_CONTROLLERS.name
    return RollingOperation(rolling.id, RollingKind.ROLLBACK, first_phase, now, now, upgrade=rolling.upgrade)


def resume(rolling: RollingOperation, now: float) -> RollingOperation:
    """Return an operation without its error, and with new time limits for its wave.

    A stopped rotation starts its phase again, which repeats the phase's actions.
    """
    if rolling.kind is RollingKind.ROTATION and rolling.error:
        return replace(rolling, error="", phase_started_at=now)
    return replace(rolling, error="", wave=tuple(replace(entry, since=now) for entry in rolling.wave))


def continue_with_revision(rolling: RollingOperation, candidate: Cluster, now: float) -> RollingOperation:
    """Return an operation that continues with a corrected spec, which is rehearsed again while that is possible."""
    resumed = resume(rolling, now)
    if rolling.kind is not RollingKind.UPGRADE:
        return resumed
    upgrade = replace(rolling.upgrade, to_version=candidate.spec.spec.kubernetes)
    if not can_undo(rolling):
        return replace(resumed, upgrade=upgrade)
    upgrade = replace(upgrade, is_rehearsed=False, final_snapshot="")
    return replace(resumed, phase=tables.IMAGES.name, phase_started_at=now, upgrade=upgrade)
