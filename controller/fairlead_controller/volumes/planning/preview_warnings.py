"""Derives the warnings of a preview from the planned operations."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator, Sequence

from fairlead_controller.model.backups.volumes import BackupMethod, VolumeAction, VolumeOperation, VolumePhase
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.operations.volume_groups import is_complete, list_group
from fairlead_controller.volumes.planning.requests import VolumePlanner


async def list_warnings(planner: VolumePlanner, group: Sequence[VolumeOperation]) -> AsyncIterator[str]:
    """Yield what a user should know before a group of operations starts."""
    first = group[0]
    for operation in group:
        if operation.starts_empty:
            yield f"Volume {operation.claim} starts empty. Its pods run without their previous data."
    if first.action is VolumeAction.RESTORE:
        for warning in _describe_backups(planner, [item for item in group if not item.starts_empty]):
            yield warning
        if first.skips_damaged:
            yield (
                "The restore skips damaged files, which can make a database unusable. Test the application before "
                "you confirm the restore."
            )
        if others := await _list_other_instants(planner, group):
            yield (
                f"Volume {first.claim} shares a pod with {join_names(others)}, whose contents will not be from the "
                "same instant. A database may then fail to start, or lose data."
            )
    if first.action is VolumeAction.UNDO and (others := _list_partners_without_previous(planner, first)):
        yield (
            f"Volume {first.claim} shares a pod with {join_names(others)}, whose previous contents do not exist. The "
            "volumes will not be from the same instant. A database may then fail to start, or lose data."
        )
    is_new_node = first.source is None or first.node != first.source_node
    is_relocated = first.action is not VolumeAction.BACKUP and is_new_node
    if is_relocated and (
        warning := await planner.placer.explain_unsuitable([item.target for item in group], first.node)
    ):
        yield "The volume's pods may stay Pending, because no node suits them." if planner.tenant else warning


def _describe_backups(planner: VolumePlanner, group: Sequence[VolumeOperation]) -> Iterator[str]:
    for operation in group:
        assert operation.backup is not None
        if operation.backup.method is BackupMethod.COMMAND:
            yield (
                f"In the backup of {operation.claim}, only the dump of the pre-backup command is consistent. The other "
                "files were copied while the pod was writing. Import the dump after the restore."
            )
        if operation.backup.method is BackupMethod.LIVE:
            yield (
                f"The backup of {operation.claim} was copied without a freeze, because of the annotation "
                "`fairlead.dev/backup=live`. A database in it can be corrupt. Check the data before you confirm."
            )
        for record in planner.unavailable_copies:
            is_newer = any(item.created_at > operation.backup.created_at for item in record.backups)
            if record.volume.claim == operation.claim and is_newer:
                place = "a server" if planner.tenant else record.holder
                yield f"Volume {operation.claim} has a newer copy on {place}, which is not available now."
        backups = planner.inventory.list_backups(operation.claim)
        newest = backups[0][1] if backups else operation.backup
        if newest.id != operation.backup.id and not is_complete(planner.inventory, newest):
            yield (
                f"Volume {operation.claim} has the newer backup {newest.id[:12]}, but the other volumes of its pod "
                "have none from that instant."
            )


async def _list_other_instants(planner: VolumePlanner, group: Sequence[VolumeOperation]) -> list[str]:
    """Return the partners of the first claim that do not get a backup from the same instant."""
    first = group[0]
    if first.backup is None:
        emptied = {item.claim for item in group if item.starts_empty}
        return sorted({volume.claim for volume in await planner.list_group(first.source or first.target)} - emptied)
    if first.source:
        partners = {volume.claim for volume in await planner.list_group(first.source) if not volume.is_excluded}
    else:
        partners = set(first.backup.partners)
    instant = first.backup.group
    together = {item.claim for item in group if instant and item.backup and item.backup.group == instant}
    return sorted(partners - together - {first.claim})


def _list_partners_without_previous(planner: VolumePlanner, undo: VolumeOperation) -> list[str]:
    """Return the claims that keep their new contents in an undo, because the undone operation found no directory."""
    operations = planner.inventory.operations
    undone = next((item for item in operations if item.id == undo.undoes), None)
    partners = list_group(operations, undone)[1:] if undone else []
    return sorted(item.claim for item in partners if item.phase is VolumePhase.SUCCEEDED and not item.has_previous)
