"""Stores that compete for the leadership of one PostgreSQL database, without the rest of the controller."""

from __future__ import annotations

import asyncio
import os
import queue
import threading
from pathlib import Path

from fairlead_controller.model.event import Event
from fairlead_controller.store.key_sources import KeyKind, KeySource, ensure_key_file
from fairlead_controller.store.opening import DatabaseLocation, create_store, wait_for_leadership
from fairlead_controller.store.port import Store
from fairlead_controller.store.sql_store import SqlStore
from fairlead_testing.postgres import TIMEOUT_SECONDS


class Candidate:
    """A standby that waits for the leader lock in a thread."""

    def __init__(self, location: DatabaseLocation, key: KeySource | None) -> None:
        self.stop = threading.Event()
        self._wait_reasons: queue.Queue[str] = queue.Queue()
        self.losses: queue.Queue[str] = queue.Queue()
        self.task = asyncio.create_task(
            asyncio.to_thread(wait_for_leadership, location, key, self.stop, self._wait_reasons.put, self.losses.put)
        )

    async def wait_until_leader(self) -> SqlStore:
        """Return the store as soon as this candidate is the leader."""
        store = await asyncio.wait_for(asyncio.shield(self.task), TIMEOUT_SECONDS)
        assert store is not None
        return store

    async def wait_for_reason(self, text: str) -> str:
        """Return the next reason for waiting that contains the text."""
        while text not in (reason := await asyncio.to_thread(self._wait_reasons.get, timeout=TIMEOUT_SECONDS)):
            pass
        return reason

    async def wait_for_loss(self) -> str:
        """Return the reason for which this candidate lost the leadership."""
        return await asyncio.to_thread(self.losses.get, timeout=TIMEOUT_SECONDS)


class Candidates:
    """Creates candidates with their own data directories and a common key."""

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self._started: list[Candidate] = []
        self.key = KeySource(KeyKind.FILE, str(directory / "seal.key"))
        ensure_key_file(Path(self.key.path), os.urandom)

    async def create_tables(self, url_file: Path) -> None:
        """Initialize an empty database."""
        await create_store(DatabaseLocation(self._directory / "first", url_file), self.key).close()

    def start(self, url_file: Path, key: KeySource | None = None) -> Candidate:
        """Start a candidate whose data directory does not exist yet."""
        location = DatabaseLocation(self._directory / f"candidate-{len(self._started)}", url_file)
        self._started.append(Candidate(location, key or self.key))
        return self._started[-1]

    async def close(self) -> None:
        """Stop the standbys and close the stores that are still open."""
        for candidate in self._started:
            candidate.stop.set()
        for store in await asyncio.gather(*(candidate.task for candidate in self._started), return_exceptions=True):
            if isinstance(store, SqlStore):
                await store.close()


async def write_message(store: Store, message: str) -> None:
    """Append an event with this message."""
    await store.write(lambda repositories: repositories.events.append(Event("k", message), 1))


async def read_messages(store: Store) -> list[str]:
    """Return the messages of all events, oldest first."""
    return [
        event.message for event in await store.read(lambda repositories: repositories.events.list_page(limit=10**6))
    ]
