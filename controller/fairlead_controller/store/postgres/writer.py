"""A process's only writing connection, with its heartbeat and its watchdog.

The connection is *open*, then *leading* once it has the leader lock, and finally *lost* or closed. It is never
reopened. A leader holds the leader lock on this connection, so it cannot write without the lock.

Three threads use the connection. The store's writer runs transactions. The heartbeat renews the lease (see `lease`),
and shares `boundary_lock` with the writer so that it never writes inside a transaction. The watchdog shuts the socket
down when the lease expires, which interrupts a statement that hangs. The heartbeat and the watchdog are threads, so
neither a busy event loop nor a queue of writes delays them.

The lease can expire just as the process becomes the leader. `_loss_lock` ensures that either `start_leading` raises or
`on_lost` is called.
"""

from __future__ import annotations

import os
import select
import socket
import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager, suppress

import psycopg
from psycopg.pq import TransactionStatus
from sqlalchemy import event

from fairlead_controller.store.postgres import heartbeats, locks
from fairlead_controller.store.postgres.connections import apply_settings, open_connection, pin_to_server
from fairlead_controller.store.postgres.dialect import build_engine
from fairlead_controller.store.postgres.errors import ConnectionLost
from fairlead_controller.store.postgres.lease import FAILOVER_SECONDS, read_clock
from fairlead_controller.store.postgres.leased_connection import LeasedConnection
from fairlead_controller.store.postgres.url import DatabaseUrl

HEARTBEAT_SECONDS = 1.0
MAX_TRANSACTION_SECONDS = 120.0
"""After this time, only a transaction's own statements renew the lease. A writer that hangs therefore loses it."""
_WATCH_INTERVAL_SECONDS = 0.05
_SETTINGS = {"lock_timeout": "20s", "idle_in_transaction_session_timeout": "30s"}
# A slow statement must fail before the lease expires. Otherwise it would stop each leader in turn.
_LEADER_SETTINGS = {"lock_timeout": "3s", "statement_timeout": "5s"}
_BEGIN = f"BEGIN; SELECT pg_advisory_xact_lock({locks.WRITE_LOCK})".encode()


class Writer:
    """The writing connection. Each transaction of `engine` holds the write lock.

    `server_url` names only the server that this connection uses. The methods raise the driver's exceptions.
    """

    def __init__(self, url: DatabaseUrl) -> None:
        self._connection = open_connection(url, _SETTINGS, LeasedConnection)
        self.server_url = pin_to_server(url, self._connection.info)
        # The watchdog needs a descriptor that stays valid when libpq closes its own.
        self._socket = socket.socket(fileno=os.dup(self._connection.fileno()))
        self._has_leader_lock = False
        self._connected_at = self._heartbeat_sent_at = self._transaction_started_at = read_clock()
        self._on_lost: Callable[[str], None] | None = None
        self._loss_lock = threading.Lock()
        self._stopped = threading.Event()
        self.engine = build_engine(self._get_open_connection, 1)
        event.listen(self.engine, "begin", self._begin)
        self._threads = [
            threading.Thread(target=self._send_heartbeats, name="store-heartbeat", daemon=True),
            threading.Thread(target=self._watch, name="store-watchdog", daemon=True),
        ]
        for thread in self._threads:
            thread.start()

    def has_lease(self) -> bool:
        """Return whether the connection is known to be open and to keep its locks."""
        return self._connection.lease.is_valid(read_clock())

    def try_leader_lock(self) -> bool:
        """Return whether the leader lock was acquired. If it was, PostgreSQL has also confirmed a first write."""
        if self._is_former_lease_possible() or not locks.try_leader_lock(self._connection):
            return False
        heartbeats.create_support_tables(self._connection)
        self._write_heartbeat()
        self._has_leader_lock = True
        return True

    def describe_leader_lock(self) -> str:
        """Return a sentence that explains why the leader lock is not available."""
        if self._is_former_lease_possible():
            return "A PostgreSQL replica was just promoted, and the former leader's lease may not have expired yet."
        return locks.describe_leader_lock(self._connection)

    def set_lease_duration(self, seconds: float) -> None:
        """Set how long PostgreSQL may take to respond before the connection is closed."""
        self._connection.execute("", prepare=False)
        self._connection.lease.set_duration(seconds, read_clock())

    @contextmanager
    def extend_lease(self, seconds: float) -> Iterator[None]:
        """Allow statements to take up to `seconds` in the block."""
        previous = self._connection.lease.seconds
        self.set_lease_duration(seconds)
        yield
        self.set_lease_duration(previous)

    def start_leading(self, on_lost: Callable[[str], None]) -> None:
        """Limit the duration of statements, and call `on_lost` once, from a thread, when the lease is lost."""
        apply_settings(self._connection, _LEADER_SETTINGS)
        with self._loss_lock:
            if self._stopped.is_set():
                raise ConnectionLost
            self._on_lost = on_lost

    def close(self) -> None:
        """Release the locks and close the connection. `on_lost` is not called."""
        self._on_lost = None
        if self._has_leader_lock:
            # PostgreSQL would release the lock a moment after this method returns, which is too late for a next open.
            with self._connection.boundary_lock, suppress(psycopg.Error):
                self._has_leader_lock = False
                self._connection.rollback()
                self._connection.execute("SELECT pg_advisory_unlock_all()")
        self._connection.lease.revoke()
        self._stopped.set()
        for thread in self._threads:
            thread.join()
        self.engine.dispose()
        self._connection.close()
        self._socket.close()

    def _is_former_lease_possible(self) -> bool:
        """Return whether to wait for a leader on the former primary. A wrong server clock cannot prolong the wait."""
        is_new = read_clock() - self._connected_at < FAILOVER_SECONDS
        return is_new and heartbeats.has_recent_foreign_heartbeat(self._connection)

    def _write_heartbeat(self) -> None:
        self._heartbeat_sent_at = read_clock()
        heartbeats.write_heartbeat(self._connection)

    def _get_open_connection(self) -> LeasedConnection:
        if self._connection.closed:
            raise ConnectionLost
        return self._connection

    def _begin(self, _connection: object) -> None:
        """Start a transaction and wait for the write lock."""
        with self._connection.boundary_lock:
            if not self.has_lease():
                raise ConnectionLost
            # With a queue of writes, the heartbeat thread may never find the connection idle.
            if self._has_leader_lock and read_clock() - self._heartbeat_sent_at > HEARTBEAT_SECONDS:
                self._write_heartbeat()
            self._transaction_started_at = read_clock()
            try:
                self._connection.execute(_BEGIN, prepare=False)
            except psycopg.Error:
                self._connection.rollback()
                raise

    def _send_heartbeats(self) -> None:
        """Write a heartbeat between transactions. During one, send an empty statement, which cannot affect it."""
        while not self._stopped.wait(HEARTBEAT_SECONDS):
            with self._connection.boundary_lock, suppress(psycopg.Error):
                is_idle = self._connection.info.transaction_status is TransactionStatus.IDLE
                if is_idle and self._has_leader_lock:
                    self._write_heartbeat()
                elif is_idle or read_clock() - self._transaction_started_at < MAX_TRANSACTION_SECONDS:
                    self._connection.execute("", prepare=False)

    def _watch(self) -> None:
        """Wait until the connection is closed or the lease is lost, then interrupt all statements and report it."""
        hangup = select.poll()
        hangup.register(self._socket, getattr(select, "POLLRDHUP", select.POLLHUP))
        is_closed = False
        while self.has_lease() and not is_closed:
            is_closed = bool(hangup.poll(_WATCH_INTERVAL_SECONDS * 1000)) or self._connection.closed
        self._connection.lease.revoke()
        with self._loss_lock:
            self._stopped.set()
            on_lost = self._on_lost
        with suppress(OSError):
            self._socket.shutdown(socket.SHUT_RDWR)
        if on_lost is not None:
            on_lost(
                "The connection to PostgreSQL was closed."
                if is_closed
                else f"PostgreSQL did not confirm a commit or a heartbeat within {self._connection.lease.seconds:g} s."
            )
