"""`fairlead snapshot`: creates, lists and exports etcd snapshots."""

from __future__ import annotations

import asyncio
import hashlib
import os
import time
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from pathlib import Path
from typing import Annotated, Any

import typer

from fairlead.api.v1 import snapshots_pb2
from fairlead_cli.client import Client
from fairlead_cli.commands.restore.commands import add_snapshot_commands
from fairlead_cli.framework.options import ClusterName, create_group_app, format_examples, run_with_client
from fairlead_cli.framework.output import (
    ListFormat,
    ListOutputOption,
    OutputFormat,
    OutputOption,
    format_document,
    print_list,
)
from fairlead_cli.render.console import print_err, print_out
from fairlead_cli.render.fleet import format_snapshots_table
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.display.formatting import format_size, get_short_name
from fairlead_wire.errors import Exists, FairleadError, Invalid, Unreachable

# An etcd database is at most 8 GiB, which a slow disk writes in minutes.
CREATE_TIMEOUT_SECONDS = 630.0
IDLE_TIMEOUT_SECONDS = 60.0
OutFileOption = Annotated[
    Path | None, typer.Option("--out", metavar="FILE", help="Also download the snapshot to FILE (mode 0600).")
]

app = create_group_app("snapshot", "Back up etcd with snapshots.")


@app.command(epilog=format_examples("fairlead snapshot create lab", "fairlead snapshot create lab --out lab.db"))
def create(
    context: typer.Context, name: ClusterName, out: OutFileOption = None, output: OutputOption = OutputFormat.TABLE
) -> None:
    """Create and verify an etcd snapshot (backup).

    The snapshot is stored on a control plane node, which keeps the 10 most recent snapshots. A snapshot contains the
    cluster's Secrets, so store copies securely.

    To restore a snapshot, see docs/guides/disaster-recovery.md.
    """
    if out is not None:
        _check_output_path(out)

    async def work(client: Client) -> snapshots_pb2.Snapshot:
        request = snapshots_pb2.CreateSnapshotRequest(cluster=f"clusters/{name}")
        response = await client.call(client.snapshots.CreateSnapshot, request, CREATE_TIMEOUT_SECONDS)
        snapshot: snapshots_pb2.Snapshot = response.snapshot
        if out is not None:
            print_err(
                f"Created and verified snapshot {get_short_name(snapshot.name)} on node "
                f"{get_short_name(snapshot.node)}. Downloading it to {out}."
            )
            await _download_snapshot(client, snapshot.name, out)
        return snapshot

    snapshot = run_with_client(context, work)
    if output is not OutputFormat.TABLE:
        print_out(format_document(output, to_plain(snapshot)))
        return
    print_out(
        f"Snapshot {get_short_name(snapshot.name)} (etcd revision {snapshot.revision}, verified) is stored on node "
        f"{get_short_name(snapshot.node)} at {snapshot.path}."
    )
    if out is None:
        print_out(
            f"To keep a copy off the node, run: fairlead snapshot export {get_short_name(snapshot.name)} --out FILE"
        )
    else:
        print_out(f"Wrote {out} ({format_size(snapshot.size_bytes)}, SHA-256 {snapshot.sha256}).")


@app.command("ls", epilog=format_examples("fairlead snapshot ls lab", "fairlead snapshot ls lab -o json"))
def ls(context: typer.Context, name: ClusterName, output: ListOutputOption = ListFormat.TABLE) -> None:
    """List a cluster's etcd snapshots, newest first."""
    request = snapshots_pb2.ListSnapshotsRequest(cluster=f"clusters/{name}")
    response = run_with_client(context, lambda client: client.call(client.snapshots.ListSnapshots, request, 30.0))
    names = (get_short_name(snapshot.name) for snapshot in response.snapshots)
    print_list(output, to_plain(response), names, lambda _: format_snapshots_table(response.snapshots, time.time()))
    for node in response.unreachable_nodes:
        print_err(f"Node {get_short_name(node)} is unreachable, so its snapshots are not listed.")


@app.command(epilog=format_examples("fairlead snapshot export lab-20260724-101500 --out lab.db"))
def export(
    context: typer.Context,
    name: Annotated[str, typer.Argument(metavar="NAME", help="Snapshot name, from `fairlead snapshot ls`.")],
    out: Annotated[Path, typer.Option("--out", metavar="FILE", help="Write the snapshot to FILE (mode 0600).")],
) -> None:
    """Download an etcd snapshot and verify its checksum."""
    _check_output_path(out)
    snapshot = run_with_client(context, lambda client: _download_snapshot(client, f"snapshots/{name}", out))
    print_out(f"Wrote {out} ({format_size(snapshot.size_bytes)}, SHA-256 {snapshot.sha256}).")


add_snapshot_commands(app)


def _check_output_path(out: Path) -> None:
    """Raise an error if the output file exists or its directory is not writable."""
    if out.exists():
        raise Exists(f"{out} already exists.", "Remove it, or choose another file with --out.")
    if not os.access(out.parent, os.W_OK | os.X_OK):
        problem = "is not writable" if out.parent.is_dir() else "is not a directory"
        raise Invalid(f"Cannot write the snapshot: {out.parent} {problem}.", "Choose another path with --out.")


async def _download_snapshot(client: Client, name: str, out: Path) -> snapshots_pb2.Snapshot:
    """Download a snapshot to `out`. The file appears only if it is complete and its SHA-256 matches."""
    request = snapshots_pb2.ExportSnapshotRequest(name=name)
    temporary = out.with_name(f".{out.name}.{os.getpid()}")
    try:
        async with aclosing(_stream_chunks(client, request)) as chunks:
            snapshot: snapshots_pb2.Snapshot = (await anext(chunks)).snapshot
            digest = await _write_chunks(chunks, temporary)
        if digest != snapshot.sha256:
            raise FairleadError(
                f"Checksum mismatch for snapshot {get_short_name(name)}: expected SHA-256 {snapshot.sha256}, got "
                f"{digest}. The download was discarded.",
                "Try again. If the error persists, create a new snapshot.",
            )
        temporary.replace(out)
    finally:
        temporary.unlink(missing_ok=True)
    return snapshot


async def _write_chunks(chunks: AsyncIterator[Any], path: Path) -> str:
    """Write the chunks to a new file with mode 0600 and return its SHA-256."""
    digest = hashlib.sha256()
    descriptor = os.open(path, os.O_WRONLY | os.O_CREAT | os.O_EXCL, 0o600)  # O_EXCL also refuses a symlink
    with os.fdopen(descriptor, "wb") as file:
        async for chunk in chunks:
            digest.update(chunk.data)
            file.write(chunk.data)
        file.flush()
        os.fsync(file.fileno())
    return digest.hexdigest()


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
