"""Previews, starts and follows volume operations, for `fairlead volume` and the commands that restore a cluster."""

from __future__ import annotations

import time
from copy import deepcopy
from typing import Any

from fairlead.api.v1 import volumes_pb2
from fairlead.api.v1.volumes_pb2 import VolumeChange
from fairlead_cli.commands.volume_pods import wait_for_pods
from fairlead_cli.framework.operation import OperationRun, handle_interrupt
from fairlead_cli.framework.output import exit_with_preview, print_document
from fairlead_cli.framework.prompts import require_consent
from fairlead_cli.framework.volume_operations import follow_operations, send_request
from fairlead_cli.render.console import print_err
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.volumes import (
    describe_backup,
    describe_change,
    describe_lost_files,
    name_action,
)
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import FairleadError, Problem, Unreachable

PATIENCE_SECONDS = 120.0
RETRY_SECONDS = 2.0


def run_change(run: OperationRun, request: Any, yes: bool, dry_run: bool) -> None:
    """Show the effects of a request, prompt for consent, and start and follow its operations."""
    cluster = get_short_name(request.cluster)
    if dry_run or not yes:
        request.validate_only = True
        preview = send_request(run, request).change
        if dry_run:
            exit_with_preview(run.output, to_plain(preview), *describe_change(preview, time.time()))
        _print_change(preview)
        if preview.operations:
            require_consent(f"Continue in cluster {cluster}?")
        request.validate_only, request.preview_token = False, preview.token
        if isinstance(request, volumes_pb2.RestoreVolumeRequest):  # a scheduled backup can finish during the prompt
            request.backup_id, request.target_node = preview.operations[0].backup.id, preview.operations[0].node
    undo = ""
    if isinstance(request, volumes_pb2.RestoreVolumeRequest | volumes_pb2.MoveVolumeRequest):
        undo = _format_command(run, cluster, f"undo {getattr(request, 'target_claim', '') or request.claim}")
    with handle_interrupt(_format_command(run, cluster, "ls --wait"), undo):
        change = send_request(run, request).change
        if yes:
            _print_change(change)
        _follow_change(run, cluster, change)
    print_document(run.output, to_plain(change))
    check_change(change, "Fix the cause, and run the command again.")


def restore_missing_volumes(
    run: OperationRun,
    cluster: str,
    document: dict[str, Any] | None = None,
    request: volumes_pb2.RestoreMissingVolumesRequest | None = None,
    calling_command: str = "",
) -> VolumeChange:
    """Restore the volumes without a directory in a cluster that has just been restored, without a prompt.

    Raises `FairleadError` unless only excluded volumes remain missing. A `document` for JSON or YAML output receives
    the result as `volumes`, even if some volumes fail. `request` replaces the default request. A
    `calling_command` resumes the restore instead of `volume restore --missing`, and waits for the pods itself.
    """
    command = calling_command or format_missing_command(run, cluster)
    next_step = f"To restore the remaining volumes, run `{command}`."
    with handle_interrupt(command):
        try:
            change = _start_missing(
                run, request or volumes_pb2.RestoreMissingVolumesRequest(cluster=f"clusters/{cluster}")
            )
            _print_change(change)
            _follow_change(run, cluster, change, waits_for_pods=not calling_command)
        except FairleadError as error:
            error.next_step = f"{error.next_step} {next_step}".lstrip()
            raise
    if document is not None:
        document["volumes"] = to_plain(change)
    check_change(change, next_step)
    return change


def format_missing_command(run: OperationRun, cluster: str) -> str:
    """Return the command that restores a cluster's missing volumes."""
    return _format_command(run, cluster, "restore --missing")


def check_change(change: VolumeChange, next_step: str) -> None:
    """Raise `FairleadError` if an operation failed, or if a volume that is not excluded was skipped."""
    problems = [Problem(item.claim, item.error) for item in change.operations if item.error and not change.cancels]
    problems += [Problem(item.claim, item.message) for item in change.skipped if not item.excluded]
    if problems:
        raise FairleadError("These volumes failed or were skipped:", next_step, problems)


def _start_missing(run: OperationRun, request: volumes_pb2.RestoreMissingVolumesRequest) -> VolumeChange:
    """Send the request, which is safe to repeat, until the API server responds."""
    deadline, reported = time.monotonic() + PATIENCE_SECONDS, ""
    while True:
        try:
            change: VolumeChange = send_request(run, request).change
            return change
        except Unreachable as error:
            if time.monotonic() >= deadline:
                raise
            if error.message != reported:
                print_err(f"Waiting to restore the volumes: {error.message}")
            reported = error.message
        time.sleep(RETRY_SECONDS)


def _follow_change(run: OperationRun, cluster: str, change: VolumeChange, waits_for_pods: bool = True) -> None:
    """Follow the operations of a change, update them in place, print their results, and wait for their pods."""
    if not run.wait:
        run.write(f"To watch the progress, run `{_format_command(run, cluster, 'ls --wait')}`.")
        return
    started = deepcopy([*change.operations])
    for item, result in zip(change.operations, follow_operations(run, cluster, change.operations), strict=True):
        subject = f"the {name_action(item)} of volume {item.claim}"
        verb = "Canceled" if change.cancels else "Confirmed" if item.phase == "discard" else "Completed"
        result.restarted_pods.extend(item.restarted_pods)
        item.CopyFrom(result)
        if change.cancels or not item.error:
            backup = describe_backup(item, time.time()) if item.action == "backup" else ""
            run.write(f"==> {verb} {subject}{backup and f': {backup}'}.")
        if item.lost_file_count and not item.error:
            print_err("\n".join(describe_lost_files(item)))
        if item.phase == "await-confirmation":
            location = f"in {item.previous_path} on {item.previous_node}" if item.previous_path else "kept"
            run.write(f"The replaced contents are {location}.")
            run.write(f"  To delete them:    {_format_command(run, cluster, f'confirm {item.claim}')}")
            run.write(f"  To return to them: {_format_command(run, cluster, f'undo {item.claim}')}")
    if waits_for_pods:
        change.warnings.extend(wait_for_pods(run, cluster, started))


def _print_change(change: VolumeChange) -> None:
    print_err("\n".join(describe_change(change, time.time())))


def _format_command(run: OperationRun, cluster: str, arguments: str) -> str:
    return f"{run.program} volume {arguments} --cluster {cluster}"
