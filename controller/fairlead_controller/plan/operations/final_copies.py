"""Decides what happens to the directory of a deleted volume, which the local storage add-on has only renamed.

The directory gets one *final copy*, whose `signature` is the directory's name. It is discarded once that is verified.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from posixpath import basename

from fairlead_controller.model.backups.volumes import (
    DELETED_PREFIX,
    Volume,
    VolumeBackup,
    VolumeCopy,
    VolumeInventory,
)
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.plan.operations.copy_placement import has_disabled_copies, wants_copies
from fairlead_wire.protocol.task import compute_digest

TOGETHER_SECONDS = 600.0
"""The volumes of a namespace that are deleted within this time count as deleted at one instant."""
PARTNER_WAIT_SECONDS = 120.0
MAX_KEPT_PER_NODE = 100


@dataclass(frozen=True)
class Deletion:
    """A renamed directory. `volume` is None if no listing, copy or operation has shown its claim."""

    directory: VolumeCopy
    volume: Volume | None


class Step(Enum):
    """The next step for a renamed directory."""

    LEAVE = auto()
    """An etcd restore has brought the claim back. The directory has its newest contents."""
    WAIT = auto()
    """Another volume of its pod is still being deleted."""
    COPY = auto()
    KEEP = auto()
    """The volume is unknown, and may have opted out of copies. The directory stays on its own disk."""
    DISCARD = auto()


def choose_step(
    cluster: Cluster, inventory: VolumeInventory, deletion: Deletion, deletions: Sequence[Deletion], now: float
) -> Step:
    """Return the next step for one of `deletions`."""
    directory, volume = deletion.directory, deletion.volume
    if _is_claimed(inventory, directory):
        return Step.LEAVE
    if has_disabled_copies(cluster):
        return Step.DISCARD
    if volume is None:
        return Step.KEEP
    if not wants_copies(cluster, volume) or _is_copied(inventory, volume, directory):
        return Step.DISCARD
    together = _list_together(cluster, inventory, deletion, deletions)
    is_recent = abs(now - directory.deleted_at) < PARTNER_WAIT_SECONDS
    others = set(_list_former_partners(inventory, volume) or ()) - together.keys()
    return Step.WAIT if is_recent and not all(map(inventory.find_volume, others)) else Step.COPY


def _is_claimed(inventory: VolumeInventory, directory: VolumeCopy) -> bool:
    in_use = (*inventory.volumes, *(item.target for item in inventory.operations if item.changes_volume))
    has_lost_claim = any(f"/{item.name}_" in directory.volume for item in inventory.unsupported)
    return has_lost_claim or any(item.directory_id == directory.volume for item in in_use)


def _is_copied(inventory: VolumeInventory, volume: Volume, directory: VolumeCopy) -> bool:
    return any(
        directory.name
        and item.signature == directory.name
        and item.verified_at
        and not (item.is_damaged or record.is_suspect)
        for record, item in inventory.list_backups(volume.claim, volume.name)
    )


def select_deleted(
    inventory: VolumeInventory, volumes: Iterable[Volume], directories: Iterable[VolumeCopy]
) -> list[VolumeCopy]:
    """Return the renamed directories, and those of these unbound volumes that the add-on is about to rename."""
    unretained = (item for item in volumes if '"Retain"' not in item.manifest)
    released = {item.directory_id for item in unretained if basename(item.path) in inventory.released_directories}
    return [item for item in directories if item.deleted_at or (item.volume in released and not item.name)]


def is_overdue(deletion: Deletion, deletions: Sequence[Deletion], cutoff: float) -> bool:
    """Return whether a directory without a final copy is older than `cutoff`, or one of too many on its node."""
    own = deletion.directory
    newer = sum(item.directory.node == own.node and item.directory.deleted_at > own.deleted_at for item in deletions)
    return own.deleted_at <= cutoff or newer >= MAX_KEPT_PER_NODE


def describe_final_copy(
    cluster: Cluster, inventory: VolumeInventory, deletion: Deletion, deletions: Sequence[Deletion], now: float
) -> dict[str, object]:
    """Return the fields of a final copy. Its time is that of the deletion, even if the node's clock is wrong."""
    directory, volume = deletion.directory, deletion.volume
    assert volume is not None
    together = _list_together(cluster, inventory, deletion, deletions)
    # The claim can have been recreated and deleted again. A group has only one copy of each claim.
    own_groups = {item.group for _, item in inventory.list_backups(volume.claim) if item.signature != directory.name}
    groups = sorted({final.group for _, final in together.values() if final} - own_groups)
    partners = _list_former_partners(inventory, volume)
    if partners is None:
        partners = [claim for claim, (node, _) in together.items() if node == directory.node]
    earlier = (item.created_at + 1 for _, item in inventory.list_backups(volume.claim, volume.name))
    return {
        "created_at": min(now, max((directory.deleted_at, *earlier))),
        "group": groups[0] if groups else compute_digest(f"{volume.claim} {directory.name}".encode())[:16],
        "partners": tuple(sorted(together.keys() & partners)),
        "generation": directory.generation,
        "signature": directory.name,
        "mark": volume.mark,
    }


def _list_former_partners(inventory: VolumeInventory, volume: Volume) -> Sequence[str] | None:
    """Return the other claims of a volume's pods, or None if it was never backed up."""
    return next((item.partners for _, item in inventory.list_backups(volume.claim, volume.name)), None)


def _list_together(
    cluster: Cluster, inventory: VolumeInventory, deletion: Deletion, deletions: Sequence[Deletion]
) -> dict[str, tuple[str, VolumeBackup | None]]:
    """Return the other claims that were deleted with this one, each with its node and its final copy, if any."""
    volume = deletion.volume
    assert volume is not None
    found: list[tuple[Volume, VolumeCopy, VolumeBackup | None]] = [
        (item.volume, item.directory, None) for item in deletions if item.volume and wants_copies(cluster, item.volume)
    ]
    for record in inventory.repositories:
        finals = (item for item in record.backups if item.signature.startswith(DELETED_PREFIX))
        found += ((record.volume, VolumeCopy("", record.volume.node, item.signature), item) for item in finals)
    return {
        other.claim: (directory.node, final)
        for other, directory, final in found
        if other.namespace == volume.namespace
        and other.claim != volume.claim
        and abs(directory.deleted_at - deletion.directory.deleted_at) <= TOGETHER_SECONDS
    }
