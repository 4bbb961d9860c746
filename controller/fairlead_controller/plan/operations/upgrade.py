"""Decides how a minor upgrade starts, is corrected, is undone, and continues after a restore of the controller."""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.rolling_operation import (
    RollingKind,
    RollingOperation,
    UpgradeSettings,
)
from fairlead_controller.plan import catalog
from fairlead_controller.plan import rolling_tables as tables
from fairlead_controller.plan.catalog import get_minor_number
from fairlead_controller.plan.operations.restore.progress import is_running
from fairlead_controller.plan.operations.restore.restore_versions import find_upgrade, get_data_version
from fairlead_controller.plan.rolling_tables import can_undo
from fairlead_controller.plan.rollout.versions import get_effective_minor, get_image_minor, list_tasks
from fairlead_wire.protocol.facts import parse_version


def compare_minor_versions(previous: Cluster, candidate: Cluster) -> int:
    """Return how many minor versions a revision is ahead of the previous one. The result can be negative."""
    return parse_version(candidate.spec.spec.kubernetes)[1] - parse_version(previous.spec.spec.kubernetes)[1]


def start_upgrade(previous: Cluster, candidate: Cluster, now: float) -> RollingOperation:
    """Return a minor upgrade in its first phase."""
    settings = UpgradeSettings(
        from_version=previous.spec.spec.kubernetes,
        to_version=candidate.spec.spec.kubernetes,
        previous_revision=previous.revision,
        from_pins=previous.image_pins,
        drains_control_plane=True,
    )
    return RollingOperation(
        f"r{candidate.revision}", RollingKind.UPGRADE, tables.IMAGES.name, now, now, upgrade=settings
    )


def start_undo(rolling: RollingOperation, now: float) -> RollingOperation:
    """Return the rollback of an upgrade for which `can_undo` is true."""
    first_phase = tables.UNDO_CONTROLLERS.name
    return RollingOperation(rolling.id, RollingKind.ROLLBACK, first_phase, now, now, upgrade=rolling.upgrade)


def get_newest_snapshot(rolling: RollingOperation) -> str:
    """Return the name of the newest snapshot that an upgrade has created, or an empty string."""
    return rolling.upgrade.final_snapshot or rolling.upgrade.snapshot


def allow_other_changes(rolling: RollingOperation) -> RollingOperation:
    """Return an upgrade that lets repairs and other changes pass while it awaits approval."""
    return replace(rolling, upgrade=replace(rolling.upgrade, has_other_changes=True))


def correct_upgrade(rolling: RollingOperation, newest: Cluster, candidate: Cluster, now: float) -> RollingOperation:
    """Return an upgrade that continues with another spec, which is rehearsed again while that is possible.

    While the upgrade awaits approval, only etcd has yet to run the new version, so only its changes need a rehearsal.
    """
    if tables.awaits_approval(newest):
        rolling = allow_other_changes(rolling)
        before = newest.spec.spec
        after = candidate.spec.spec
        is_same_version = before.kubernetes == after.kubernetes
        if is_same_version and before.components.get(catalog.ETCD) == after.components.get(catalog.ETCD):
            return rolling
    upgrade = replace(rolling.upgrade, to_version=candidate.spec.spec.kubernetes)
    if not can_undo(rolling):
        return replace(rolling, upgrade=upgrade)
    upgrade = replace(upgrade, is_rehearsed=False, final_snapshot="")
    return replace(rolling, phase=tables.IMAGES.name, phase_started_at=now, upgrade=upgrade)


def catch_up_upgrade(state: ClusterState, rolling: RollingOperation) -> RollingOperation | None:
    """Return an upgrade in the phase that the nodes have reached, or None if they have completed it."""
    target = get_minor_number(rolling.upgrade.to_version)

    def list_minors(*components: str) -> set[int]:
        return set(map(get_effective_minor, list_tasks(state, *components)))

    if list_minors(catalog.APISERVER, catalog.KUBELET, catalog.KUBE_PROXY) == {target}:
        return None
    if target in list_minors(catalog.APISERVER):
        has_controllers = target in list_minors(catalog.CONTROLLER_MANAGER, catalog.SCHEDULER)
        phase = tables.FINALIZE_CONTROLLERS if has_controllers else tables.FINALIZE_APISERVERS
        return replace(rolling, phase=phase.name, wave=())
    # If no node has the new version, a user may have undone the upgrade after the backup.
    has_started = target in map(get_image_minor, list_tasks(state, catalog.APISERVER))
    return rolling if has_started else replace(rolling, error="interrupted by a restore of the controller")


def find_unexpected_minor(state: ClusterState) -> int:
    """Return the minor version of the API servers if the database cannot explain it, or else 0."""
    cluster = state.cluster
    apiservers = list_tasks(state, catalog.APISERVER)
    if not apiservers or is_running(cluster):
        return 0
    data_minor = get_minor_number(get_data_version(cluster).kubernetes)
    effective_minor = max(map(get_effective_minor, apiservers))
    image_minor = max(map(get_image_minor, apiservers))
    # During an upgrade, the next version's image may run while it emulates the version of the data.
    max_image_minor = data_minor + 1 if find_upgrade(cluster) else data_minor
    is_expected = effective_minor <= data_minor and data_minor <= image_minor <= max_image_minor
    return 0 if is_expected else image_minor


def describe_upgrade_undo(name: str, rolling: RollingOperation) -> str:
    """Return a sentence about how to return to the version from before an upgrade."""
    version = rolling.upgrade.from_version
    if can_undo(rolling):
        return f"To return to {version}, run `fairlead rollout undo {name}`."
    return (
        f"Returning to {version} now requires `fairlead backup snapshot restore "
        f"{get_newest_snapshot(rolling) or 'NAME'}`, which discards all changes to Kubernetes objects since that "
        "snapshot."
    )
