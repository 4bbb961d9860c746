"""`fairlead backup snapshot`: creates, lists, exports, imports, verifies and deletes etcd snapshots."""

from __future__ import annotations

import asyncio
import hashlib
import os
import sys
import time
from collections.abc import AsyncGenerator, AsyncIterator, Iterable, Iterator
from contextlib import aclosing, contextmanager
from pathlib import Path
from typing import Annotated, Any, BinaryIO

import typer

from fairlead.api.v1 import snapshots_pb2
from fairlead.client.connection import SNAPSHOT_CALL_SECONDS
from fairlead_cli.commands.restore import add_snapshot_commands
from fairlead_cli.commands.snapshot_upload import upload_snapshot
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.options import (
    ClusterName,
    DryRunFlag,
    YesOption,
    create_group_app,
    format_examples,
    get_global_options,
    run_with_client,
)
from fairlead_cli.framework.output import (
    ListFormat,
    ListOutputOption,
    OutputFormat,
    OutputOption,
    choose_writer,
    exit_with_preview,
    format_document,
    print_list,
    print_result,
)
from fairlead_cli.framework.prompts import confirm_by_name
from fairlead_cli.render.console import is_terminal, print_err, print_out
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.snapshots import format_places, format_snapshots_table
from fairlead_wire.display.formatting import format_size, get_short_name
from fairlead_wire.errors import Exists, FairleadError, Invalid, Missing, Refused, Unreachable
from fairlead_wire.kubernetes.encryption import IDENTITY_KEY_ID
from fairlead_wire.protocol.snapshots import parse_cluster_name
from fairlead_wire.reasons import Reason

VERIFY_TIMEOUT_SECONDS = 3600.0
IDLE_TIMEOUT_SECONDS = 60.0
PLAIN_TEXT_WARNING = (
    "Warning: The file contains all Kubernetes objects in plain text, except Secrets that are encrypted at rest. "
    "Store it securely."
)
OutFileOption = Annotated[
    Path | None, typer.Option("--out", metavar="FILE", help="Also download the snapshot to FILE (mode 0600).")
]

SnapshotName = Annotated[str, typer.Argument(metavar="NAME", help="Snapshot name, from `fairlead backup snapshot ls`.")]

app = create_group_app("snapshot", "Back up and restore etcd with snapshots.")


@app.command(
    epilog=format_examples("fairlead backup snapshot create", "fairlead backup snapshot create main --out main.db")
)
def create(
    context: typer.Context, name: ClusterName, out: OutFileOption = None, output: OutputOption = OutputFormat.TABLE
) -> None:
    """Create an etcd snapshot (backup) now.

    The snapshot is created on a control plane node. It is then copied, encrypted, to the controller and to the fleet's
    S3 storage. Each cluster keeps its newest 100 manual snapshots. To schedule snapshots, see `spec.backups`.

    A snapshot contains all Kubernetes objects, so store downloaded files securely. Its Secrets are encrypted if the
    cluster encrypts them at rest. It does not contain the contents of volumes.
    """
    if out is not None:
        _check_output_path(out)

    async def work(client: Client) -> snapshots_pb2.Snapshot:
        request = snapshots_pb2.CreateSnapshotRequest(cluster=f"clusters/{name}")
        response = await client.call(client.snapshots.CreateSnapshot, request, SNAPSHOT_CALL_SECONDS)
        snapshot: snapshots_pb2.Snapshot = response.snapshot
        _print_warnings(response.warnings)
        if out is not None:
            print_err(
                f"Created snapshot {get_short_name(snapshot.name)} on node {get_short_name(snapshot.node)}. "
                f"Downloading it to {out}."
            )
            await download_snapshot(client, snapshot.name, out)
            print_err(PLAIN_TEXT_WARNING)
        return snapshot

    snapshot = run_with_client(context, work)
    if output is not OutputFormat.TABLE:
        print_out(format_document(output, to_plain(snapshot)))
        return
    short_name, program = get_short_name(snapshot.name), get_global_options(context).program
    print_out(
        f"Snapshot {short_name} (etcd revision {snapshot.revision}) is stored on node "
        f"{get_short_name(snapshot.node)} at {snapshot.path}."
    )
    if places := format_places(copy for copy in snapshot.copies if copy.location != "node"):
        print_out(f"It is also stored {places}.")
    elif snapshot.copies:
        print_out(f"It is copied off the node in the background. To check, run: {program} backup snapshot ls {name}")
    if out is None:
        print_out(f"To download it, run: {program} backup snapshot export {short_name} --out FILE")
    else:
        print_out(f"Wrote {out} ({format_size(snapshot.size_bytes)}, SHA-256 {snapshot.sha256}).")


@app.command("ls", epilog=format_examples("fairlead backup snapshot ls", "fairlead backup snapshot ls main -o json"))
def ls(context: typer.Context, name: ClusterName, output: ListOutputOption = ListFormat.TABLE) -> None:
    """List a cluster's etcd snapshots, newest first.

    Shows where each snapshot is stored, when it was verified, and how many Kubernetes objects it has. The snapshots of
    a deleted cluster are listed too.
    """
    request = snapshots_pb2.ListSnapshotsRequest(cluster=f"clusters/{name}")
    response = run_with_client(context, lambda client: client.call(client.snapshots.ListSnapshots, request, 30.0))
    names = (get_short_name(snapshot.name) for snapshot in response.snapshots)
    print_list(
        output,
        to_plain(response),
        names,
        lambda wide: format_snapshots_table(response.snapshots, time.time(), wide, response.unreachable_nodes),
    )
    for node in response.unreachable_nodes:
        print_err(f"Node {get_short_name(node)} is unreachable, so the copies on that node are not available.")


@app.command(
    epilog=format_examples(
        "fairlead backup snapshot export main-20260724-101500 --out main.db",
        "fairlead backup snapshot export main-20260724-101500 --out main.db --keys-out main.keys",
    )
)
def export(
    context: typer.Context,
    name: SnapshotName,
    out: Annotated[Path, typer.Option("--out", metavar="FILE", help="Write the snapshot to FILE (mode 0600).")],
    keys_out: Annotated[
        Path | None,
        typer.Option("--keys-out", metavar="FILE", help="Also write the keys that decrypt its Secrets (mode 0600)."),
    ] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Download an etcd snapshot and verify its checksum.

    Secrets that are encrypted at rest stay encrypted in the file. To restore the snapshot in another fleet or under
    another cluster name, you also need the file from --keys-out. Store the two files separately.
    """
    _check_output_path(out)
    if keys_out is not None:
        _check_output_path(keys_out, "--keys-out")
        if keys_out.resolve() == out.resolve():
            raise Invalid("--out and --keys-out name the same file.", "Choose another file with --keys-out.")
    snapshot = run_with_client(
        context,
        lambda client: download_snapshot(client, f"snapshots/{name.removeprefix('snapshots/')}", out, keys_out),
    )
    text = f"Wrote {out} ({format_size(snapshot.size_bytes)}, SHA-256 {snapshot.sha256})."
    print_result(output, to_plain(snapshot), lambda: text)
    print_err(PLAIN_TEXT_WARNING)
    if keys_out is not None and keys_out.exists():
        choose_writer(output)(f"Wrote {keys_out}. Anyone who has both files can read the snapshot's Secrets.")
    elif keys_out is not None:
        print_err(f"Did not write {keys_out}, because the controller has no keys for the snapshot's Secrets.")
    elif set(snapshot.secret_key_ids) - {IDENTITY_KEY_ID}:
        print_err("Its Secrets are encrypted. To restore it in another fleet, export it with --keys-out FILE.")


@app.command(
    "import",
    epilog=format_examples(
        "fairlead backup snapshot import main.db",
        "fairlead backup snapshot import main.db --cluster main --keys main.keys",
    ),
)
def import_file(
    context: typer.Context,
    file: Annotated[
        Path,
        typer.Argument(metavar="FILE", help="File from `fairlead backup snapshot export` or `etcdctl snapshot save`."),
    ],
    cluster: Annotated[str, typer.Option("--cluster", metavar="NAME", help="Cluster that the snapshot belongs to.")],
    keys: Annotated[
        Path | None,
        typer.Option(
            "--keys",
            metavar="FILE",
            help="File from `backup snapshot export --keys-out`, for another fleet's snapshot.",
        ),
    ] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Upload an etcd snapshot file to the controller.

    The cluster is not changed. A truncated or corrupted file is rejected. Importing the same file again returns the
    same snapshot.
    """
    snapshot = run_with_client(context, lambda client: upload_snapshot(client, cluster, file, keys))
    name, program = get_short_name(snapshot.name), get_global_options(context).program
    text = f"Imported {file} as snapshot {name}.\nTo test it, run: {program} backup snapshot verify {name}"
    print_result(output, to_plain(snapshot), lambda: text)


@app.command(epilog=format_examples("fairlead backup snapshot verify main-20260724-101500"))
def verify(context: typer.Context, name: SnapshotName, output: OutputOption = OutputFormat.TABLE) -> None:
    """Test that an etcd snapshot can be restored.

    Checks the checksum of every copy, and replaces damaged copies if one is intact. Then starts the snapshot in a
    temporary etcd and API server on a control plane node, and reads all of its objects. The cluster is not changed.

    Exit codes: 0 if the snapshot passed, 1 if it is damaged or could not be tested.
    """
    request = snapshots_pb2.VerifySnapshotRequest(name=f"snapshots/{name.removeprefix('snapshots/')}")
    if is_terminal(sys.stderr):
        print_err(f"Verifying snapshot {name} in a temporary etcd and API server.")
    response = run_with_client(
        context, lambda client: client.call(client.snapshots.VerifySnapshot, request, VERIFY_TIMEOUT_SECONDS)
    )
    snapshot, verification = response.snapshot, response.snapshot.verification
    _print_warnings(response.warnings)
    if output is not OutputFormat.TABLE:
        print_out(format_document(output, to_plain(snapshot)))
    if verification.failure:
        raise Refused(
            f"Snapshot {name} failed verification: {verification.failure.rstrip('.')}.",
            f"Run `{get_global_options(context).program} backup snapshot ls {get_short_name(snapshot.cluster)}` to "
            "choose another snapshot.",
            reason=Reason.SNAPSHOT_DAMAGED,
        )
    if output is OutputFormat.TABLE:
        print_out(
            f"Snapshot {name} passed verification: {verification.objects} objects. It is stored "
            f"{format_places(snapshot.copies)}."
        )


@app.command(
    "rm",
    epilog=format_examples(
        "fairlead backup snapshot rm main-20260724-101500",
        "fairlead backup snapshot rm main-20260724-101500 --yes main-20260724-101500",
    ),
)
def remove(
    context: typer.Context,
    name: SnapshotName,
    yes: YesOption = "",
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete an etcd snapshot and all of its copies.

    A copy on an unreachable node or storage is deleted when that location becomes reachable. A snapshot cannot be
    deleted while a running or unconfirmed restore needs it.
    """
    request = snapshots_pb2.DeleteSnapshotRequest(name=f"snapshots/{name.removeprefix('snapshots/')}")
    summary = f"This permanently deletes snapshot {name} from the nodes, the controller and S3."
    if dry_run:
        snapshot = run_with_client(context, lambda client: _find_snapshot(client, request.name))
        exit_with_preview(output, to_plain(snapshot), summary, format_snapshots_table([snapshot], time.time(), False))
    if not yes:
        print_err(summary)
    confirm_by_name("snapshot", name, yes, "deleted")
    response = run_with_client(context, lambda client: client.call(client.snapshots.DeleteSnapshot, request, 60.0))
    print_result(output, {"name": request.name, **to_plain(response)}, lambda: f"Deleted snapshot {name}.")
    if places := format_places(response.remaining_copies):
        print_err(
            f"Warning: The snapshot is still stored {places}. The controller deletes each remaining copy when its "
            "location is reachable and, for a node, its agent is up to date."
        )


add_snapshot_commands(app)


async def _find_snapshot(client: Client, name: str) -> snapshots_pb2.Snapshot:
    """Return the snapshot with a resource name. Raises `Missing`."""
    if cluster := parse_cluster_name(get_short_name(name)):
        request = snapshots_pb2.ListSnapshotsRequest(cluster=f"clusters/{cluster}")
        listing: snapshots_pb2.ListSnapshotsResponse = await client.call(client.snapshots.ListSnapshots, request, 30.0)
        for snapshot in listing.snapshots:
            if snapshot.name == name:
                return snapshot
    raise Missing(f"Snapshot {get_short_name(name)} not found.", "Run `fairlead backup snapshot ls` to list snapshots.")


def _print_warnings(warnings: Iterable[str]) -> None:
    for warning in warnings:
        print_err(f"Warning: {warning}")


def _check_output_path(out: Path, option: str = "--out") -> None:
    """Raise an error if the output file exists or its directory is not writable."""
    if out.exists():
        raise Exists(f"{out} already exists.", f"Remove it, or choose another file with {option}.")
    if not os.access(out.parent, os.W_OK | os.X_OK):
        problem = "is not writable" if out.parent.is_dir() else "is not a directory"
        raise Invalid(f"Cannot write the snapshot: {out.parent} {problem}.", f"Choose another path with {option}.")


async def download_snapshot(
    client: Client, name: str, out: Path, keys_out: Path | None = None
) -> snapshots_pb2.Snapshot:
    """Download a snapshot to `out`, and any keys to `keys_out`. The files appear only if the SHA-256 matches."""
    request = snapshots_pb2.ExportSnapshotRequest(name=name, include_keys=keys_out is not None)
    temporary = out.with_name(f".{out.name}.{os.getpid()}")
    try:
        async with aclosing(_stream_chunks(client, request)) as chunks:
            snapshot: snapshots_pb2.Snapshot = (await anext(chunks)).snapshot
            digest, keys = await _write_chunks(chunks, temporary)
        if digest != snapshot.sha256:
            raise FairleadError(
                f"Checksum mismatch for snapshot {get_short_name(name)}: expected SHA-256 {snapshot.sha256}, got "
                f"{digest}. The download was discarded.",
                "Try again. If the error persists, create a new snapshot.",
            )
        if keys_out is not None and keys:
            with create_private_file(keys_out) as file:
                file.write(keys)
        temporary.replace(out)
    finally:
        temporary.unlink(missing_ok=True)
    return snapshot


async def _write_chunks(chunks: AsyncIterator[Any], path: Path) -> tuple[str, bytes]:
    """Write the chunks to a new file, and return its SHA-256 and the keys that follow the data."""
    digest, keys = hashlib.sha256(), b""
    with create_private_file(path) as file:
        async for chunk in chunks:
            digest.update(chunk.data)
            file.write(chunk.data)
            keys = chunk.encryption_config
    return digest.hexdigest(), keys


@contextmanager
def create_private_file(path: Path) -> Iterator[BinaryIO]:
    """Open a new file with mode 0600, and flush it to disk after the block."""
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)  # O_EXCL also refuses a symlink
    with os.fdopen(descriptor, "wb") as file:
        yield file
        file.flush()
        os.fsync(file.fileno())


async def _stream_chunks(client: Client, request: Any) -> AsyncGenerator[Any, None]:
    """Yield the responses of a snapshot export. Raises `Unreachable` if the stream stalls."""
    stream = client.stream(client.snapshots.ExportSnapshot, request)
    while True:
        try:
            async with asyncio.timeout(IDLE_TIMEOUT_SECONDS):
                yield await anext(stream)
        except StopAsyncIteration:
            return
        except TimeoutError:
            raise Unreachable(
                f"The snapshot download stalled: no data received for {IDLE_TIMEOUT_SECONDS:.0f} seconds.",
                "Check the connection to the node and try again.",
            ) from None
