"""A PostgreSQL client that inserts rows from a thread, and remembers which commits the server has acknowledged."""

from __future__ import annotations

import threading
import time
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from itertools import count, cycle
from typing import Any

import psycopg

PERIOD_SECONDS = 0.2
STOP_SECONDS = 60
# No statement timeout is set, because a canceled wait for a standby is reported as a successful commit.
_TIMEOUTS = {
    "connect_timeout": 10,
    "keepalives_idle": 5,
    "keepalives_interval": 2,
    "keepalives_count": 5,
    "tcp_user_timeout": 15_000,
}


class RowWriter:
    """Inserts each ID once, and moves to the next of `hosts` after an error. `settings` are libpq's parameters.

    `acknowledged` has the Unix time at which each successful insert started, by ID. The thread only adds to it.
    """

    def __init__(self, hosts: Sequence[str], **settings: Any) -> None:
        self.acknowledged: dict[int, float] = {}
        self.errors: list[str] = []
        self._hosts = hosts
        self._last_host = hosts[0]
        self._settings = settings | _TIMEOUTS

    @contextmanager
    def run(self) -> Iterator[None]:
        """Insert rows for the duration of the block."""
        stop = threading.Event()
        thread = threading.Thread(target=self._insert_until, args=(stop,), daemon=True)
        thread.start()
        try:
            yield
        finally:
            stop.set()
            thread.join(STOP_SECONDS)

    def has_written_since(self, started: float) -> bool:
        return any(at > started for at in self.acknowledged.copy().values())

    def list_lost_rows(self) -> list[int]:
        """Return the acknowledged IDs that the primary does not have, through the host of the last acknowledged row."""
        expected = self.acknowledged.copy()
        with self._connect(self._last_host) as connection:
            stored = {row[0] for row in connection.execute("select id from writes")}
        return sorted(expected.keys() - stored)

    def _connect(self, host: str) -> psycopg.Connection[Any]:
        return psycopg.connect(host=host, autocommit=True, **self._settings)

    def _insert_until(self, stop: threading.Event) -> None:
        ids = count(1)
        hosts = cycle(self._hosts)
        while not stop.wait(PERIOD_SECONDS):
            host = next(hosts)
            try:
                with self._connect(host) as connection:
                    connection.execute("create table if not exists writes (id bigint primary key)")
                    while not stop.wait(PERIOD_SECONDS):
                        row_id = next(ids)
                        started = time.time()
                        connection.execute("insert into writes values (%s)", (row_id,))
                        self._last_host = host
                        self.acknowledged[row_id] = started
            except psycopg.Error as error:
                self.errors.append(f"{time.strftime('%X')} {error}")
