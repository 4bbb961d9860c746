"""Renews the newest copies of volumes that have not changed since, without a freeze and without restic.

The agent computes a signature from the inode, size and timestamps of all files, before a copy is created. If the next
signature is the same, nothing was written in between, and that copy still has the volume's current contents.
"""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from fairlead_controller.model.backups.volumes import VolumeBackup
from fairlead_controller.volumes.capture.backup_source import BackupSource
from fairlead_controller.volumes.repositories.repository import MAX_COMMAND_SECONDS
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.projects import CopyPurpose
from fairlead_wire.reasons import Reason


async def renew_if_unchanged(sources: Sequence[BackupSource]) -> list[VolumeBackup]:
    """Set the signature of each source. Return the renewed copies, or nothing if any volume needs a new one."""
    access = sources[0].repository.access
    started_at = access.deps.clock.now()
    for source in sources:
        if (
            source.parent and source.parent.generation > source.generation
        ):  # An etcd restore has bound an old directory.
            raise Refused(
                f"The directory of volume {source.volume.claim} is older than its last copy.",
                "Run `fairlead volume restore --missing` to find its newest contents.",
                reason=Reason.VOLUME_LOCATION_UNCERTAIN,
            )
        result = await access.run_step(source.node, source.volume, MAX_COMMAND_SECONDS, compute_signature=True)
        source.signature = result.output
    parents = [source.parent for source in sources if source.parent and _is_current(source, source.parent, sources)]
    if len(parents) < len(sources) or len({parent.group for parent in parents}) > 1:
        return []
    renewed = [
        replace(
            parent,
            created_at=started_at,
            unchanged_since=parent.unchanged_since or parent.created_at,
            seconds=0.0,
            frozen_seconds=0.0,
        )
        for parent in parents
    ]
    for source, backup in zip(sources, renewed, strict=True):
        await source.repository.renew_backup(source.volume, backup)
    return renewed


def _is_current(source: BackupSource, parent: VolumeBackup, group: Sequence[BackupSource]) -> bool:
    """Return whether a copy can stand for a new one. A requested copy keeps its time, which users look for."""
    has_same_files = bool(parent.signature) and (parent.signature, parent.generation) == (
        source.signature,
        source.generation,
    )
    has_same_context = {*parent.partners} == {*source.list_partners(group)} and parent.mark == source.details.get(
        "mark", ""
    )
    is_scheduled = parent.purpose is source.details.get("purpose", CopyPurpose.SCHEDULED) is CopyPurpose.SCHEDULED
    return has_same_files and has_same_context and is_scheduled and bool(parent.verified_at)
