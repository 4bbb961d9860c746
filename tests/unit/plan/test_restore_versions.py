"""The revisions that a restore, a rollback and the registry's garbage collection select."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.api.actions.restore.versions import check_source
from fairlead_controller.api.actions.rollback.targets import check_minor_version
from fairlead_controller.model.backups.snapshot import (
    CopyLocation,
    SnapshotCopy,
    SnapshotKind,
    SnapshotRecord,
    Verification,
)
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.operation import OperationKind
from fairlead_controller.model.phased_operation import DataVersion, PhasedOperation, VersionChange
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation, UpgradeSettings
from fairlead_controller.plan.operations import lifecycle
from fairlead_controller.plan.operations.restore import restore_versions as versions
from fairlead_controller.reconcile.pinned_images import list_kept_revisions
from fairlead_testing.planner.world import build_cluster
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.snapshots import Snapshot
from fairlead_wire.reasons import Reason

OLD, NEW = "v1.36.8", "v1.37.2"
BEFORE, AFTER = build_cluster(2, kubernetes=OLD), build_cluster(9, kubernetes=NEW)


def build_rolling_cluster(phase: str, kind: RollingKind = RollingKind.UPGRADE) -> Cluster:
    settings = UpgradeSettings() if kind is RollingKind.REBOOT else UpgradeSettings(OLD, NEW, BEFORE.revision)
    return replace(AFTER, paused=True, rolling=RollingOperation("r9", kind, phase, upgrade=settings))


def build_record(name: str, version: str, created_ms: int, revision: int = 1) -> SnapshotRecord:
    snapshot, copies = Snapshot(name, "a" * 64, 1, 1, 1, 1, created_ms), (SnapshotCopy(CopyLocation.CONTROLLER),)
    return SnapshotRecord(snapshot, "lab", SnapshotKind.MANUAL, "", revision, version, copies)


def start_restore(cluster: Cluster) -> Cluster:
    change = versions.plan_version_change(cluster, cluster)
    phased = PhasedOperation("op-1", OperationKind.RESTORE, "stage", 0, 0, version_change=change)
    return replace(lifecycle.start_restore(cluster, phased), phased=None)


def test_data_has_the_old_version_until_the_point_of_no_return() -> None:
    assert versions.get_data_version(build_rolling_cluster("final-snapshot")) == DataVersion(2, OLD)
    assert versions.get_data_version(build_rolling_cluster("finalize-apiservers")) == DataVersion(9, NEW)


def test_snapshot_of_the_new_version_is_restored_only_after_the_point_of_no_return() -> None:
    early, late = build_rolling_cluster("apiservers"), build_rolling_cluster("etcd")
    with pytest.raises(Refused) as refusal:
        check_source(early, early, "new")
    assert refusal.value.reason == Reason.OPERATION_IN_PROGRESS
    check_source(late, late, "new")
    assert start_restore(late) == AFTER


def test_restore_cancels_a_reboot_and_keeps_the_pause() -> None:
    cluster = build_rolling_cluster("reboot", RollingKind.REBOOT)
    assert versions.plan_version_change(cluster, cluster) is None
    assert start_restore(cluster) == replace(AFTER, paused=True)


def test_superseding_restore_rolls_back_to_the_original_state_unless_the_data_was_switched() -> None:
    upgrading = build_rolling_cluster("etcd")
    first = versions.plan_version_change(upgrading, BEFORE)
    assert first == VersionChange(2, 9, DataVersion(9, NEW), upgrading.rolling, was_paused=True)

    def plan_second(change: VersionChange) -> VersionChange | None:
        phased = PhasedOperation("first", OperationKind.RESTORE, "stage", 0, 0, version_change=change)
        restoring = replace(BEFORE, revision=10, phased=phased)
        return versions.plan_version_change(restoring, restoring)

    assert plan_second(first) == replace(first, source_revision=10)
    assert plan_second(replace(first, is_switched=True)) == VersionChange(10, 10, DataVersion(10, OLD))


def test_refused_rollback_names_the_newest_usable_snapshot_of_the_old_version() -> None:
    snapshots = (
        build_record("oldest", OLD, 1),
        build_record("usable", OLD, 2),
        replace(build_record("damaged", OLD, 3), verification=Verification(1.0, failure="truncated")),
        build_record("upgraded", NEW, 4),
    )
    with pytest.raises(Refused) as refusal:
        check_minor_version(AFTER, BEFORE, snapshots)
    assert refusal.value.reason == Reason.UPGRADE_IRREVERSIBLE
    assert "`fairlead backup snapshot restore usable`" in refusal.value.next_step


def test_registry_keeps_recent_revisions_and_those_of_an_upgrade_and_of_older_snapshots() -> None:
    snapshots = (build_record("old", OLD, 1, revision=1), build_record("new", NEW, 2, revision=3))
    assert list_kept_revisions(build_rolling_cluster("images"), snapshots) == {1, 2, 5, 6, 7, 8, 9}
    assert list_kept_revisions(AFTER, ()) == {5, 6, 7, 8, 9}
