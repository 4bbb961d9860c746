"""Describes the local volumes of unreachable nodes, and how much of their data a restore would return."""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime

from fairlead_controller.model.backups.volumes import VolumeInventory
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.operations.volume_recovery import choose_recovery, select_surviving


@dataclass(frozen=True, order=True)
class VolumeAtRisk:
    """A volume on `node`. `saved_at` is the Unix time of what a restore would use, or 0. `holder` is "" for S3."""

    saved_at: float
    claim: str
    node: str
    holder: str = ""
    is_unknown: bool = False
    """Whether a node that may have a copy is not available."""


def list_volumes_at_risk(inventory: VolumeInventory, nodes: Collection[str]) -> tuple[VolumeAtRisk, ...]:
    """Return the volumes of these nodes, least protected first. A copy on an unavailable node does not count."""
    surviving = select_surviving(inventory, nodes)
    unlisted = {holder.name for holder in inventory.holders if not holder.was_listed}.difference(nodes)
    found = []
    for volume in (item for item in inventory.volumes if item.node in nodes):
        if recovery := choose_recovery(surviving, volume):
            record, backup = recovery
            found.append(VolumeAtRisk(backup.created_at, volume.claim, volume.node, record.holder))
        else:
            is_elsewhere = any(
                record.holder != volume.node for record, _ in inventory.list_backups(volume.claim, volume.name)
            )
            found.append(VolumeAtRisk(0.0, volume.claim, volume.node, is_unknown=bool(unlisted) or is_elsewhere))
    return tuple(sorted(found))


def describe_volumes_at_risk(volumes: Sequence[VolumeAtRisk]) -> str:
    """Return a sentence about the volumes, or "". It has times instead of ages, so it does not change by itself."""
    if not volumes:
        return ""
    nodes = join_names(sorted({volume.node for volume in volumes}))
    return f"Local volumes on {nodes}: {join_names([*map(_describe_volume, volumes)])}."


def _describe_volume(volume: VolumeAtRisk) -> str:
    if volume.is_unknown:
        return f"{volume.claim} (a copy may be on another unreachable server)"
    if not volume.saved_at:
        return f"{volume.claim} (no copy or backup found)"
    source = f"copy on {volume.holder}" if volume.holder else "backup in S3"
    return f"{volume.claim} ({source} from {datetime.fromtimestamp(volume.saved_at, UTC):%Y-%m-%d %H:%M} UTC)"
