"""Formats volumes, their backups, and the previews and progress of their operations."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from fairlead.api.v1.volumes_pb2 import Volume, VolumeChange, VolumeOperation
from fairlead_cli.render.tables import format_fields, format_table
from fairlead_wire.display.formatting import format_duration, format_size, format_time_ago

SHORT_ID_LENGTH = 8
_HEADLINES = {
    "backup": "Back up volume {claim} on {node}.",
    "restore": "Restore volume {claim} on {node}.",
    "move": "Move volume {claim} to {node}.",
    "undo": "Return volume {claim} to its previous contents on {node}.",
    "rebind": "Bind volume {claim} to its existing directory on {node}. Newer data elsewhere is not copied.",
}


def format_volumes(volumes: Sequence[Volume], now: float) -> str:
    """Format the table of `volume ls`, followed by the operations that need attention."""
    rows = [
        (
            volume.claim,
            "(shared)" if volume.shared else volume.node,
            volume.capacity,
            _format_bytes(volume.size_bytes) if volume.backups else "",
            str(len(volume.backups)),
            next(
                (format_time_ago(item.create_time, now) for item in volume.backups if item.HasField("verify_time")), ""
            ),
            "claim missing" if volume.missing_claim else "excluded" if volume.excluded else "",
        )
        for volume in volumes
    ]
    table = format_table(("CLAIM", "NODE", "CAPACITY", "SIZE", "BACKUPS", "LAST VERIFIED BACKUP", "NOTE"), rows)
    notes = (format_progress(item) for volume in volumes for item in _list_notable_operations(volume))
    return "\n".join((table, "", *notes)).rstrip() if rows else "No local or shared volumes found."


def format_backups(volume: Volume, now: float, wide: bool) -> str:
    """Format a volume and the table of its backups."""
    headers = ("BACKUP", "CREATED", "SIZE", "METHOD", "DURATION", "FROZEN", "VERIFIED", *["REPOSITORY"] * wide)
    rows = [
        (
            item.id[:SHORT_ID_LENGTH],
            format_time_ago(item.create_time, now),
            _format_bytes(item.size_bytes),
            item.method,
            format_duration(item.seconds),
            format_duration(item.frozen_seconds) if item.frozen_seconds else "",
            "damaged" if item.damaged else format_time_ago(item.verify_time, now) or "no",
            *[item.repository] * wide,
        )
        for item in volume.backups
    ]
    return f"{format_volumes([volume], now)}\n\n{format_table(headers, rows) if rows else 'No backups found.'}"


def describe_change(change: VolumeChange, now: float) -> Iterator[str]:
    """Yield the lines of a preview."""
    for item in change.operations:
        if change.cancels:
            yield f"Cancel the {item.action} of volume {item.claim}. The volume keeps the contents that it had before."
        elif item.phase == "discard":
            yield f"Permanently delete the contents of volume {item.claim} from before the {item.action}:"
            yield f"  {item.previous_path} on {item.previous_node}"
        else:
            yield _HEADLINES.get(item.action, "Change volume {claim} on {node}.").format(
                claim=item.claim, node=item.node
            )
            location = f"kept on {item.previous_node} until `fairlead volume confirm` deletes them"
            fields = (
                ("  Backup", describe_backup(item, now)),
                ("  Pods that restart", ", ".join(item.restarted_pods) or "none"),
                ("  Replaced contents", location if item.previous_node else "none"),
            )
            if item.action != "backup":
                yield format_fields(fields)
    for skipped in change.skipped:
        label = "Note: skipping the excluded" if skipped.excluded else "Warning: skipping"
        yield f"{label} volume {skipped.claim}. {skipped.message}"
    if not change.operations and not change.skipped:
        yield "No volume needs this operation."
    yield from (f"Note: {note}" for note in change.notes)


def describe_backup(operation: VolumeOperation, now: float) -> str:
    """Return the ID, age, size and method of an operation's backup, if it has one."""
    backup = operation.backup
    return backup.id and (
        f"{backup.id[:SHORT_ID_LENGTH]}, created {format_time_ago(backup.create_time, now)}, "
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
    state = f"in phase {operation.phase}" if operation.running else operation.phase.replace("await-", "awaits ")
    size = format_size(operation.transferred_bytes)
    headline = f"{operation.claim}: {operation.action} {state}{size and f', {size} transferred'}."
    loss = f"Damaged files skipped: {operation.lost_file_count}." if operation.lost_file_count else ""
    return " ".join(filter(None, (headline, loss, operation.error, operation.waits_for)))


def _list_notable_operations(volume: Volume) -> list[VolumeOperation]:
    """Return the unfinished operations, and the failures that no later attempt has replaced."""
    latest = {item.action: item.id for item in volume.operations}
    return [
        item
        for item in volume.operations
        if item.phase != "succeeded" and (item.phase != "failed" or item.id == latest[item.action])
    ]


def _format_bytes(count: int) -> str:
    return format_size(count) or "0 B"
