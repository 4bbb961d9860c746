"""Checks a cluster's etcd snapshots and its unconfirmed restore."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace
from itertools import takewhile

from fairlead_controller.model.backups.snapshot import BackupStatus, BackupStep, SnapshotKind, SnapshotRecord
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.node import Fleet
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.operations.restore.progress import awaits_confirmation
from fairlead_controller.plan.status.facts import ClusterFacts
from fairlead_controller.plan.status.volume_health import OVERDUE_SECONDS
from fairlead_wire.protocol.snapshots import parse_snapshot_time

# The subjects of these warnings.
SNAPSHOT = "snapshot"
RESTORE = "restore"

MAX_COPY_DELAY_SECONDS = 600
MAX_REPLICA_DELAY_SECONDS = 60
MAX_PERMANENT_SNAPSHOTS = 20
MAX_UNCONFIRMED_SECONDS = 86_400
_FAILURE_REASONS = {
    BackupStep.CREATE: "Scheduled etcd snapshots of cluster {cluster} are failing.",
    BackupStep.COPY_TO_CONTROLLER: "etcd snapshots of cluster {cluster} cannot be copied to the controller.",
    BackupStep.COPY_TO_S3: "etcd snapshots of cluster {cluster} cannot be copied to S3.",
    BackupStep.COPY_TO_REPLICA: "etcd snapshots of cluster {cluster} cannot be copied to a second server.",
    BackupStep.RETAIN: "The controller's disk is too full for the etcd snapshot retention of cluster {cluster}.",
    BackupStep.VERIFY: "etcd snapshots of cluster {cluster} cannot be verified.",
}


def select_available(status: BackupStatus, fleet: Fleet, cluster_created_at: float) -> BackupStatus:
    """Return the status with only the snapshots and copies that a restore could read now.

    A copy on an unreachable node may have been lost with its server. Snapshots of an earlier cluster with the same name
    are not backups of this cluster.
    """
    connected = fleet.reachable | fleet.observed_only
    snapshots = (
        replace(record, copies=copies)
        for record in status.snapshots
        # The time in the name comes from the controller's clock, in whole seconds.
        if parse_snapshot_time(record.name) >= int(cluster_created_at) and not record.is_deleted
        if (copies := tuple(copy for copy in record.copies if not copy.node_id or copy.node_id in connected))
    )
    return replace(status, snapshots=tuple(snapshots))


def find_newest_verified(snapshots: Sequence[SnapshotRecord]) -> SnapshotRecord | None:
    """Return the newest snapshot that passed verification. `snapshots` is sorted newest first."""
    return next((record for record in snapshots if record.is_verified), None)


def find_newest_usable(snapshots: Sequence[SnapshotRecord]) -> SnapshotRecord | None:
    """Return the newest snapshot to suggest for a restore.

    A pre-restore snapshot is skipped, because it may contain the state that a user chose to discard.
    """
    intact = [record for record in snapshots if not record.is_damaged]
    return next((record for record in intact if record.kind is not SnapshotKind.PRE_RESTORE), next(iter(intact), None))


def find_failed_verification(snapshots: Sequence[SnapshotRecord]) -> SnapshotRecord | None:
    """Return the newest snapshot that was tested, if it failed verification."""
    tested = next((record for record in snapshots if record.verification), None)
    return tested if tested and tested.is_damaged else None


def check_schedule_exists(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about a cluster that has no snapshot schedule, because an earlier version last applied its spec."""
    if not facts.backups.interval_seconds and facts.cluster.edition < Edition.SCHEDULED_SNAPSHOTS:
        yield _build_warning(
            f"Cluster {facts.cluster.name} has no scheduled etcd snapshots.",
            cause="Its spec was last applied with an earlier version of Fairlead.",
            remedy="Run `fairlead apply -f cluster.yaml` with the unchanged spec to enable them.",
        )


def check_snapshot_age(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn if a scheduled etcd snapshot is more than an hour late."""
    name = facts.cluster.name
    status = facts.backups
    due = max(status.snapshots[0].created_at + status.interval_seconds if status.snapshots else 0.0, status.since)
    if not status.interval_seconds or facts.now <= due + OVERDUE_SECONDS:
        return
    create = f"Run `fairlead backup snapshot create {name}` to create one or to see the error."
    if status.snapshots:
        cause = f"The newest available snapshot is {status.snapshots[0].name}."
        yield _build_warning(f"The scheduled etcd snapshot of cluster {name} is overdue.", due, cause, create)
    else:
        yield _build_warning(f"Cluster {name} has no available etcd snapshot.", remedy=create)


def check_snapshot_steps(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn if creating, copying, verifying or retaining etcd snapshots fails."""
    for failure in facts.backups.failures:
        reason = _FAILURE_REASONS[failure.step].format(cluster=facts.cluster.name)
        yield _build_warning(reason, failure.since, failure.message)


def check_verification_result(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn if the newest etcd snapshot that was tested cannot be restored."""
    snapshots = facts.backups.snapshots
    create = f"fairlead backup snapshot create {facts.cluster.name}"
    failed = find_failed_verification(snapshots)
    verified = find_newest_verified(snapshots)
    if failed is not None and failed.verification is not None:
        fallback = f"The newest verified snapshot is {verified.name}." if verified else "No snapshot is verified."
        yield _build_warning(
            f"etcd snapshot {failed.name} failed verification.",
            failed.verification.at,
            f"{failed.verification.failure.rstrip('.')}. {fallback}",
            f"Run `{create}`, then `fairlead backup snapshot verify` with the new snapshot.",
        )


def check_verification_delay(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn if scheduled etcd snapshots have been waiting for verification for more than an hour."""
    untested = takewhile(lambda record: record.verification is None, facts.backups.snapshots)
    waiting = [record for record in untested if record.kind is SnapshotKind.SCHEDULED]
    if waiting and _is_late(facts, BackupStep.VERIFY, waiting[-1].created_at + OVERDUE_SECONDS):
        yield _build_warning(
            f"The newest scheduled etcd snapshot of cluster {facts.cluster.name} is not verified.",
            waiting[-1].created_at,
            remedy=f"Run `fairlead backup snapshot verify {waiting[0].name}` to verify it or to see the error.",
        )


def check_off_node_copy(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn if the newest etcd snapshot would be lost together with the nodes that store it."""
    uncopied = [*takewhile(lambda record: not record.off_node_locations, facts.backups.snapshots)]
    if uncopied and _is_late(facts, BackupStep.COPY_TO_CONTROLLER, uncopied[-1].created_at + MAX_COPY_DELAY_SECONDS):
        nodes = join_names([copy.node for copy in uncopied[0].copies])
        yield _build_warning(
            f"The newest etcd snapshot of cluster {facts.cluster.name} is stored only on {nodes}.",
            uncopied[-1].created_at,
            remedy=f"Run `fairlead backup snapshot export {uncopied[0].name} --out FILE` to keep a copy on "
            "another machine.",
        )


def check_second_server(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn if the newest etcd snapshot would be lost together with the controller's server."""
    status = facts.backups
    usable = (record for record in status.snapshots if record.is_usable)
    endangered = [*takewhile(lambda record: not record.is_redundant(status.controller_ids), usable)]
    # A snapshot that has not left its node has another warning.
    if not status.has_other_server or not endangered or not endangered[0].off_node_locations:
        return
    if _is_late(facts, BackupStep.COPY_TO_REPLICA, endangered[-1].created_at + MAX_REPLICA_DELAY_SECONDS):
        yield _build_warning(
            f"The newest etcd snapshot of cluster {facts.cluster.name} is available only on the controller's server.",
            endangered[0].created_at,
            "It is copied to another node as soon as one is reachable and runs agent 0.4.0 or later.",
            "Run `fairlead node ls` to check the nodes and their agents.",
        )


def check_permanent_snapshots(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn if many etcd snapshots exist that only a user can delete."""
    name = facts.cluster.name
    count = facts.backups.permanent_count
    if count > MAX_PERMANENT_SNAPSHOTS:
        yield _build_warning(
            f"Cluster {name} has {count} etcd snapshots that never expire.",
            cause="They are imported, or manual snapshots of a deleted cluster or from before a controller restore.",
            remedy=f"Run `fairlead backup snapshot ls {name}`, and delete old snapshots with "
            "`fairlead backup snapshot rm`.",
        )


def check_restore_findings(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about each difference between a restored cluster and its nodes, until the restore is confirmed."""
    phased = facts.cluster.phased
    if phased is not None and awaits_confirmation(facts.cluster):
        for reason, next_step in phased.restore.findings:
            yield Concern((), RESTORE, reason, cure=next_step, since=phased.phase_started_at, identity=reason)


def check_restore_confirmed(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about a restore or recovery that has kept the previous etcd data for more than a day."""
    phased = facts.cluster.phased
    name = facts.cluster.name
    if phased and awaits_confirmation(facts.cluster) and facts.now > phased.phase_started_at + MAX_UNCONFIRMED_SECONDS:
        yield Concern(
            (),
            RESTORE,
            f"The {phased.noun} of cluster {name} is not confirmed.",
            "The previous etcd data still uses disk space on the control plane nodes.",
            f"Run `fairlead backup snapshot confirm {name}` to delete that data.",
            phased.phase_started_at,
        )


def _is_late(facts: ClusterFacts, step: BackupStep, due: float) -> bool:
    """Return whether a step is overdue without an error. A failing step has its own warning."""
    return facts.now > due and all(failure.step is not step for failure in facts.backups.failures)


def _build_warning(reason: str, since: float = 0.0, cause: str = "", remedy: str = "") -> Concern:
    """Build a warning about the snapshots of a cluster as a whole."""
    return Concern((), SNAPSHOT, reason, cause, remedy, since)
