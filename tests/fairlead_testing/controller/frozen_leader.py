"""A process that becomes the leader, freezes itself, and tries to finish a write when it is resumed.

Usage: python -m fairlead_testing.controller.frozen_leader DATA_DIR URL_FILE idle|transaction|batch

It ignores the loss of its lease, so that only PostgreSQL prevents the write. It prints "stored" or "refused".
"""

from __future__ import annotations

import asyncio
import os
import signal
import sys
import threading
from pathlib import Path
from typing import Any

from fairlead_controller.model.event import Event
from fairlead_controller.store.errors import StorageFault
from fairlead_controller.store.opening import DatabaseLocation, wait_for_leadership
from fairlead_controller.store.postgres.lease import Lease

_INSERT = "INSERT INTO event VALUES (DEFAULT, 1, 'k', %(message)s, '', '', '', 0, '')"


def _freeze() -> None:
    signal.pthread_kill(threading.get_ident(), signal.SIGSTOP)


class _FreezingRow(dict[str, str]):
    """Parameters that freeze the process when the driver reads them, after it has sent the preceding rows."""

    def __getitem__(self, name: str) -> str:
        _freeze()
        return "late"


def _write(repositories: Any, moment: str) -> None:
    repositories.events.append(Event("k", "late"), 1)
    if moment == "transaction":
        _freeze()
    elif moment == "batch":
        cursor = repositories.events._session.connection().connection.cursor()
        cursor.executemany(_INSERT, [*[{"message": "late"}] * 150, _FreezingRow(message="late")])


async def _run(location: DatabaseLocation, moment: str) -> None:
    store = wait_for_leadership(location, None, threading.Event(), lambda _: None, lambda _: None)
    assert store is not None
    await store.write(lambda repositories: repositories.events.append(Event("k", "acknowledged"), 1))
    if moment == "idle":
        _freeze()
    try:
        await store.write(lambda repositories: _write(repositories, moment))
        print("stored", flush=True)
    except StorageFault:
        print("refused", flush=True)
    os._exit(0)


if __name__ == "__main__":
    Lease.is_valid = lambda self, now: True  # type: ignore[method-assign]
    asyncio.run(_run(DatabaseLocation(Path(sys.argv[1]), Path(sys.argv[2])), sys.argv[3]))
