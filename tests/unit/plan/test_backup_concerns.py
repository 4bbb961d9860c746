"""The warnings about etcd snapshots, and the advice that names a snapshot or a recovery command."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.model.backups.snapshot import (
    BackupFailure,
    BackupStatus,
    BackupStep,
    SnapshotKind,
    SnapshotRecord,
)
from fairlead_controller.model.cluster_state import ClusterPhase
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.node import Fleet
from fairlead_controller.plan.status.backup_concerns import find_newest_usable, select_available
from fairlead_testing.planner.concerns import (
    list_backup_concerns,
)
from fairlead_testing.planner.snapshot_records import FAILED, IN_S3, ON_NODE, build_snapshot_record
from fairlead_testing.planner.terms import assert_mentions
from fairlead_testing.planner.world import build_cluster

NOW, HOUR = 1_800_000_000.0, 3600
CLUSTER = build_cluster()
FRESH, EARLIER = build_snapshot_record(NOW - 60), build_snapshot_record(NOW - 8 * HOUR)


def build_status(*snapshots: SnapshotRecord, since: float = NOW - 100 * HOUR) -> BackupStatus:
    return BackupStatus(snapshots, interval_seconds=6 * HOUR, next_at=NOW, since=since)


@pytest.mark.parametrize(
    "status",
    [
        pytest.param(build_status(FRESH), id="recent snapshot"),
        pytest.param(build_status(since=NOW - 1800), id="new cluster"),
        pytest.param(build_status(EARLIER, since=NOW - 60), id="schedule just enabled"),
        pytest.param(build_status(build_snapshot_record(NOW - 6.5 * HOUR)), id="slightly late"),
        pytest.param(build_status(build_snapshot_record(NOW - 60, (ON_NODE,), None)), id="copy in progress"),
        pytest.param(build_status(FRESH, replace(EARLIER, verification=FAILED)), id="only an older one failed"),
        pytest.param(
            build_status(build_snapshot_record(NOW - 2 * HOUR, verification=None, kind=SnapshotKind.MANUAL)),
            id="unverified manual snapshot",
        ),
        pytest.param(BackupStatus(), id="disabled in the spec"),
    ],
)
def test_working_backups_have_no_concerns(status: BackupStatus) -> None:
    assert list_backup_concerns(CLUSTER, status, NOW) == ()


@pytest.mark.parametrize(
    ("status", "terms"),
    [
        (build_status(), "no available ... `fairlead backup snapshot create lab`"),
        (build_status(EARLIER), f"overdue ... {EARLIER.name}"),
        (build_status(replace(FRESH, verification=FAILED), EARLIER), f"{FRESH.name} ... not open ... {EARLIER.name}"),
        (build_status(build_snapshot_record(NOW - 2 * HOUR, verification=None)), "not verified ... snapshot verify"),
        (build_status(build_snapshot_record(NOW - HOUR, (ON_NODE,)), EARLIER), "only on lab-1 ... snapshot export"),
    ],
)
def test_each_backup_problem_is_one_warning(status: BackupStatus, terms: str) -> None:
    (concern,) = list_backup_concerns(CLUSTER, status, NOW)
    assert (concern.subject, concern.warning, concern.nodes) == ("snapshot", True, ())
    assert_mentions(concern.full_message, terms)


def test_failing_steps_are_reported_instead_of_their_effects() -> None:
    failures = tuple(BackupFailure(step, f"Error in {step}.", NOW - HOUR) for step in BackupStep)
    status = replace(build_status(build_snapshot_record(NOW - 2 * HOUR, (ON_NODE,), None)), failures=failures)
    concerns = list_backup_concerns(CLUSTER, status, NOW)
    assert [(concern.cause, concern.since) for concern in concerns] == [(item.message, item.since) for item in failures]
    assert list_backup_concerns(replace(CLUSTER, phase=ClusterPhase.DELETING), status, NOW) == ()


def test_cluster_of_earlier_edition_is_advised_to_apply() -> None:
    (concern,) = list_backup_concerns(replace(CLUSTER, edition=Edition.REAL_HOSTS), BackupStatus(), NOW)
    assert concern.warning
    assert "`fairlead apply" in concern.cure


def test_copies_on_unreachable_nodes_and_snapshots_of_earlier_clusters_are_unavailable() -> None:
    only_on_node, copied = replace(FRESH, copies=(ON_NODE,)), replace(EARLIER, copies=(ON_NODE, IN_S3))
    status, connected = build_status(only_on_node, copied), Fleet(reachable=frozenset({ON_NODE.node_id}))
    assert select_available(status, connected, 0) == status
    assert select_available(status, Fleet(), 0).snapshots == (replace(copied, copies=(IN_S3,)),)
    assert select_available(status, connected, NOW - HOUR).snapshots == (only_on_node,)


def test_suggested_snapshot_is_neither_damaged_nor_a_discarded_state() -> None:
    damaged, discarded = replace(FRESH, verification=FAILED), replace(FRESH, kind=SnapshotKind.PRE_RESTORE)
    assert find_newest_usable((damaged, discarded, EARLIER)) == EARLIER
    assert find_newest_usable((damaged, discarded)) == discarded
    assert find_newest_usable((damaged,)) is None


@pytest.mark.parametrize(("count", "warnings"), [(20, 0), (21, 1)])
def test_many_permanent_snapshots_cause_a_warning(count: int, warnings: int) -> None:
    assert len(list_backup_concerns(CLUSTER, replace(build_status(FRESH), permanent_count=count), NOW)) == warnings
