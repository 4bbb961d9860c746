"""Downloads an etcd snapshot from the controller into a file, and checks its SHA-256 checksum."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncGenerator, Callable
from contextlib import aclosing
from pathlib import Path

from fairlead_agent.components.etcd_disk import require_free_space
from fairlead_agent.effects import DownloadInterrupted, HostFailure, SnapshotDamaged
from fairlead_wire.errors import FairleadError, Missing, Unreachable
from fairlead_wire.reasons import Reason

STALL_TIMEOUT_SECONDS = 60.0

SnapshotSource = Callable[[str], AsyncGenerator[bytes, None]]
"""Yields the content of the snapshot with the given name. Raises `FairleadError`."""


async def download_snapshot(source: SnapshotSource, name: str, sha256: str, target: Path) -> None:
    """Write a snapshot to `target`.

    Raises `SnapshotDamaged`, `DownloadInterrupted`, `DiskFull`, another `HostFailure` or `OSError`.
    """
    try:
        digest = await _write_chunks(source(name), target, f"download snapshot {name}")
    except TimeoutError:
        raise DownloadInterrupted(
            f"cannot download snapshot {name}: the controller sent no data for {STALL_TIMEOUT_SECONDS:.0f} s"
        ) from None
    except FairleadError as error:
        raise _classify_error(error, target.with_name(f"{name}.db"))(
            f"cannot download snapshot {name}: {error}"
        ) from None
    if digest != sha256:
        raise SnapshotDamaged(
            f"snapshot {name} is damaged: its SHA-256 checksum is {digest}, not {sha256}. Run `fairlead backup "
            "snapshot ls` to choose another snapshot"
        )


async def _write_chunks(chunks: AsyncGenerator[bytes, None], target: Path, purpose: str) -> str:
    """Write a stream to a file and return its SHA-256. The size is unknown, so each chunk checks the free space."""
    hasher = hashlib.sha256()

    def write_chunk(chunk: bytes) -> None:
        require_free_space(target.parent, len(chunk), purpose)
        hasher.update(chunk)
        file.write(chunk)

    await asyncio.to_thread(target.touch, 0o600)
    with await asyncio.to_thread(lambda: target.open("wb")) as file:
        async with aclosing(chunks):
            while True:
                async with asyncio.timeout(STALL_TIMEOUT_SECONDS):
                    chunk = await anext(chunks, None)
                if chunk is None:
                    return hasher.hexdigest()
                await asyncio.to_thread(write_chunk, chunk)


def _classify_error(error: FairleadError, local_copy: Path) -> type[HostFailure]:
    """Return the exception class for a failed download. A local copy, if any, is known to be damaged."""
    if error.reason == Reason.SNAPSHOT_DAMAGED or (isinstance(error, Missing) and local_copy.exists()):
        return SnapshotDamaged
    return DownloadInterrupted if isinstance(error, Unreachable) else HostFailure
