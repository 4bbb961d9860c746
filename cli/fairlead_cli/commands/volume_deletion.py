"""Previews and confirms `fairlead volume delete-backups`."""

from __future__ import annotations

import time
from collections.abc import Iterator

from fairlead.api.v1.volumes_pb2 import DeleteVolumeBackupsRequest, DeleteVolumeBackupsResponse
from fairlead_cli.framework.operation import OperationRun
from fairlead_cli.framework.output import exit_with_preview, print_document
from fairlead_cli.framework.prompts import require_consent
from fairlead_cli.framework.volume_operations import send_request
from fairlead_cli.render.console import print_err
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.tables import format_table
from fairlead_wire.display.formatting import format_size, format_time_ago, get_short_name
from fairlead_wire.errors import Problem, Refused

DELETE_TIMEOUT_SECONDS = 3600.0


def run_deletion(run: OperationRun, request: DeleteVolumeBackupsRequest, yes: bool, dry_run: bool) -> None:
    """Show the selected backups, and delete exactly those after consent. Raises `Refused` if others must stay."""
    request.validate_only = True
    result = send_request(run, request)
    lines = list(_describe_deletion(result, time.time()))
    problems = [Problem(f"{item.backups.claim} ({item.backups.volume})", item.message) for item in result.kept]
    if dry_run:
        notes = (
            f"Keep the backups of {item.backups.claim} ({item.backups.volume}). {item.message}" for item in result.kept
        )
        exit_with_preview(run.output, to_plain(result), *lines, *notes)
    print_err("\n".join(lines))
    if result.deleted:
        if not yes:
            require_consent(f"Permanently delete these backups of cluster {get_short_name(request.cluster)}?")
        print_err("Deleting the backups. If the command is interrupted, run it again to delete the remaining data.")
        request.validate_only = False
        request.preview_token = result.token
        run.call(lambda client: client.volumes.DeleteVolumeBackups, request, DELETE_TIMEOUT_SECONDS)
        run.write("==> Deleted the backups.")
    print_document(run.output, to_plain(result))
    if problems:
        raise Refused("These backups were kept:", "Fix the cause, and run the command again.", problems)


def _describe_deletion(preview: DeleteVolumeBackupsResponse, now: float) -> Iterator[str]:
    if not preview.deleted:
        yield "No backups to delete."
        return
    rows = [
        (
            item.claim,
            item.volume,
            item.cause,
            str(len(item.backup_ids)),
            format_time_ago(item.oldest_time, now),
            format_time_ago(item.newest_time, now),
            format_size(item.stored_bytes),
            "S3" if item.repository.startswith("s3:http") else item.repository.partition(":")[0],
        )
        for item in preview.deleted
    ]
    yield "Permanently delete these backups and copies:"
    yield format_table(("CLAIM", "VOLUME", "CAUSE", "BACKUPS", "OLDEST", "NEWEST", "STORED", "LOCATION"), rows)
    for item in preview.deleted:
        if item.cause == "earlier-volume":
            yield f"Warning: {item.claim} was recreated or emptied. It may not have the data of {item.volume}."
        if item.other_snapshots:
            yield f"Warning: {item.volume} also loses the snapshots that only restic lists ({item.other_snapshots})."
