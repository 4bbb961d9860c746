"""The lock that keeps two agents from using one state directory."""

from __future__ import annotations

import asyncio
import fcntl
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

from fairlead_wire.errors import Refused

LOCK_TIMEOUT_SECONDS = 10.0
RETRY_SECONDS = 0.1


@asynccontextmanager
async def lock_state_directory(state: Path, timeout: float = LOCK_TIMEOUT_SECONDS) -> AsyncIterator[None]:
    """Lock the directory for the duration of the block. Raises `Refused` if another agent keeps the lock.

    The lock is on the directory itself, so it also works on a full disk.
    """
    await asyncio.to_thread(state.mkdir, mode=0o700, parents=True, exist_ok=True)
    descriptor = os.open(state, os.O_RDONLY | os.O_DIRECTORY)
    try:
        deadline = asyncio.get_running_loop().time() + timeout
        while not _try_lock(descriptor):
            if asyncio.get_running_loop().time() >= deadline:
                raise Refused(
                    f"Another agent is using {state}.",
                    "Run `docker ps --filter label=fairlead.agent` to list the agents, and remove all but one.",
                )
            await asyncio.sleep(RETRY_SECONDS)
        yield
    finally:
        os.close(descriptor)


def _try_lock(descriptor: int) -> bool:
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except BlockingIOError:
        return False
    return True
