"""The pure decisions about the snapshots of an upgrade."""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.backups.policy.jobs import JobKind, plan_jobs
from fairlead_controller.backups.policy.retention import PRE_UPGRADE_RETENTION, list_expired
from fairlead_controller.backups.policy.schedule import SnapshotPeriod
from fairlead_controller.backups.policy.state import BackupState
from fairlead_controller.backups.policy.upgrades import find_newest_snapshot, find_reusable_snapshot, find_upgrade_step
from fairlead_controller.model.backups.snapshot import SnapshotKind, SnapshotRecord
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation, UpgradeSettings
from fairlead_testing.planner.snapshot_records import FAILED, ON_NODE, build_snapshot_record
from fairlead_testing.planner.world import build_cluster

NOW = 1_800_000_000
ROLLING = RollingOperation("r2", RollingKind.UPGRADE, "snapshot", 0, NOW - 100, upgrade=UpgradeSettings("v1.36.8"))


def build_record(age: int, kind: SnapshotKind = SnapshotKind.PRE_UPGRADE, **fields) -> SnapshotRecord:
    return replace(build_snapshot_record(NOW - age, verification=None, kind=kind), **fields)


def build_state(*records: SnapshotRecord, rolling: RollingOperation | None = None) -> BackupState:
    return BackupState(replace(build_cluster(), rolling=rolling), SnapshotPeriod(NOW - 10_000, NOW), records)


def test_retention_keeps_recent_upgrades_and_the_running_one() -> None:
    records = [build_record(age) for age in range(PRE_UPGRADE_RETENTION + 2)]
    rolling = replace(ROLLING, upgrade=UpgradeSettings(snapshot=records[-1].name))

    assert list_expired(build_state(*records)) == records[-2:]
    assert list_expired(build_state(*records, rolling=rolling)) == [records[-2]]


def test_paused_failed_and_completed_phases_have_no_step() -> None:
    cluster = replace(build_cluster(), rolling=ROLLING)
    step = find_upgrade_step(cluster)
    assert step is not None
    assert find_upgrade_step(replace(cluster, paused=True)) is None
    for rolling in (replace(ROLLING, error="failed"), replace(ROLLING, phase="images"), step.with_snapshot("a"), None):
        assert find_upgrade_step(replace(cluster, rolling=rolling)) is None


def test_only_a_recent_reachable_snapshot_of_this_phase_is_reused() -> None:
    recent = build_record(50)
    unusable = (build_record(150), build_record(10, copies=(ON_NODE,)), build_record(5, SnapshotKind.MANUAL))

    assert find_reusable_snapshot(build_state(recent, *unusable), ROLLING) == recent
    assert find_reusable_snapshot(build_state(*unusable), ROLLING) is None
    assert find_reusable_snapshot(build_state(build_record(900)), replace(ROLLING, phase_started_at=0)) is None


def test_rehearsal_skips_damaged_imported_and_foreign_snapshots() -> None:
    skipped = (build_record(1, verification=FAILED), build_record(2, SnapshotKind.IMPORTED), build_record(20_000))
    usable = (build_record(5, SnapshotKind.SCHEDULED), build_record(9, SnapshotKind.MANUAL))

    assert find_newest_snapshot(build_state(*skipped, *usable)) == usable[0]
    assert find_newest_snapshot(build_state(*skipped)) is None


def test_snapshot_of_a_later_minor_version_is_not_verified() -> None:
    older, newer = (
        build_record(age, SnapshotKind.SCHEDULED, kubernetes_version=version)
        for age, version in ((2, "v1.36.8"), (1, "v1.99.0"))
    )
    state = replace(build_state(newer, older), cluster=build_cluster(backups={"retention": 5}))

    assert [job.snapshot for job in plan_jobs(state, ()) if job.kind is JobKind.VERIFY] == [older.name]
