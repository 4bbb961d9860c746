"""Decides which volumes get copies, and on which node. A copy is a volume backup whose repository is on a node."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from fairlead_controller.model.backups.volumes import CopyHolder, Volume, VolumeInventory, VolumeRepository
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.spec_sections.backups import VolumeBackupSettings, VolumeCopySettings
from fairlead_controller.plan.operations.volumes import get_volume_settings
from fairlead_wire.display.sizes import format_size
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

COPY_ANNOTATION = "fairlead.dev/copy"
WEEKLY_VERIFY_PERCENT = 25
SPACE_FACTOR = 3
"""A copy moves to another node only if that has room for this multiple of the volume's size."""


def get_copy_schedule(cluster: Cluster) -> VolumeBackupSettings | None:
    """Return the schedule and the retention of a cluster's volume copies, or None."""
    section = cluster.spec.spec.backups and cluster.spec.spec.backups.volume_copies
    settings = section or VolumeCopySettings(enabled=cluster.edition >= Edition.VERSION_0_6)
    return get_copy_settings(cluster) if settings.enabled and cluster.phase is ClusterPhase.ACTIVE else None


def has_disabled_copies(cluster: Cluster) -> bool:
    """Return whether the spec has `volumeCopies: false`, which also applies to the copies that releases request."""
    return cluster.spec.spec.disables_volume_copies


def get_copy_settings(cluster: Cluster) -> VolumeBackupSettings:
    """Return the settings of copies, which also apply to manual copies and to moves without a schedule."""
    settings = (cluster.spec.spec.backups and cluster.spec.spec.backups.volume_copies) or VolumeCopySettings()
    changes = {
        "interval": settings.interval,
        "retention": settings.retention,
        "window": None,
        "weekly_verify_percent": WEEKLY_VERIFY_PERCENT,
    }
    return get_volume_settings(cluster).model_copy(update=changes)


def wants_copies(cluster: Cluster, volume: Volume) -> bool:
    """Return whether a volume is local, and neither its claim nor its tenant has opted out."""
    config = cluster.spec.spec
    tenant = config.tenants.get(config.tenant_namespaces.get(volume.namespace, ""))
    has_opted_out = dict(volume.annotations).get(COPY_ANNOTATION, "").strip().lower() == "false"
    return bool(volume.node) and not (volume.is_excluded or has_opted_out) and (not tenant or tenant.volume_copies)


def select_protecting_copies(cluster: Cluster, inventory: VolumeInventory) -> VolumeInventory:
    """Return the volumes that get scheduled copies, with only the copies on the nodes that are meant to have them."""
    copies = inventory.select_copies()
    wanted = (item for item in inventory.volumes if wants_copies(cluster, item))
    copies_alone = cluster.edition >= Edition.VERSION_0_7
    volumes = {item.name: item for item in wanted if copies_alone or not _is_alone(inventory, item)}
    holders = {name: {item.name for item in list_candidates(inventory, volume)} for name, volume in volumes.items()}
    repositories = (item for item in copies.repositories if item.holder in holders.get(item.volume.name, ()))
    return replace(copies, volumes=tuple(volumes.values()), repositories=tuple(repositories))


def list_candidates(inventory: VolumeInventory, volume: Volume) -> list[CopyHolder]:
    """Return the nodes that can keep a volume's copies. A node outside the cluster is used only without a member.

    A single server keeps the copies itself. They do not survive it, but they undo mistakes.
    """
    if _is_alone(inventory, volume):
        return [item for item in inventory.holders if item.name == volume.node]
    others = [item for item in inventory.holders if item.name != volume.node and item.is_eligible and not item.is_lost]
    return [item for item in others if item.is_member] or others


def _is_alone(inventory: VolumeInventory, volume: Volume) -> bool:
    return [item.name for item in inventory.holders if item.is_eligible] == [volume.node]


def find_current_repository(inventory: VolumeInventory, volumes: Sequence[Volume]) -> VolumeRepository | None:
    """Return the repository that has the newest copy of any of these volumes, on a node that can keep it."""
    names = {item.name for item in list_candidates(inventory, volumes[0])}
    keys = {(item.claim, item.name) for item in volumes}
    records = (item for item in inventory.repositories if (item.volume.claim, item.volume.name) in keys)
    usable = (item for item in records if item.backups and item.holder in names)
    return max(usable, key=lambda item: item.backups[0].created_at, default=None)


def choose_holder(inventory: VolumeInventory, volumes: Sequence[Volume]) -> str:
    """Return the node for the next copy of a pod's volumes. Raises `Refused` if no node can take it now.

    A copy stays on its node, where only the changes need an upload. It leaves a node that is short of space for one
    that has plenty, or for any that fits once it has failed twice.
    """
    candidates = list_candidates(inventory, volumes[0])
    size = estimate_size(inventory, volumes)
    repository = find_current_repository(inventory, volumes)
    current = next((item for item in candidates if repository and item.name == repository.holder), None)
    # A node that has not been listed yet can have the copies.
    _check_available([current] if current else [item for item in candidates if not item.was_listed])
    best = _find_best_holder(candidates, size)
    if current:
        attempt = inventory.select_copies().find_last_attempt(volumes[0])
        factor = 1 if attempt and attempt.error and attempt.failures else SPACE_FACTOR
        return best.name if current.room_bytes < size and best.room_bytes >= factor * size else current.name
    if best.room_bytes < size:
        raise Refused(
            f"The copy needs {format_size(size)}, but no server for copies has that much space to spare. "
            f"Node {best.name} has {format_size(max(best.room_bytes, 0)) or 'none'}.",
            f"Free up space in its /var/lib, add a server, or annotate the PVC with `{COPY_ANNOTATION}=false`.",
            reason=Reason.DISK_FULL,
        )
    return best.name


def choose_urgent_holder(inventory: VolumeInventory, volumes: Sequence[Volume]) -> str:
    """Return the node for a copy that a change waits for. Raises `Refused` if no node can take it now.

    The copy undoes that change, so any node with room is better than a wait, even the volumes' own.
    """
    size = estimate_size(inventory, volumes)
    available = {item.name: item for item in inventory.holders if not item.error and item.room_bytes > 0}
    roomy = [item for item in available.values() if item.is_eligible and item.room_bytes >= size]
    spare = max(roomy, key=lambda item: (item.name != volumes[0].node, item.room_bytes), default=None)
    try:
        name = choose_holder(inventory, volumes)
    except Refused:
        if spare is None:
            raise
        return spare.name
    return spare.name if spare and name not in available else name


def reserve_room(inventory: VolumeInventory, name: str, volumes: Sequence[Volume]) -> VolumeInventory:
    """Return the inventory after a node has been chosen for volumes, so that many first copies fill no single node."""
    current = find_current_repository(inventory, volumes)
    size = 0 if current and current.holder == name else estimate_size(inventory, volumes)
    holders = (replace(item, room_bytes=item.room_bytes - size * (item.name == name)) for item in inventory.holders)
    return replace(inventory, holders=tuple(holders))


def _check_available(holders: Iterable[CopyHolder]) -> None:
    for holder in holders:
        if holder.error:
            raise Refused(holder.error, "Run `fairlead status`.", reason=Reason.NODE_AWAY)


def _find_best_holder(candidates: Iterable[CopyHolder], size: int) -> CopyHolder:
    available = [item for item in candidates if not item.error]
    if not available:
        raise Refused(
            "No other server can store a copy.",
            "Add a server. If one exists, check it with `fairlead status`, and run `fairlead fleet agents upgrade`.",
            reason=Reason.STORAGE_FAILED,
        )
    return max(available, key=lambda item: (item.room_bytes >= size, item.is_stable, item.room_bytes))


def estimate_size(inventory: VolumeInventory, volumes: Iterable[Volume]) -> int:
    """Return the disk space of volumes, from their last measurement or else their last backup. At least 1."""
    measured = {(item.node, item.path): item.used_bytes for item in inventory.directories}
    total = 0
    for volume in volumes:
        backed_up = (backup.disk_bytes for _, backup in inventory.list_backups(volume.claim, volume.name))
        total += measured.get((volume.node, volume.path)) or next(backed_up, 0)
    return max(total, 1)
