"""Lists concerns that belong to no cluster: low disk space, stopped backups, and unassigned or waiting servers."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.disk_usage import ControllerBackupStatus, ControllerDisk
from fairlead_controller.model.fleet import FleetRecord
from fairlead_controller.model.node import Node
from fairlead_controller.model.pending_node import WaitingServer
from fairlead_controller.model.preflight import Finding
from fairlead_controller.plan.desired.eviction import (
    EvictionThresholds,
    compute_threshold_bytes,
)
from fairlead_controller.plan.formatting import choose_verb, join_names
from fairlead_controller.plan.status.concerns import CONFIRM_REMEDY, NODE, UNREACHABLE_REMEDY
from fairlead_wire.protocol.disk_margin import EVICTION_MARGIN_PERCENT
from fairlead_wire.protocol.pod_runtimes import CONTAINERD_ROOT
from fairlead_wire.protocol.usage import CONTAINERD, DOCKER, Disk, Usage

DISK = "disk"
BACKUP = "backup"
DATABASE = "database"
WAITING = "waiting"
LOW_PERCENT = 10
MAX_BACKUP_AGE_SECONDS = 2 * 86_400


def list_controller_concerns(fleet: FleetRecord, disk_usage: ControllerDisk, now: float) -> Iterator[Concern]:
    """Yield concerns about an unconfirmed restore, the controller's disk space and its backups."""
    if fleet.restored_at:
        reason = "The controller's database was restored. All changes are on hold until an admin confirms the restore."
        yield Concern((), DATABASE, reason, cure=CONFIRM_REMEDY, since=fleet.restored_at)
    if _is_low_on_space(disk_usage.free_bytes, disk_usage.total_bytes, LOW_PERCENT):
        reason = f"The controller's disk has less than {LOW_PERCENT}% free space."
        yield Concern(
            (),
            DISK,
            reason,
            cure="Free up disk space. Run `fairlead images ls` to see the size of stored images.",
            warning=True,
        )
    last_backup_at = disk_usage.backup_at or fleet.created_at
    if disk_usage.total_bytes and now - last_backup_at > MAX_BACKUP_AGE_SECONDS:
        reason = "The controller's daily backups have stopped."
        remedy = "Run `fairlead events --kind upkeep-failed` to see the error."
        yield Concern((), BACKUP, reason, cure=remedy, since=last_backup_at, warning=True)


def list_s3_backup_concerns(status: ControllerBackupStatus) -> Iterator[Concern]:
    """Yield a warning if the last attempt to back up the controller to S3 failed, or if a copy also writes there."""
    if status.other_writer:
        yield Concern(
            (),
            BACKUP,
            "Another copy of this controller writes backups to the same S3 storage.",
            cause=f"The other controller wrote {status.other_writer}.",
            cure="Stop the controller that the nodes do not use, or run `fairlead backup unset-s3` on it.",
            warning=True,
        )
    if status.failure:
        yield Concern(
            (),
            BACKUP,
            "The controller's backup to S3 is failing.",
            cause=status.failure,
            cure=f"{status.next_step} Then run `fairlead backup create`.".strip(),
            since=status.failing_since,
            warning=True,
        )


def list_unassigned_node_concerns(unreachable: Sequence[Node], last_seen: Mapping[str, float]) -> Iterator[Concern]:
    """Yield a warning about unreachable nodes that are in no cluster."""
    if unreachable:
        names = tuple(node.name for node in unreachable)
        since = min(last_seen.get(node.id, 0.0) for node in unreachable)
        yield Concern(
            names,
            NODE,
            f"{join_names(names)} (not in any cluster) {choose_verb(names)} unreachable.",
            cure=UNREACHABLE_REMEDY,
            since=since,
            warning=True,
        )


def list_waiting_server_concerns(servers: Sequence[WaitingServer]) -> Iterator[Concern]:
    """Yield a warning about servers that wait for approval to join the fleet."""
    if undecided := [server for server in servers if not server.accepted_at]:
        reason = f"Approval to join the fleet is pending for {join_names([server.name for server in undecided])}."
        remedy = (
            "Run `fairlead node pending` to list the pending servers, then `fairlead node approve` or `fairlead "
            "node reject`."
        )
        yield Concern((), WAITING, reason, cure=remedy, since=undecided[0].since, warning=True)


def list_disk_concerns(node: str, usage: Usage | None, eviction: EvictionThresholds) -> Iterator[Concern]:
    """Yield a warning if any disk of a node is low on space."""
    limits = ((disk, _get_min_free_percent(disk, eviction)) for disk in (usage.disks if usage else ()))
    low = {disk.purpose: limit for disk, limit in limits if _is_low_on_space(disk.free_bytes, disk.total_bytes, limit)}
    if low:
        purposes = " and ".join("Docker" if purpose == DOCKER else purpose for purpose in low)
        reason = f"The disk for {purposes} on {node} has less than {max(low.values())}% free space."
        if DOCKER in low or CONTAINERD in low:
            reason += f" Below {eviction.imagefs}, the kubelet deletes images and evicts pods."
        remedy = "Free up disk space on the node. Run `docker system df` on it to see Docker's disk usage."
        if CONTAINERD in low:
            remedy += f" Pods and their images are in {CONTAINERD_ROOT}."
        yield Concern((node,), DISK, reason, cure=remedy, warning=True)


def _get_min_free_percent(disk: Disk, eviction: EvictionThresholds) -> int:
    """Return the percentage of free space below which a disk causes a warning."""
    if disk.purpose not in (DOCKER, CONTAINERD) or not disk.total_bytes:
        return LOW_PERCENT
    threshold_bytes = compute_threshold_bytes(eviction.imagefs, disk.total_bytes)
    return round(100 * threshold_bytes / disk.total_bytes) + EVICTION_MARGIN_PERCENT


def _is_low_on_space(free: int, total: int, percent: int) -> bool:
    return free * 100 < total * percent


def list_join_warnings(state: ClusterState, errors: Mapping[str, Sequence[Finding]]) -> Iterator[Concern]:
    """Yield a warning for each failed preflight check after a node joined or was promoted automatically."""
    claims = state.fleet.list_claims(state.cluster.name) if errors else ()
    for claim in claims:
        for error in errors.get(claim.node_id, ()):
            reason = f"{error.node} fails the preflight check {error.check}."
            yield Concern((error.node,), "preflight", reason, error.reason, error.cure, warning=True)
