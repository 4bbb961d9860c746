"""The pure decisions about snapshots: the spec, due times, retention, listings and retries."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.backups.policy.jobs import Job, JobKind, plan_jobs
from fairlead_controller.backups.policy.listings import Listing, merge_listing
from fairlead_controller.backups.policy.retention import (
    MANUAL_RETENTION,
    PRE_RESTORE_RETENTION,
    count_permanent,
    list_expired,
    list_outdated,
)
from fairlead_controller.backups.policy.retries import MAX_DELAY_SECONDS, QueueRetries
from fairlead_controller.backups.policy.schedule import SnapshotPeriod, get_schedule, list_schedule_impacts
from fairlead_controller.backups.policy.space import list_evictable
from fairlead_controller.backups.policy.state import BackupState
from fairlead_controller.model.backups.snapshot import (
    CopyLocation,
    SnapshotCopy,
    SnapshotKind,
    SnapshotRecord,
    Verification,
)
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.edition import LATEST_EDITION, Edition
from fairlead_controller.spec.parse import parse_spec
from fairlead_wire.errors import Invalid
from fairlead_wire.protocol.snapshots import Snapshot, build_snapshot_name

CREATED_AT, HOUR = 1_800_000_000, 3600
SPEC = "apiVersion: fairlead/v1\nkind: Cluster\nmetadata: {name: lab}\nspec:\n  kubernetes: v1.37.2\n"
NODE, CONTROLLER, S3 = (
    SnapshotCopy(CopyLocation.NODE, "id-1", "lab-1"),
    SnapshotCopy(CopyLocation.CONTROLLER),
    SnapshotCopy(CopyLocation.S3),
)
PASSED, FAILED = Verification(1.0, 300), Verification(1.0, failure="Damaged.")


def build_cluster(backups: str = "", edition: Edition = LATEST_EDITION) -> Cluster:
    text = f"{SPEC}  backups: {backups}\n" if backups else SPEC
    return Cluster("lab", 1, parse_spec(text, {}, "cluster.yaml"), edition=edition)


def build_record(hour: int, **fields) -> SnapshotRecord:
    snapshot = Snapshot(build_snapshot_name("lab", CREATED_AT + hour * HOUR), "ab", 1, 1, 1, 1, 0)
    return replace(SnapshotRecord(snapshot, "lab", SnapshotKind.SCHEDULED, copies=(CONTROLLER,)), **fields)


def build_state(*records: SnapshotRecord, backups: str = "{retention: 2}") -> BackupState:
    return BackupState(build_cluster(backups), SnapshotPeriod(CREATED_AT, CREATED_AT + 10 * HOUR), records)


@pytest.mark.parametrize(
    ("backups", "field"),
    [
        ("{interval: 59s}", "interval"),
        ("{interval: 31d}", "interval"),
        ("{interval: 0}", "interval"),
        ("{interval: daily}", "interval"),
        ("{retention: 0}", "retention"),
        ("{retention: 1001}", "retention"),
        ("{retension: 3}", "retension"),
        ("{volumes: {interval: 59s}}", "volumes.interval"),
        ("{volumes: {weeklyVerifyPercent: 0}}", "volumes.weeklyVerifyPercent"),
        ("{volumes: {weeklyVerifyPercent: 5%}}", "volumes.weeklyVerifyPercent"),
        ("{volumes: {maxFreezeSeconds: 0}}", "volumes.maxFreezeSeconds"),
        ("{volumes: {keepDaily: -1}}", "volumes.keepDaily"),
        ("{volumes: {keepWeekly: yes}}", "volumes.keepWeekly"),
        ("{volumes: {window: 22:00}}", "volumes.window"),
        ("{volumes: {window: 22:00-25:00}}", "volumes.window"),
        ("{volumes: {window: 2:00-02:00}}", "volumes.window"),
        ("{volumes: daily}", "volumes"),
    ],
)
def test_invalid_settings_are_rejected(backups: str, field: str) -> None:
    with pytest.raises(Invalid) as caught:
        build_cluster(backups)
    [problem] = caught.value.problems
    assert f"spec.backups.{field}" in problem.where


@pytest.mark.parametrize("value", ["yes", "off"])
@pytest.mark.parametrize(
    "path",
    [
        *("backups.retention", "controlPlane.count", "network.nodePrefix", "workers.maxUnavailable"),
        *("tenants.shop.pods", "tenants.shop.loadBalancers", "tenants.shop.cpu"),
        *("security.audit.maxAge", "security.audit.maxBackups", "security.audit.maxSize"),
    ],
)
def test_boolean_is_not_a_number(path: str, value: str) -> None:
    with pytest.raises(Invalid) as caught:
        parse_spec(f"{SPEC}  {path.replace('.', ': {')}: {value}{'}' * path.count('.')}\n", {}, "cluster.yaml")
    assert any(path in problem.where for problem in caught.value.problems)


@pytest.mark.parametrize(
    ("old", "new", "terms"),
    [
        ("false", "true", ["15 s", "deleted"]),
        ("true", "false", ["kept"]),
        ("true", "{retention: 3}", ["newest 3", "deleted"]),
        ("true", "{retention: 30}", ["30, 7 daily"]),
        ("true", "{keepMonthly: 1}", ["1 monthly", "deleted"]),
        ("true", "{window: 22:00-04:00}", ["22:00-04:00 UTC"]),
        ("true", "{maxFreezeSeconds: 40}", ["40 s"]),
        ("true", "{weeklyVerifyPercent: 10}", ["10%"]),
        ("true", "{interval: 1d}", []),
    ],
)
def test_plan_announces_changes_of_the_volume_schedule(old: str, new: str, terms: list[str]) -> None:
    impacts = list_schedule_impacts(*(build_cluster(f"{{volumes: {value}}}") for value in (old, new)))
    assert all(term in impact.message for term, impact in zip(terms, impacts, strict=True))


def test_schedule_is_on_by_default_only_from_its_edition() -> None:
    old, new = build_cluster(edition=Edition.REAL_HOSTS), build_cluster()
    assert (get_schedule(old), get_schedule(build_cluster("false"))) == (None, None)
    assert (get_schedule(new).interval_seconds, get_schedule(new).retention) == (6 * HOUR, 28)
    assert "backups" not in new.spec.model_dump_json(by_alias=True)
    assert len(list_schedule_impacts(old, new)) == len(list_schedule_impacts(new, build_cluster("false"))) == 1
    assert list_schedule_impacts(old, build_cluster("false")) == ()
    assert list_schedule_impacts(new, build_cluster("{interval: 360m}")) == ()


def test_due_time_follows_the_newest_scheduled_snapshot() -> None:
    assert build_state().due_at == CREATED_AT + 600
    assert build_state(backups="{interval: 1m}").due_at == CREATED_AT + 60
    manual, from_wrong_clock = build_record(3, kind=SnapshotKind.MANUAL), build_record(9000)
    assert build_state(build_record(1), build_record(2), manual, from_wrong_clock).due_at == CREATED_AT + 8 * HOUR


@pytest.mark.parametrize(
    ("oldest", "newer", "is_expired"),
    [
        (build_record(1), {}, True),
        (build_record(1, kind=SnapshotKind.MANUAL), {}, False),
        (build_record(1), {"kind": SnapshotKind.MANUAL}, False),
        (build_record(-1), {}, False),
        (build_record(1, verification=PASSED), {}, False),
        (build_record(1, verification=PASSED), {"verification": PASSED}, True),
        (build_record(1), {"verification": FAILED}, False),
        (build_record(1, verification=FAILED), {"verification": FAILED}, True),
        (build_record(1), {"copies": (NODE, S3)}, False),
        (build_record(1, copies=(NODE,)), {"copies": (NODE,)}, True),
    ],
)
def test_snapshot_expires_only_if_safe_replacements_exist(oldest: SnapshotRecord, newer: dict, is_expired) -> None:
    state = build_state(build_record(3, **newer), build_record(2, **newer), oldest)
    assert list_expired(state) == ([oldest] if is_expired else [])


def test_only_newer_manual_snapshots_expire_a_manual_snapshot() -> None:
    records = [build_record(1 + n / 60, kind=SnapshotKind.MANUAL) for n in range(MANUAL_RETENTION + 1, 0, -1)]
    assert list_expired(build_state(*records)) == records[-1:]


def test_nothing_expires_without_a_schedule_or_a_cluster() -> None:
    records = [build_record(hour) for hour in range(5)]
    assert list_expired(build_state(*records, backups="{enabled: false, retention: 1}")) == []
    assert list_expired(replace(build_state(*records), cluster=None)) == []


def test_pre_restore_snapshots_are_limited() -> None:
    records = [build_record(hour, kind=SnapshotKind.PRE_RESTORE) for hour in range(PRE_RESTORE_RETENTION + 1)]
    assert list_expired(build_state(*records)) == records[:1]


def test_outdated_listing_reverts_no_change() -> None:
    record = build_record(1)
    without, with_copy = {record.name: record}, {record.name: replace(record, copies=(CONTROLLER, S3))}
    assert list(merge_listing(Listing(S3, {}, before=without), with_copy)) == []
    assert list(merge_listing(Listing(S3, without, before=with_copy), without)) == []
    assert list(merge_listing(Listing(S3, without, before=with_copy), {})) == []
    assert list(merge_listing(Listing(S3, {}, before=with_copy), with_copy)) == [record]


def test_stored_record_completes_a_snapshot_that_was_adopted_from_a_node() -> None:
    stored = build_record(1, spec_revision=4, verification=PASSED)
    adopted = {stored.name: build_record(1, kind=SnapshotKind.MANUAL, copies=(NODE,))}
    [merged] = merge_listing(Listing(S3, {stored.name: stored}, adopted), adopted)
    assert merged == replace(stored, copies=(NODE, S3))


def test_failed_job_is_retried_after_the_clock_is_set_back() -> None:
    retries, job = QueueRetries(), Job(JobKind.VERIFY, "a")
    retries.record_failure(job, "Failed.", 1_000_000)
    assert [retries.choose([job], now) for now in (0, MAX_DELAY_SECONDS)] == [None, job]


def test_failing_job_backs_off_and_blocks_no_other() -> None:
    retries, failing, other, now = QueueRetries(), Job(JobKind.VERIFY, "a"), Job(JobKind.VERIFY, "b"), 100.0
    delays = []
    for _ in range(8):
        assert retries.choose([failing], now) == failing
        retries.record_failure(failing, "Failed.", now)
        assert (retries.choose([failing], now), retries.choose([failing, other], now)) == (None, other)
        delays.append(retries.retry_at - now)
        now = retries.retry_at
    assert (delays[:3], delays[-1], retries.failure.since) == ([5, 10, 20], MAX_DELAY_SECONDS, 100.0)
    assert (retries.choose([], now), retries.failure) == (None, None)


@pytest.mark.parametrize("cluster", [None, build_cluster()], ids=["deleted", "created again"])
def test_deleted_cluster_keeps_its_last_good_and_manual_snapshots(cluster: Cluster | None) -> None:
    damaged = build_record(-1, verification=FAILED)
    kept = (build_record(-2), build_record(-3, verification=PASSED), build_record(-4, kind=SnapshotKind.MANUAL))
    old = build_record(-5, kind=SnapshotKind.PRE_UPGRADE)
    state = replace(build_state(damaged, *kept, old), cluster=cluster)
    later = replace(state, period=SnapshotPeriod(CREATED_AT, CREATED_AT + 61 * 24 * HOUR))
    assert (list_outdated(state), list_outdated(later)) == ([], [damaged, old])
    assert list_outdated(replace(later, is_unconfirmed=True)) == []


def test_only_users_snapshots_without_a_limit_are_permanent() -> None:
    manual = SnapshotKind.MANUAL
    permanent = (
        build_record(2, kind=SnapshotKind.IMPORTED),
        build_record(1, kind=manual, lineage="old"),
        build_record(-1, kind=manual),
    )
    assert count_permanent(build_state(build_record(4), build_record(3, kind=manual), *permanent)) == 3


@pytest.mark.parametrize(
    ("newer", "older", "is_evictable"),
    [
        (build_record(2), {}, True),
        (build_record(2), {"verification": PASSED}, False),
        (build_record(2), {"kind": SnapshotKind.PRE_UPGRADE}, False),
        (build_record(2), {"copies": (NODE, CONTROLLER)}, False),
        (build_record(2, copies=(NODE,)), {}, False),
        (build_record(2, verification=FAILED), {}, False),
        (build_record(2, kind=SnapshotKind.IMPORTED), {}, False),
        (build_record(9000), {}, False),
    ],
)
def test_snapshot_is_evicted_only_for_an_equally_good_one(newer: SnapshotRecord, older: dict, is_evictable) -> None:
    record = build_record(1, **older)
    state = replace(build_state(newer, record), connected_ids=frozenset({NODE.node_id}))
    assert (record in list_evictable(state)) == is_evictable
    assert record not in list_evictable(replace(state, in_use=frozenset({record.name})))
    assert record not in list_evictable(replace(state, is_unconfirmed=True))


def test_evicted_snapshot_stays_in_s3_and_is_not_copied_back() -> None:
    records = (
        build_record(9, is_evicted=True, copies=(CONTROLLER, S3)),
        build_record(8, is_evicted=True, copies=(S3,)),
    )
    state = replace(build_state(*records), locations=frozenset({CONTROLLER.location, S3.location}))
    assert plan_jobs(state, ()) == (Job(JobKind.DELETE, records[0].name, CONTROLLER),)
