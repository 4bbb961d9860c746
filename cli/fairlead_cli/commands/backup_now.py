"""`fairlead backup now`: backs up each cluster's etcd and volumes, and then the controller.

A part that fails does not stop the others. The controller is last, so that its backup has the keys of all other parts.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterator, Sequence
from dataclasses import asdict, dataclass, replace
from enum import StrEnum
from functools import partial
from typing import NamedTuple

import typer

from fairlead.api.v1 import backups_pb2, clusters_pb2, snapshots_pb2, volumes_pb2
from fairlead.client.connection import SNAPSHOT_CALL_SECONDS
from fairlead_cli.commands.snapshots import VERIFY_TIMEOUT_SECONDS
from fairlead_cli.commands.volume_changes import check_change
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.lookup import get_cluster, list_clusters
from fairlead_cli.framework.operation import EXIT_INTERRUPTED, OperationRun
from fairlead_cli.framework.options import DryRunFlag, YesFlag, format_examples, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, exit_with_preview, print_document
from fairlead_cli.framework.prompts import confirm_on_terminal
from fairlead_cli.framework.volume_operations import follow_operations, send_request
from fairlead_cli.recovery.backup_coverage import S3_OPTIONS, may_have_volumes
from fairlead_cli.recovery.volume_listing import list_volumes
from fairlead_cli.render.console import print_err
from fairlead_cli.render.snapshots import format_places
from fairlead_wire.display.formatting import format_duration, get_short_name
from fairlead_wire.errors import Denied, FairleadError, Problem

CREATE_TIMEOUT_SECONDS = 6 * 3600.0
"""The first backup with images can have many gigabytes."""
UPLOAD_TIMEOUT_SECONDS = 1800.0
UPLOAD_GRACE_SECONDS = 60.0
MIN_UPLOAD_BYTES_PER_SECOND = 1_000_000
POLL_SECONDS = 2.0
EXAMPLES = format_examples("fairlead backup now", "fairlead backup now -y -o json")
_TITLES = {"etcd": "Kubernetes objects", "volumes": "Volumes", "controller": "Controller", "images": "Pushed images"}


class State(StrEnum):
    """The outcome of one part."""

    SUCCEEDED = "succeeded"
    FAILED = "failed"
    NOT_COVERED = "not-covered"
    PLANNED = "planned"


class Verification(StrEnum):
    """The outcome of a snapshot's verification. `NOT_RUN` is not evidence of damage."""

    PASSED = "passed"
    DAMAGED = "damaged"
    NOT_RUN = "not-run"


_MARKS = {State.SUCCEEDED: "✓", State.FAILED: "✗", State.NOT_COVERED: "-", State.PLANNED: "+"}


class Outcome(NamedTuple):
    """The fields of a `Part` that its action determines."""

    message: str
    backups: Sequence[str]
    state: State = State.SUCCEEDED
    verification: Verification | None = None


Action = Callable[[], Outcome]


@dataclass(frozen=True)
class Part:
    """The result for one kind of data. The field names are keys in the JSON output."""

    kind: str
    cluster: str
    state: State
    message: str
    backups: Sequence[str] = ()
    """The name of the snapshot, the claims, or the URL of the controller's backup."""
    verification: Verification | None = None
    """Set only for a snapshot."""


def back_up_now(
    context: typer.Context, yes: YesFlag = False, dry_run: DryRunFlag = False, output: OutputOption = OutputFormat.TABLE
) -> None:
    """Back up every cluster, its volumes and the controller now.

    Creates and verifies an etcd snapshot of each cluster, backs up all volumes that are not excluded, and uploads a
    backup of the controller. The command returns when everything is in S3. Without S3 storage, it creates the
    snapshots and copies the volumes. Both then stay on the fleet's own servers.

    Pods that write to a volume are frozen briefly, unless they have a pre-backup command. On a terminal, the command
    therefore prompts first.

    Exit codes: 0 if every possible backup succeeded, 1 if one failed. A failure does not stop the other backups.
    A damaged snapshot is a failure. A verification that cannot run is only a warning.
    """
    run = OperationRun(context, output=output)
    settings = run_with_client(context, fetch_settings)
    clusters = run_with_client(context, list_clusters)
    plan = [*_plan_parts(run, settings, clusters)]
    if dry_run:
        planned = [part for part, _ in plan]
        exit_with_preview(output, _convert_parts(settings, planned), *map(_format_part, planned))
    if any(map(may_have_volumes, clusters)):
        confirm_on_terminal("Pods that write to a volume are frozen briefly. Back up everything now?", yes)
    parts = []
    try:
        for part, action in plan:
            parts.append(_attempt(part, action) if action else part)
            run.write(_format_part(parts[-1]))
    except KeyboardInterrupt:
        print_err(
            "\nInterrupted. A backup that has started continues in the background, and the others were not started. "
            f"To back up everything, run `{run.program} backup now` again."
        )
        raise typer.Exit(EXIT_INTERRUPTED) from None
    print_document(output, _convert_parts(settings, parts))
    if not settings.HasField("s3"):
        print_err(
            "Warning: The fleet has no S3 storage, so no backup survives the loss of all servers.\n"
            f"  → Run `{run.program} backup set-s3 {S3_OPTIONS}`."
        )
    if failed := [part for part in parts if part.state is State.FAILED]:
        problems = [Problem(_format_title(part), part.message) for part in failed]
        raise FairleadError("These backups failed:", f"Fix the cause, and run `{run.program} backup now`.", problems)


async def fetch_settings(client: Client) -> backups_pb2.BackupSettings:
    """Fetch the S3 storage and the state of the controller's backups, which requires access to the whole fleet."""
    try:
        response: backups_pb2.GetBackupSettingsResponse = await client.call(
            client.backups.GetBackupSettings, backups_pb2.GetBackupSettingsRequest()
        )
    except Denied as error:
        error.next_step = f"{error.next_step} For your own volumes, see `fairlead volume --help`.".lstrip()
        raise
    return response.settings


def _plan_parts(
    run: OperationRun, settings: backups_pb2.BackupSettings, clusters: Sequence[clusters_pb2.Cluster]
) -> Iterator[tuple[Part, Action | None]]:
    """Yield the parts in order, each with its action unless it is not covered."""
    has_s3 = settings.HasField("s3")
    for cluster in clusters:
        name = get_short_name(cluster.name)
        message = "Create and verify a snapshot."
        yield Part("etcd", name, State.PLANNED, message), partial(_create_snapshot, run, name, has_s3)
        if has_s3:
            message = "Back up all volumes that are not excluded. Pods that write to them are frozen briefly."
            yield Part("volumes", name, State.PLANNED, message), partial(_back_up_volumes, run, name)
        else:
            message = "Copy the local volumes to the fleet's own servers. Pods that write to them are frozen briefly."
            yield Part("volumes", name, State.PLANNED, message), partial(_copy_volumes, run, name)
    if has_s3:
        yield Part("controller", "", State.PLANNED, "Upload a backup."), partial(_back_up_controller, run)
    else:
        holders = ", ".join(get_short_name(item.node) for item in settings.node_backups if item.file)
        automatic = f"Its automatic backups are on {holders}." if holders else "No other node has a backup of it."
        message = f"Not backed up now. A manual backup requires S3 storage. {automatic}"
        yield Part("controller", "", State.NOT_COVERED, message), None
    if not settings.s3.include_images:
        message = "Not backed up to S3, which requires `backup set-s3` with --include-images."
        yield Part("images", "", State.NOT_COVERED, message), None


def _attempt(part: Part, action: Action) -> Part:
    """Run a planned part, and return its result."""
    try:
        outcome = action()
    except FairleadError as error:
        return replace(part, state=State.FAILED, message=_format_error(error))
    return replace(part, **outcome._asdict())


def _create_snapshot(run: OperationRun, cluster: str, has_s3: bool) -> Outcome:
    steps = "Creating, uploading and verifying" if has_s3 else "Creating and verifying"
    print_err(f"{steps} an etcd snapshot of cluster {cluster}.")
    request = snapshots_pb2.CreateSnapshotRequest(cluster=f"clusters/{cluster}")
    response = run.call(lambda client: client.snapshots.CreateSnapshot, request, SNAPSHOT_CALL_SECONDS)
    for warning in response.warnings:
        print_err(f"Warning: {warning}")
    snapshot = _wait_for_upload(run, response.snapshot) if has_s3 else response.snapshot
    return _verify_snapshot(run, snapshot, has_s3)


def _verify_snapshot(run: OperationRun, snapshot: snapshots_pb2.Snapshot, has_s3: bool) -> Outcome:
    """Verify a new snapshot. The response reports damage, and the call fails only if the verification cannot run."""
    name = get_short_name(snapshot.name)
    request = snapshots_pb2.VerifySnapshotRequest(name=snapshot.name)
    try:
        response = run.call(lambda client: client.snapshots.VerifySnapshot, request, VERIFY_TIMEOUT_SECONDS)
    except FairleadError as error:
        print_err(
            f"Warning: The verification could not run. This does not mean that the snapshot is damaged.\n"
            f"  {_format_error(error)}\n"
            f"  → To verify the snapshot later, run `{run.program} backup snapshot verify {name}`."
        )
        message = f"Snapshot {name} is not verified. It is stored {_format_copies(snapshot)}."
        return Outcome(message, [name], verification=Verification.NOT_RUN)
    for warning in response.warnings:
        print_err(f"Warning: {warning}")
    if failure := response.snapshot.verification.failure:
        message = f"Snapshot {name} is damaged and cannot be restored: {failure.rstrip('.')}."
        return Outcome(message, [name], State.FAILED, Verification.DAMAGED)
    # The verification discards a damaged copy, which is then uploaded again.
    stored = _wait_for_upload(run, response.snapshot) if has_s3 else response.snapshot
    message = f"Snapshot {name} is verified. It is stored {_format_copies(stored)}."
    return Outcome(message, [name], verification=Verification.PASSED)


def _wait_for_upload(run: OperationRun, snapshot: snapshots_pb2.Snapshot) -> snapshots_pb2.Snapshot:
    """Return the snapshot once it is in S3. Raises `FairleadError` if the upload fails or takes too long.

    The controller reports that uploads are failing, but not for which snapshot. A failure therefore counts only after
    this snapshot has had time for its own upload.
    """
    name = get_short_name(snapshot.name)
    request = snapshots_pb2.ListSnapshotsRequest(cluster=snapshot.cluster)
    started = time.monotonic()
    grace_seconds = UPLOAD_GRACE_SECONDS + snapshot.size_bytes / MIN_UPLOAD_BYTES_PER_SECOND
    has_reported_failure = False
    while not _is_in_s3(snapshot):
        time.sleep(POLL_SECONDS)
        cluster = run_with_client(run.context, lambda client: get_cluster(client, get_short_name(request.cluster)))
        listing = run.call(lambda client: client.snapshots.ListSnapshots, request)
        snapshot = next((item for item in listing.snapshots if item.name == snapshot.name), snapshot)
        if _is_in_s3(snapshot):
            break
        is_failing = "copy-to-s3" in cluster.backups.failing_steps
        limit_seconds = min(grace_seconds, UPLOAD_TIMEOUT_SECONDS) if is_failing else UPLOAD_TIMEOUT_SECONDS
        remaining_seconds = started + limit_seconds - time.monotonic()
        if remaining_seconds <= 0:
            raise FairleadError(
                f"Snapshot {name} was created, but is not in S3. The controller keeps trying.",
                f"Run `{run.program} backup` to see the cause.",
            )
        if is_failing and not has_reported_failure:
            print_err(f"An upload to S3 has failed. Waiting up to {format_duration(remaining_seconds)} for {name}.")
            has_reported_failure = True
    return snapshot


def _is_in_s3(snapshot: snapshots_pb2.Snapshot) -> bool:
    return any(copy.location == "s3" for copy in snapshot.copies)


def _back_up_volumes(run: OperationRun, cluster: str) -> Outcome:
    print_err(f"Backing up the volumes of cluster {cluster}.")
    change = _run_volume_backups(run, cluster, is_copy=False)
    claims = [item.claim for item in change.operations]
    if not (claims or change.skipped or change.notes):
        return Outcome("The cluster has no volumes.", [])
    lines = [f"{len(claims)} backed up to S3 and verified." if claims else "No volume was backed up."]
    if change.skipped:
        lines.append(f"Excluded: {', '.join(item.claim for item in change.skipped)}.")
    return Outcome(" ".join((*lines, *change.notes)), claims, State.SUCCEEDED if claims else State.NOT_COVERED)


def _copy_volumes(run: OperationRun, cluster: str) -> Outcome:
    print_err(f"Copying the volumes of cluster {cluster}.")
    change = _run_volume_backups(run, cluster, is_copy=True)
    claims = [item.claim for item in change.operations]
    volumes = run_with_client(run.context, lambda client: list_volumes(client, cluster)).volumes
    omitted = [item.claim for item in volumes if not item.missing_claim and item.claim not in claims]
    if not (claims or omitted or change.notes):
        return Outcome("The cluster has no volumes.", [])
    lines = [f"{len(claims)} copied to the fleet's own servers and verified." if claims else "No volume was copied."]
    if omitted:
        lines.append(f"Shared, or excluded from copies: {', '.join(omitted)}.")
    return Outcome(" ".join((*lines, *change.notes)), claims, State.SUCCEEDED if claims else State.NOT_COVERED)


def _run_volume_backups(run: OperationRun, cluster: str, is_copy: bool) -> volumes_pb2.VolumeChange:
    """Back up or copy all volumes. Raises `FairleadError` if one fails, or is skipped without being excluded."""
    request = volumes_pb2.BackUpVolumesRequest(cluster=f"clusters/{cluster}", all_volumes=True, copy=is_copy)
    change: volumes_pb2.VolumeChange = send_request(run, request).change
    for warning in change.warnings:
        print_err(f"Warning: {warning}")
    operations = follow_operations(run, cluster, change.operations)
    check_change(volumes_pb2.VolumeChange(operations=operations, skipped=change.skipped), "")
    return change


def _back_up_controller(run: OperationRun) -> Outcome:
    print_err("Uploading a backup of the controller.")
    request = backups_pb2.CreateControllerBackupRequest()
    backup = run.call(lambda client: client.backups.CreateControllerBackup, request, CREATE_TIMEOUT_SECONDS).backup
    content = "The database and the pushed images are" if backup.has_images else "The database is"
    return Outcome(f"{content} stored in {backup.url}.", [backup.url])


def _format_copies(snapshot: snapshots_pb2.Snapshot) -> str:
    return format_places(snapshot.copies) or "on a node"


def _format_error(error: FairleadError) -> str:
    return " ".join(filter(None, (error.message, *map(str, error.problems), error.next_step)))


def _format_title(part: Part) -> str:
    return f"{_TITLES[part.kind]} of cluster {part.cluster}" if part.cluster else _TITLES[part.kind]


def _format_part(part: Part) -> str:
    return f"{_MARKS[part.state]} {_format_title(part)}: {part.message}"


def _convert_parts(settings: backups_pb2.BackupSettings, parts: Sequence[Part]) -> dict[str, object]:
    return {"has_s3_storage": settings.HasField("s3"), "parts": [*map(_convert_part, parts)]}


def _convert_part(part: Part) -> dict[str, object]:
    verification = part.verification.value if part.verification else None
    return asdict(part) | {"state": part.state.value, "backups": [*part.backups], "verification": verification}
