"""Takes a controller from standby to leader, and keeps its entry in the list of controllers up to date.

With SQLite, the lock on the data directory makes the process the leader, and no standby exists. With PostgreSQL, the
process is a *standby* until it acquires the leader lock, and then the *leader* until it exits. A leader never becomes a
standby again, because its memory may differ from the database. It exits (`step_down`), and its restart is a standby.

Two controllers must never act at once. A former leader cannot write, because all writes use the connection that holds
the lock. Other effects, such as responding to a call or deleting a shared file, call `require_lease` first. The lease
expires before a standby may terminate the leader's connection (`store.postgres.lease`). A leader that hangs would keep
the lock, so the event loop, the promotion and the shutdown have time limits.

The wait for the lock blocks in the database driver, so it runs on a daemon thread that cannot delay an exit. The lock
can arrive just after a request to stop. The store is then closed without serving.
"""

from __future__ import annotations

import asyncio
import ssl
import threading
from collections.abc import AsyncIterator, Callable
from contextlib import AbstractContextManager, AsyncExitStack, asynccontextmanager, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from importlib import import_module
from importlib.metadata import version

import structlog

from fairlead_controller.concurrency.background import BackgroundTasks, create_supervisor
from fairlead_controller.model.controllers import ControllerRecord
from fairlead_controller.model.event import Event
from fairlead_controller.process.leadership.directory import ControllerDirectory
from fairlead_controller.process.leadership.step_down import limit_duration, monitor_event_loop, step_down
from fairlead_controller.process.leadership.threads import run_in_daemon_thread
from fairlead_controller.process.shared_dir import SharedDir, open_shared_dir
from fairlead_controller.store import opening
from fairlead_controller.store.key_sources import KeySource
from fairlead_controller.store.migrate import HEAD_REVISION
from fairlead_controller.store.repositories.controllers import ControllerTable
from fairlead_controller.store.sql_store import SqlStore
from fairlead_controller.store.sqlite.filesystem_check import detect_network_filesystem
from fairlead_controller.web.certificate import load_user_certificate
from fairlead_controller.wiring.config import ServeConfig
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.errors import FairleadError
from fairlead_wire.util.supervisor import Supervisor

_log = structlog.get_logger(__name__)

ABANDON_WAIT_SECONDS = 2.0
"""How long a stopping standby waits for a database call. PostgreSQL releases any lock when the process exits."""
_INSTANCE_ID_BYTES = 8
_LAZY_MODULES = ("fairlead_controller.api.views.metrics", "fairlead_controller.web.servers")
"""A single controller imports these on first use. A standby has time to import them in advance."""


@dataclass(frozen=True)
class Leadership:
    """The resources of the leader. `require_lease` is None on SQLite, where no other controller can take over."""

    store: SqlStore
    shared: SharedDir
    directory: ControllerDirectory
    supervisor: Supervisor
    require_lease: Callable[[], None] | None = None

    @property
    def has_standbys(self) -> bool:
        """Whether other controllers can wait for the lock."""
        return self.require_lease is not None

    def limit_duration(self, task: str, seconds: float) -> AbstractContextManager[None]:
        """Give up leadership if a block takes longer than `seconds`. SQLite has no limit."""
        return limit_duration(task, seconds) if self.has_standbys else nullcontext()

    async def refresh_replication(self) -> None:
        """Check whether PostgreSQL has a synchronous replica. A failure keeps the previous result."""
        if self.has_standbys:
            with suppress(FairleadError):
                self.directory.is_synchronous = (await self.store.read_status()).is_synchronous


class Candidate:
    """A controller process that becomes the leader: at once on SQLite, and when the lock is free on PostgreSQL."""

    def __init__(self, config: ServeConfig, key: KeySource | None, clock: Clock) -> None:
        self._config = config
        self._key = key
        self._clock = clock
        self._supervisor = create_supervisor(clock.now)
        self._location = opening.locate_database(config.data_dir, config.database_url_file)
        self._directory: ControllerDirectory | None = None

    def can_reach_database(self) -> bool:
        """Return whether this controller's latest report to the database succeeded."""
        return self._directory is not None and self._directory.can_reach_database

    @asynccontextmanager
    async def lead(self, stop: asyncio.Event) -> AsyncIterator[Leadership | None]:
        """Wait until this controller is the leader, and hold the lock during the block.

        Yields None if `stop` is set first. The process exits with status 75 if it loses the lock during the block.
        """
        async with AsyncExitStack() as stack:
            if self._location.is_postgres:
                yield await self._lead_on_postgres(stack, stop)
            else:
                yield await self._lead_on_sqlite(stack)

    async def _lead_on_sqlite(self, stack: AsyncExitStack) -> Leadership:
        store = await asyncio.to_thread(opening.open_exclusive, self._location, self._key)
        stack.push_async_callback(store.close)
        shared = await self._open_shared_dir()
        self._directory = ControllerDirectory(self._build_record(shared), self._clock.now)
        self._directory.network_filesystem = detect_network_filesystem(self._config.data_dir)
        return Leadership(store, shared, self._directory, self._supervisor)

    async def _lead_on_postgres(self, stack: AsyncExitStack, stop: asyncio.Event) -> Leadership | None:
        if self._config.web.certificate is not None:  # otherwise, a bad file would first be noticed during a failover
            load_user_certificate(self._config.web, ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER))
        shared = await self._open_shared_dir()
        table = ControllerTable(opening.create_side_engine(self._location), self._config.data_dir)
        directory = self._directory = ControllerDirectory(self._build_record(shared), self._clock.now, table)
        directory.is_server_unverified = opening.is_server_unverified(self._location)
        reporter = _Reporter(directory, self._supervisor)
        stack.push_async_callback(reporter.close)
        if (store := await self._wait_for_lock(stop, reporter.start)) is None:
            return None
        stack.push_async_callback(store.close)
        stack.enter_context(monitor_event_loop())
        # The standbys are waiting for the lock, and the next leader's event states why this leader is gone.
        stack.push_async_callback(directory.announce_shutdown)
        message = await directory.announce_leadership()
        reporter.start()
        _log.info("became the leader", name=self._config.controller_name)
        await store.write(lambda stored: stored.events.append(Event("leader-changed", message), self._clock.now()))
        return Leadership(store, shared, directory, self._supervisor, partial(_require_lease, store))

    async def _wait_for_lock(self, stop: asyncio.Event, on_standby: Callable[[], None]) -> SqlStore | None:
        """Return the open store once this process holds the leader lock, or None after `stop` is set."""
        loop = asyncio.get_running_loop()
        stop_waiting = threading.Event()

        def on_wait(reason: str) -> None:
            with suppress(RuntimeError):  # the process has abandoned the wait
                loop.call_soon_threadsafe(on_standby)
            _log.info("standing by", name=self._config.controller_name, reason=reason)
            for module in _LAZY_MODULES:
                import_module(module)

        wait = partial(opening.wait_for_leadership, self._location, self._key, stop_waiting, on_wait, step_down)
        waiting = run_in_daemon_thread("wait-for-leadership", wait)
        stopping = asyncio.create_task(stop.wait())
        try:
            await asyncio.wait((waiting, stopping), return_when=asyncio.FIRST_COMPLETED)
        finally:
            stopping.cancel()
            stop_waiting.set()
        if not stop.is_set():
            return waiting.result()
        with suppress(TimeoutError, FairleadError):
            if (store := await asyncio.wait_for(waiting, ABANDON_WAIT_SECONDS)) is not None:
                await store.close()
        return None

    async def _open_shared_dir(self) -> SharedDir:
        config = self._config
        return await asyncio.to_thread(open_shared_dir, config.data_dir, config.shared_dir, self._location.is_postgres)

    def _build_record(self, shared: SharedDir) -> ControllerRecord:
        return ControllerRecord(
            self._clock.random_bytes(_INSTANCE_ID_BYTES).hex(),
            self._config.controller_name,
            self._config.advertised_host,
            version("fairlead"),
            HEAD_REVISION,
            shared.id,
        )


class _Reporter:
    """Reports a controller periodically. A process that fails its startup checks never starts, and is never listed."""

    def __init__(self, directory: ControllerDirectory, supervisor: Supervisor) -> None:
        self._directory = directory
        self._tasks = BackgroundTasks(supervisor)
        self._is_started = self._is_closed = False

    def start(self) -> None:
        """Start reporting, unless that has already happened."""
        if not self._is_started and not self._is_closed:
            self._is_started = True
            self._tasks.supervise("report this controller", self._directory.report_forever)

    async def close(self) -> None:
        """Stop the periodic reports, and report that the controller has stopped."""
        self._is_closed = True
        await self._tasks.close()
        if self._is_started:
            await self._directory.announce_shutdown()


def _require_lease(store: SqlStore) -> None:
    """Exit the process if another controller may have become the leader."""
    if not store.has_lease():
        step_down("The lease expired, because PostgreSQL did not confirm it in time or this process was paused.")
