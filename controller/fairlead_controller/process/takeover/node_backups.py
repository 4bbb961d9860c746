"""Keeps an encrypted backup of the controller's database on the holders.

Each round lists the nodes' backups, and repairs what it finds, so a restart or a lost file needs no special case.
A request that must survive a takeover can start the next round early, and wait for its end. A tenant's admin can
send such requests, so they have a budget: after a burst, they use no more CPU time than the regular rounds may.
A node is announced to the agents and to the fencing before it receives its first backup. It stays announced until its
backups are deleted, which happens only once the current holders have a newer one.

A restored database is not backed up until an admin confirms it. After a takeover, the rounds instead look for a newer
backup than the restored one, and copy it to the controller's own node, where the takeover can be repeated.
"""

from __future__ import annotations

import asyncio
import gzip
import shutil
import time
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import aclosing, asynccontextmanager, contextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from importlib.metadata import version
from pathlib import Path

import structlog

from fairlead_controller.backups.objects.encrypted import EncryptedStore
from fairlead_controller.backups.objects.node import NodeStore
from fairlead_controller.backups.objects.store import read_file
from fairlead_controller.dispatch.server import Dispatch
from fairlead_controller.fleet_state.copy_holders import CopyPlacement, read_copy_placement
from fairlead_controller.model.backups.node_backups import (
    NodeBackup,
    NodeBackupStatus,
    choose_copy_number,
    list_expired_copies,
)
from fairlead_controller.model.fleet import FleetRecord
from fairlead_controller.model.node import Node
from fairlead_controller.process import change_backups
from fairlead_controller.process.takeover.state import read_intact_state, read_state, write_state
from fairlead_controller.store.encryption import BackupKey
from fairlead_controller.store.errors import StorageFault
from fairlead_controller.store.port import Repositories
from fairlead_controller.store.sqlite import backup as sqlite_backup
from fairlead_controller.wiring.config import ServeConfig
from fairlead_wire.errors import FairleadError, Unreachable
from fairlead_wire.protocol.copies import CONTROLLER_DIR, CopyName, parse_copy_names
from fairlead_wire.protocol.endpoints import Endpoint
from fairlead_wire.protocol.task import compute_digest
from fairlead_wire.util.cancellation import run_shielded
from fairlead_wire.util.hosts import join_address

_log = structlog.get_logger(__name__)

CHECK_INTERVAL_SECONDS = 10.0
COMPARE_INTERVAL_SECONDS = 0.5
RETRY_SECONDS = 45.0
REQUEST_TIMEOUT_SECONDS = 120.0
MAX_AGE_SECONDS = 3_600
"""An unchanged database is also backed up, so that a backup's age shows when the node lost the controller."""
PAUSE_FACTOR = 10
REQUEST_BURST_SECONDS = 30.0
"""Requested rounds start at once until the pauses that they have skipped add up to this."""
MIN_REQUEST_PAUSE_SECONDS = 1.0
MAX_POSSIBLE_HOLDERS = 16
"""Holders are the first connected nodes of a ranking, so a large fleet does not need a query to every node."""
MAX_COMPARED_NODES = 16
SCRATCH_FILE = ".fairlead-copy.db"  # in the directory of the local backups


@dataclass
class _NodeCopies:
    """The backups on one node during a round, oldest first, and the first error."""

    node: Node
    objects: EncryptedStore
    names: list[CopyName] = field(default_factory=list)
    failure: str = ""

    @contextmanager
    def record_failure(self) -> Iterator[None]:
        """Record an error of the block, so that one node's failure does not affect the others."""
        try:
            yield
        except FairleadError as error:
            self.failure = self.failure or str(error)

    async def load(self) -> None:
        """List the node's backups."""
        with self.record_failure():
            self.names = parse_copy_names(await self.objects.list_names(CONTROLLER_DIR))

    async def upload(self, name: CopyName, path: Path) -> None:
        """Store a compressed database, and then delete the expired backups."""
        with self.record_failure():
            async with aclosing(read_file(path)) as chunks:
                await self.objects.write(name.path, chunks, (await asyncio.to_thread(path.stat)).st_size)
            self.names = sorted({*self.names, name})
            await self.delete(list_expired_copies(self.names, name))

    async def delete(self, names: Sequence[CopyName]) -> None:
        """Delete some of the node's backups."""
        with self.record_failure():
            for name in names:
                await self.objects.delete(name.path)
                self.names.remove(name)

    def describe(self) -> NodeBackup:
        """Return the node's newest backup and error."""
        return NodeBackup(self.node.name, max(self.names, default=None), self.failure)


class NodeBackups:
    """The background worker that backs up a SQLite controller to its nodes."""

    def __init__(
        self, store: sqlite_backup.CopyableStore, dispatch: Dispatch, config: ServeConfig, key: BackupKey
    ) -> None:
        self._store = store
        self._dispatch = dispatch
        self._config = config
        self._key = key
        self._state = read_state(config.data_dir)
        self._status = NodeBackupStatus()
        self._newest: CopyName | None = None
        self._fingerprint = ""
        self._compared_ids: frozenset[str] | None = None
        self._pause = COMPARE_INTERVAL_SECONDS if self._state.restored_copy else CHECK_INTERVAL_SECONDS
        self._is_requested = asyncio.Event()
        self._next_round_ended = asyncio.Event()
        self._backup_pause = 0.0
        self._skipped_pauses_end = 0.0

    def get_status(self) -> NodeBackupStatus:
        """Return the result of the last round."""
        has_compared = self._compared_ids == self._dispatch.sessions.get_connected_ids()
        return replace(self._status, is_comparing=bool(self._state.restored_copy) and not has_compared)

    async def back_up_now(self) -> None:
        """Wait until a holder has a backup of the current database. Raises `Unreachable` if none gets one.

        One holder is enough, because a takeover finds the newest backup on any node.
        """
        self._is_requested.set()
        try:
            await asyncio.wait_for(self._next_round_ended.wait(), REQUEST_TIMEOUT_SECONDS)
        except TimeoutError:
            raise Unreachable(f"The backup did not finish within {REQUEST_TIMEOUT_SECONDS:.0f} s.") from None
        if self._status.failure:
            raise Unreachable(self._status.failure)
        if self._status.current_count:
            return
        if failure := next((backup.failure for backup in self._status.backups if backup.failure), ""):
            raise Unreachable(failure)
        raise Unreachable("No holder is connected, or a restore is not confirmed yet.", "Run `fairlead status`.")

    async def run(self) -> None:
        """Run rounds until canceled."""
        if read_intact_state(self._config.data_dir) is None:  # the next write must not forget a node that took over
            self._state = replace(self._state, holders=await self._store.read(list_possible_holders))
        self._dispatch.endpoints.set_holders(tuple(self._state.holders.values()))
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(self._pause):
                    await self._is_requested.wait()
                    await self._wait_for_request_budget()
            self._is_requested.clear()
            round_ended = self._next_round_ended
            self._next_round_ended = asyncio.Event()  # this round can miss the change of a later request
            try:
                await self._run_round()
            except Exception as error:  # backups must not stop silently
                _log.error("cannot back up the controller to its nodes", exc_info=error)
                cause = str(error) if isinstance(error, FairleadError | OSError) else "See the controller's log."
                since = self._status.unprotected_since or self._dispatch.clock.now()
                self._status = replace(self._status, failure=cause, unprotected_since=since)
                self._pause = RETRY_SECONDS
            round_ended.set()

    async def _wait_for_request_budget(self) -> None:
        """Delay a requested round if too many came before it. The budget never delays a regular round."""
        now = time.monotonic()
        skipped_seconds = max(self._skipped_pauses_end - now, 0.0)
        await asyncio.sleep(max(skipped_seconds - REQUEST_BURST_SECONDS, 0.0))
        self._skipped_pauses_end = now + skipped_seconds + max(self._backup_pause, MIN_REQUEST_PAUSE_SECONDS)

    async def _run_round(self) -> None:
        self._pause = CHECK_INTERVAL_SECONDS
        connected = self._dispatch.sessions.get_connected_ids()
        fleet, placement = await self._store.read(
            lambda repositories: (repositories.fleets.get(), read_copy_placement(repositories, connected))
        )
        assert fleet is not None
        others = [node for node in placement.ranked if node.id in connected]
        if not fleet.restored_at:
            await self._update_holders(fleet, placement, others)
        elif self._state.restored_copy:
            self._pause = COMPARE_INTERVAL_SECONDS
            if placement.own and placement.own.id in connected and connected != self._compared_ids:
                await self._fetch_newer_copy(fleet, placement.own, others[:MAX_COMPARED_NODES])
            self._compared_ids = connected

    async def _update_holders(self, fleet: FleetRecord, placement: CopyPlacement, connected: Sequence[Node]) -> None:
        """Bring the holders' backups up to date, and then delete those of former holders."""
        holders = await self._load_copies(fleet, placement.holders)
        usable = [copies for copies in holders if not copies.failure]
        usable_nodes = [copies.node for copies in usable]
        await self._announce(list_holder_endpoints(fleet, [*usable_nodes, *self._list_announced_nodes(placement)]))
        await self._back_up_if_due(fleet, usable)

        current_count = sum(self._newest in copies.names for copies in usable)
        if self._newest and current_count == len(holders):
            await self._clear_former_holders(fleet, self._list_former_holders(placement, connected), self._newest)
        if any(copies.failure for copies in holders):
            self._pause = max(self._pause, RETRY_SECONDS)
        self._record_status(placement, holders, current_count)

    def _list_announced_nodes(self, placement: CopyPlacement) -> list[Node]:
        """Return the nodes that were announced as holders. A node with a new ID is recognized by its address."""
        hosts = {endpoint.host for endpoint in self._state.holders.values()}
        return [node for node in placement.ranked if node.id in self._state.holders or node.address in hosts]

    def _list_former_holders(self, placement: CopyPlacement, connected: Sequence[Node]) -> list[Node]:
        """Return the connected nodes that are still announced, but should no longer store backups."""
        return [node for node in connected if node.id in self._state.holders and node not in placement.holders]

    def _record_status(self, placement: CopyPlacement, holders: Sequence[_NodeCopies], current_count: int) -> None:
        """Keep a round's result for `get_status`. `current_count` holders have the newest backup."""
        if holders and current_count == len(holders):
            unprotected_since = 0.0
        else:
            unprotected_since = self._status.unprotected_since or self._dispatch.clock.now()
        self._status = NodeBackupStatus(
            tuple(copies.describe() for copies in holders),
            current_count=current_count,
            own_node=placement.own.name if placement.own else "",
            unprotected_since=unprotected_since,
        )

    async def _back_up_if_due(self, fleet: FleetRecord, holders: Sequence[_NodeCopies]) -> None:
        if not holders:
            return
        fingerprint, event_id = await self._store.read(
            lambda repositories: (_read_fingerprint(repositories), repositories.events.get_newest_id())
        )
        now = self._dispatch.clock.now()
        is_recent = self._newest is not None and abs(now - self._newest.created_at) < MAX_AGE_SECONDS
        is_stored = all(self._newest in copies.names for copies in holders)
        if is_recent and is_stored and fingerprint == self._fingerprint:
            return
        number = choose_copy_number((name for copies in holders for name in copies.names), fleet.generation, event_id)
        name = CopyName(fleet.generation, number, int(now), version("fairlead"), self._config.web.port)
        # The database otherwise has only the time at which a connected node started its session.
        await self._store.write(partial(_write_last_seen, dict(self._dispatch.sessions.get_last_seen())))
        async with self._compress_database() as path:
            await asyncio.gather(*(copies.upload(name, path) for copies in holders))
        self._newest = name
        self._fingerprint = fingerprint

    @asynccontextmanager
    async def _compress_database(self) -> AsyncIterator[Path]:
        """Yield a temporary compressed backup. A large database lengthens the pause, which limits the CPU load."""
        plain = self._config.data_dir / sqlite_backup.BACKUP_DIR / SCRATCH_FILE
        compressed = plain.with_suffix(".gz")

        def write_files() -> None:
            started = time.thread_time()
            sqlite_backup.write_backup(self._config.data_dir, plain, self._store.copy_to_file)
            with plain.open("rb") as source, gzip.open(compressed, "wb", compresslevel=3) as target:
                shutil.copyfileobj(source, target)
            self._backup_pause = PAUSE_FACTOR * (time.thread_time() - started)
            self._pause = max(self._pause, self._backup_pause)

        try:
            await run_shielded(asyncio.to_thread(write_files))
            yield compressed
        except OSError as error:
            raise StorageFault(f"Cannot write {compressed}: {error.strerror}.", "Free disk space.") from None
        finally:
            plain.unlink(missing_ok=True)
            compressed.unlink(missing_ok=True)

    async def _clear_former_holders(self, fleet: FleetRecord, nodes: Sequence[Node], newest: CopyName) -> None:
        """Delete the backups of former holders, so that no takeover starts from an outdated one."""
        holders = dict(self._state.holders)
        for copies in await self._load_copies(fleet, nodes):
            await copies.delete([name for name in copies.names if name < newest])
            if not copies.names and not copies.failure:
                del holders[copies.node.id]
        await self._announce(holders)

    async def _announce(self, holders: Mapping[str, Endpoint]) -> None:
        state = replace(self._state, holders=holders, restored_copy="")
        stored = read_intact_state(self._config.data_dir)
        if state != self._state or stored is None or stored.holders != holders:
            await run_shielded(asyncio.to_thread(write_state, self._config.data_dir, state))
        self._state = state
        self._dispatch.endpoints.set_holders(tuple(holders.values()))

    async def _fetch_newer_copy(self, fleet: FleetRecord, own_node: Node, others: Sequence[Node]) -> None:
        """Copy the newest backup to the controller's node, if it is newer than the restored one and authentic."""
        [restored] = parse_copy_names([self._state.restored_copy])
        nodes = await self._load_copies(fleet, [own_node, *others])
        offers = [(copies.names[-1], copies) for copies in nodes if copies.names and copies.names[-1] > restored]
        newer_copy = None
        for name, source in sorted(offers, key=lambda offer: offer[0], reverse=True):
            with source.record_failure():
                async with aclosing(source.objects.read(name.path)) as chunks:
                    await nodes[0].objects.write(name.path, chunks, 0)
                newer_copy = name
                break
        backups = tuple(copies.describe() for copies in nodes if copies.names or copies.failure)
        self._status = NodeBackupStatus(backups, newer_copy=newer_copy)

    async def _load_copies(self, fleet: FleetRecord, nodes: Sequence[Node]) -> list[_NodeCopies]:
        stores = (EncryptedStore(NodeStore(self._dispatch.instructions, fleet.id, node), self._key) for node in nodes)
        loaded = list(map(_NodeCopies, nodes, stores))
        await asyncio.gather(*(copies.load() for copies in loaded))
        return loaded


def list_holder_endpoints(fleet: FleetRecord, nodes: Sequence[Node]) -> dict[str, Endpoint]:
    """Return the addresses that a controller would have on each node, by node ID."""
    enrollment_port, fleet_port = fleet.listen_ports
    return {
        node.id: Endpoint(join_address(node.address, fleet_port), join_address(node.address, enrollment_port))
        for node in nodes
    }


def _write_last_seen(last_seen: Mapping[str, float], repositories: Repositories) -> None:
    """Store when each node was last seen. Nodes that were forgotten in the meantime are skipped."""
    node_ids = (node.id for node in repositories.nodes.all() if node.id in last_seen)
    repositories.nodes.set_last_seen({node_id: last_seen[node_id] for node_id in node_ids})


def _read_fingerprint(repositories: Repositories) -> str:
    """Return a digest of the state that a takeover must not lose. Every change by a user is in the audit log.

    A call that waits for the backup has not logged its outcome yet, so the changes of such calls are listed too.
    """
    state = (
        change_backups.read_fingerprint(repositories),
        repositories.fleets.get(),
        repositories.audit.get_chain_end().number,
        [(node.address, repositories.assignments.get_version(node.id).revision) for node in repositories.nodes.all()],
        repositories.snapshots.all(),
        [(user.name, user.epoch, user.ends_at) for user in repositories.users.all()],
        repositories.sso_settings.get(),
    )
    return compute_digest(repr(state).encode())


def list_possible_holders(repositories: Repositories) -> dict[str, Endpoint]:
    """Return the nodes that may store the controller's backup, according to the database."""
    fleet = repositories.fleets.get()
    assert fleet is not None
    return list_holder_endpoints(fleet, read_copy_placement(repositories, ()).ranked[:MAX_POSSIBLE_HOLDERS])
