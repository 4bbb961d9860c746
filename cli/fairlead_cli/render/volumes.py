"""Formats volumes, their backups, and the previews and progress of their operations."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fairlead.api.v1.volumes_pb2 import (
    ListVolumesResponse,
    Volume,
    VolumeBackup,
    VolumeChange,
    VolumeOperation,
    VolumeUsage,
)
from fairlead_cli.render.tables import format_fields, format_table
from fairlead_wire.display.formatting import format_duration, format_size, format_time_ago

SHORT_ID_LENGTH = 8
_ACTIVITIES = {
    "back-up": "is uploading files",
    "verify": "is being verified",
    "stage": "is preparing the files",
    "stop-pods": "is stopping the pods",
    "copy-changes": "is copying the latest changes",
    "bind": "is binding the PVC",
    "install": "is putting the files in place",
    "roll-back": "is rolling back",
    "discard": "is deleting the unused contents",
}
_HEADLINES = {
    "backup": "Back up volume {claim}",
    "restore": "Restore volume {claim}",
    "move": "Move volume {claim}",
    "undo": "Return volume {claim} to its previous contents",
    "rebind": "Bind volume {claim} to its existing directory",
}


def format_volumes(listing: ListVolumesResponse, now: float) -> str:
    """Format the table of `volume ls`, followed by its explanations and the operations that need attention."""
    volumes = {volume.claim: volume for volume in listing.volumes}
    for item in listing.unsupported_volumes:
        known = volumes.get(item.claim, Volume())
        volumes[item.claim] = Volume(
            claim=item.claim,
            node=item.node,
            capacity=item.capacity,
            backups=known.backups,
            copies=known.copies,
            not_backed_up=item.not_backed_up,
            usage=item.usage,
        )
    if not volumes and not listing.released_volumes:
        return "No volumes found."
    rows = [_format_volume_row(volumes[claim], now) for claim in sorted(volumes)]
    rows += [
        (item.claim, item.node, "", _format_used(item), "", "", "", "", "released") for item in listing.released_volumes
    ]
    headers = ("CLAIM", "NODE", "CAPACITY", "USED", "SIZE", "NEWEST COPY", "BACKUPS", "LAST VERIFIED BACKUP", "NOTE")
    table = format_table(headers, rows)
    gaps = (volume.not_backed_up for volume in volumes.values())
    legend = sorted({f"{gap.reason}: {gap.message}" for gap in gaps if gap.reason})
    legend += [f"released: No PVC is bound to {item.path} on {item.node}." for item in listing.released_volumes]
    notes = (format_progress(item) for volume in listing.volumes for item in _list_notable_operations(volume))
    return "\n".join((table, "", *legend, *notes)).rstrip()


def _format_volume_row(volume: Volume, now: float) -> tuple[str, ...]:
    """Format a claim. The backup of an earlier volume is not shown as its last one, because it has other data."""
    newest = max((*volume.backups, *volume.copies), key=lambda item: item.create_time.seconds, default=None)
    return (
        volume.claim,
        "(shared)" if volume.shared else volume.node,
        volume.capacity,
        _format_used(volume.usage),
        _format_bytes(newest.size_bytes) if newest else "",
        _format_newest_verified(volume.copies, now),
        str(len(volume.backups)),
        _format_newest_verified(volume.backups, now),
        ", ".join(_list_volume_notes(volume)),
    )


def _format_newest_verified(backups: Sequence[VolumeBackup], now: float) -> str:
    for item in backups:
        if item.HasField("verify_time") and not item.earlier_volume:
            age = format_time_ago(item.create_time, now)
            return f"{age} on {item.node}" if item.node else age
    return ""


def _list_volume_notes(volume: Volume) -> Iterator[str]:
    if volume.missing_claim:
        yield "claim missing"
    elif volume.excluded:
        yield "excluded"
    elif volume.not_backed_up.reason:
        gap = "no off-site backup" if volume.copies else "not backed up"
        yield f"{gap}: {volume.not_backed_up.reason}"
    if any(item.earlier_volume for item in (*volume.backups, *volume.copies)):
        yield "claim recreated"
    if _is_over_capacity(volume.usage):
        yield "over capacity"


def format_largest_volumes(volumes: Sequence[VolumeUsage], now: float) -> str:
    """Format the table of a node's largest volumes, or return "" if it has none."""
    rows = [
        (
            item.claim or item.path,
            _format_used(item),
            format_size(item.requested_bytes),
            "over capacity" if _is_over_capacity(item) else item.state,
            format_time_ago(item.measure_time, now),
        )
        for item in volumes
    ]
    return format_table(("LARGEST VOLUMES", "USED", "CAPACITY", "STATE", "MEASURED"), rows) if rows else ""


def _format_used(usage: VolumeUsage) -> str:
    if not usage.HasField("measure_time"):
        return ""
    return f"{'>' if usage.partial else ''}{_format_bytes(usage.used_bytes)}"


def _is_over_capacity(usage: VolumeUsage) -> bool:
    return 0 < usage.requested_bytes < usage.used_bytes


def format_backups(listing: ListVolumesResponse, now: float, wide: bool) -> str:
    """Format one claim, and the tables of its copies and of its backups."""
    volume = listing.volumes[0]
    copies = _format_tables_by_volume(volume.copies, now, wide=False)
    backups = _format_tables_by_volume(volume.backups, now, wide) or ["No off-site backups found."]
    return "\n\n".join((format_volumes(listing, now), *copies, *backups))


def _format_tables_by_volume(items: Sequence[VolumeBackup], now: float, wide: bool) -> list[str]:
    """Format a table for each PersistentVolume that a claim has had."""
    by_volume: dict[str, list[VolumeBackup]] = {}
    for item in items:
        by_volume.setdefault(item.volume, []).append(item)
    tables = []
    for name, backups in by_volume.items():
        title = ""
        if backups[0].earlier_volume:
            title = f"Earlier volume {name}, from before the claim was recreated:\n"
        elif len(by_volume) > 1:
            title = f"Volume {name}:\n"
        tables.append(title + _format_backup_table(backups, now, wide))
    return tables


def _format_backup_table(backups: Sequence[VolumeBackup], now: float, wide: bool) -> str:
    headers = [
        "COPY" if backups[0].is_copy else "BACKUP",
        "CREATED",
        "SIZE",
        "METHOD",
        "DURATION",
        "FROZEN",
        "VERIFIED",
    ]
    rows: list[tuple[str, ...]] = [
        (
            item.id[:SHORT_ID_LENGTH],
            format_time_ago(item.create_time, now),
            _format_bytes(item.size_bytes),
            item.method,
            format_duration(item.seconds),
            format_duration(item.frozen_seconds) if item.frozen_seconds else "",
            "damaged" if item.damaged else format_time_ago(item.verify_time, now) or "no",
        )
        for item in backups
    ]
    if backups[0].node:
        headers.append("STORED ON")
        rows = [(*row, item.node) for row, item in zip(rows, backups, strict=True)]
    if wide:
        headers.append("REPOSITORY")
        rows = [(*row, item.repository) for row, item in zip(rows, backups, strict=True)]
    if any(item.partner_claims for item in backups):
        headers.append("OTHER CLAIMS OF POD")
        rows = [(*row, ",".join(item.partner_claims)) for row, item in zip(rows, backups, strict=True)]
    return format_table(headers, rows)


def name_action(operation: VolumeOperation) -> str:
    """Return an operation's action. A backup to another node is called a copy."""
    return "copy" if operation.action == "backup" and operation.uses_copy else operation.action


def describe_change(change: VolumeChange, now: float) -> Iterator[str]:
    """Yield the lines of a preview."""
    for item in change.operations:
        if change.cancels:
            subject = f"the {name_action(item)} of volume {item.claim}"
            yield f"Cancel {subject}. The volume keeps the contents that it had before."
        elif item.phase == "discard":
            yield from _describe_discard(item)
        else:
            yield from _describe_operation(item, now)
    for skipped in change.skipped:
        label = "Note: skipping the excluded" if skipped.excluded else "Warning: skipping"
        yield f"{label} volume {skipped.claim}. {skipped.message}"
    if not change.operations and not change.skipped:
        yield "No volume needs this operation."
    yield from (f"Warning: {warning}" for warning in change.warnings)
    yield from (f"Note: {note}" for note in change.notes)


def _describe_discard(operation: VolumeOperation) -> Iterator[str]:
    """Yield the preview of deleting the contents that an earlier operation kept."""
    location = f"  {operation.previous_path} on {operation.previous_node}"
    headline = f"Permanently delete the contents of volume {operation.claim} from before the {operation.action}"
    if operation.action == "recovery":
        yield f"Permanently delete the kept data of volume {operation.claim}, which may exist nowhere else:"
        yield location
    elif operation.previous_path:
        yield f"{headline}:"
        yield location
    else:
        yield f"{headline}."


def _describe_operation(operation: VolumeOperation, now: float) -> Iterator[str]:
    """Yield the preview of a new operation. A backup or an empty replacement has only one line."""
    if operation.action == "restore" and not operation.backup.id:
        place = f" on {operation.node}" if operation.node else ""
        yield f"Replace the lost volume {operation.claim} with an empty volume{place}."
        return
    yield _format_headline(operation)
    if operation.action == "backup":
        return
    fields = (
        ("  Copy" if operation.backup.is_copy else "  Backup", describe_backup(operation, now)),
        ("  Pods that restart", ", ".join(operation.restarted_pods) or "none"),
        ("  Replaced contents", _describe_replaced_contents(operation)),
    )
    yield format_fields(fields)
    if operation.restarted_pods:
        yield "  Fairlead deletes these pods regardless of PodDisruptionBudgets."


def _describe_replaced_contents(operation: VolumeOperation) -> str:
    if not (operation.previous_node or operation.keeps_previous):
        return "none"
    kept = f"kept on {operation.previous_node}" if operation.previous_node else "kept"
    return f"{kept} until `fairlead volume confirm` deletes them"


def _format_headline(operation: VolumeOperation) -> str:
    """Format the first line of an operation's preview. A tenant's member receives no node."""
    if name_action(operation) == "copy":
        return f"Copy volume {operation.claim}{operation.node and f' from {operation.node}'} to another server."
    headline = _HEADLINES.get(operation.action, "Change volume {claim}").format(claim=operation.claim)
    if not operation.node:
        return f"{headline}."
    return f"{headline} {'to' if operation.action == 'move' else 'on'} {operation.node}."


def describe_backup(operation: VolumeOperation, now: float) -> str:
    """Return the ID, age, size and method of an operation's backup or copy, if it has one."""
    backup = operation.backup
    place = f" on {backup.node}" if backup.node else ""
    return backup.id and (
        f"{backup.id[:SHORT_ID_LENGTH]}{place}, created {format_time_ago(backup.create_time, now)}, "
        f"{_format_bytes(backup.size_bytes)}, method {backup.method}{' (not consistent)' * (backup.method == 'live')}, "
        f"{'verified' if backup.HasField('verify_time') else 'damaged' if backup.damaged else 'not verified'}"
    )


def describe_lost_files(operation: VolumeOperation) -> Iterator[str]:
    """Yield the lines of a warning about the files that a restore omitted."""
    yield f"Warning: these files of volume {operation.claim} are damaged in the backup, and were not restored:"
    for name in operation.lost_files:
        yield f"  {name if name.isprintable() else ascii(name)}"
    if unnamed := operation.lost_file_count - len(operation.lost_files):
        yield f"  and {unnamed} more"


def format_progress(operation: VolumeOperation) -> str:
    """Format an operation's phase with its transferred bytes, its error and the reason for a wait."""
    activity = _ACTIVITIES.get(operation.phase, f"in phase {operation.phase}")
    state = activity if operation.running else operation.phase.replace("await-", "awaits ")
    size = format_size(operation.transferred_bytes)
    headline = f"{operation.claim}: {name_action(operation)} {state}{size and f', {size} transferred'}."
    loss = f"Damaged files skipped: {operation.lost_file_count}." if operation.lost_file_count else ""
    return " ".join(filter(None, (headline, loss, operation.error, operation.waits_for)))


def _list_notable_operations(volume: Volume) -> list[VolumeOperation]:
    """Return the unfinished operations, and the failures that no later attempt or verified copy has replaced."""
    latest = {name_action(item): item.id for item in volume.operations}
    verified = (item.create_time.seconds for item in volume.copies if item.HasField("verify_time") and not item.damaged)
    copied_at = max(verified, default=-1)

    def is_replaced(item: VolumeOperation) -> bool:
        # A restored controller gives up the operations of its backup, which the lost controller may have completed.
        was_completed = name_action(item) == "copy" and copied_at >= item.create_time.seconds
        return was_completed or item.id != latest[name_action(item)]

    unsuccessful = (item for item in volume.operations if item.phase != "succeeded")
    return [item for item in unsuccessful if item.phase != "failed" or not is_replaced(item)]


def _format_bytes(count: int) -> str:
    return format_size(count) or "0 B"
