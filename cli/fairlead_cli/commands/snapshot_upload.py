"""Uploads an etcd snapshot file to the controller."""

from __future__ import annotations

import asyncio
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from fairlead.api.v1 import snapshots_pb2
from fairlead.client.duplex import Duplex
from fairlead.client.snapshot_files import read_import_requests
from fairlead_cli.connection.client import Client
from fairlead_cli.render.console import print_err
from fairlead_wire.display.formatting import format_size
from fairlead_wire.errors import Invalid, Unreachable

# The controller may first check an existing copy, and it flushes the whole file to disk before it responds.
IDLE_TIMEOUT_SECONDS = 300.0
PROGRESS_INTERVAL_SECONDS = 5.0
MAX_KEY_FILE_BYTES = 256 * 1024


async def upload_snapshot(
    client: Client, cluster: str, path: Path, key_file: Path | None = None
) -> snapshots_pb2.Snapshot:
    """Import a snapshot file into a cluster's snapshots, with progress on stderr. Raises `FairleadError`."""
    with closing(read_import_requests(cluster, path, _read_key_file(key_file) if key_file else b"")) as requests:
        header = await asyncio.to_thread(lambda: next(requests))
        print_err(f"Uploading {path} ({format_size(header.size_bytes) or 'empty'}).")
        stream = Duplex(client, client.import_snapshot())
        try:
            await _send_file(stream, header, requests)
            async with asyncio.timeout(IDLE_TIMEOUT_SECONDS):
                responses: list[snapshots_pb2.ImportSnapshotResponse] = [item async for item in stream.answers()]
        except TimeoutError:
            raise Unreachable(
                "The snapshot upload timed out: the controller stopped responding.", "Run the command again."
            ) from None
        finally:
            stream.cancel()
    return responses[0].snapshot


def _read_key_file(path: Path) -> bytes:
    """Return the content of a file with the keys for a snapshot's Secrets. Raises `Invalid`."""
    hint = "Specify the file from `fairlead backup snapshot export --keys-out FILE`."
    try:
        with path.open("rb") as file:
            content = file.read(MAX_KEY_FILE_BYTES + 1)
    except OSError as error:
        raise Invalid(f"Cannot read {path}: {error.strerror}.", hint) from None
    if not 0 < len(content) <= MAX_KEY_FILE_BYTES:
        raise Invalid(f"{path} is not a key file, because it is {'too large' if content else 'empty'}.", hint)
    return content


async def _send_file(
    stream: Duplex, header: snapshots_pb2.ImportSnapshotRequest, chunks: Iterator[snapshots_pb2.ImportSnapshotRequest]
) -> None:
    """Send the requests, and stop early if the controller ends the call."""
    request: snapshots_pb2.ImportSnapshotRequest | None = header
    sent_bytes, reported_at = 0, time.monotonic()
    while request is not None:
        if not await asyncio.wait_for(stream.send(request), IDLE_TIMEOUT_SECONDS):
            return
        sent_bytes += len(request.data)
        if sent_bytes and time.monotonic() - reported_at >= PROGRESS_INTERVAL_SECONDS:
            print_err(f"Uploaded {format_size(sent_bytes)} of {format_size(header.size_bytes)}.")
            reported_at = time.monotonic()
        request = next(chunks, None)
    await stream.end()
