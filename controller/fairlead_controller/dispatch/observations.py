"""Caches the latest observation of each subject in memory and writes updates to the database in batches.

An update is *pending* in one queue for all nodes, and then *written*. One task drains the queue, and exists only while
the queue has entries. An update becomes visible and wakes the node's cluster only after it is written, so the event log
is in causal order. Stale updates are dropped: those from an older session, and those with a lower sequence number in
the same session.

A database outage keeps the updates in the queue. An update that the database rejects is dropped, so that it cannot
block the updates of other nodes. A node can leave its cluster while a batch is being written. Its updates in that batch
then neither become visible nor return to the queue.
"""

from __future__ import annotations

import asyncio
import re
from collections import Counter, deque
from collections.abc import Callable, Iterable, Mapping, Sequence
from contextlib import suppress
from enum import StrEnum
from functools import lru_cache, partial
from types import MappingProxyType

import structlog

from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.dispatch.agent_updates import AgentEvent, ObservationChange, write_updates
from fairlead_controller.dispatch.batches import is_outage
from fairlead_controller.dispatch.returning_nodes import ReturningNodes
from fairlead_controller.fleet_state.events import CauseTracker
from fairlead_controller.model.invalidation import Identity, drop_void_observations
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.protocol.assignment import Observation, Subject

_log = structlog.get_logger(__name__)


BATCH_DELAY_SECONDS = 0.05
MAX_BATCH_UPDATES = 2000
"""Limits a transaction, so that the writes of users wait only briefly while a large cluster reports."""
LOAD_BATCH_NODES = 500
RETRY_SECONDS = 1.0
CLOSE_TIMEOUT_SECONDS = 2.0
# A control plane node has objects for each node, tenant and manifest. Far more than that indicates a faulty agent.
MAX_SUBJECTS = 32768
MAX_MESSAGE_LENGTH = 2000
_NO_OBSERVATIONS: Mapping[Identity, Observation] = MappingProxyType({})
_EVENT_KIND_PATTERN = re.compile(r"[a-z][a-z0-9-]{0,63}")


class ReportKind(StrEnum):
    """The kinds of reports about a node that are written in the background."""

    STATUS = "status"
    EVENT = "event"
    FACTS = "facts"
    UNREACHABLE = "unreachable"


class ObservationCache:
    """A write-behind cache of the agents' observations. Implements `ports.ObservationView`.

    The cache is loaded from the database at startup and updated by the sessions.
    """

    def __init__(
        self,
        store: Store,
        feed: ChangeFeed,
        clock: Clock,
        causes: CauseTracker,
        batch_seconds: float = BATCH_DELAY_SECONDS,
    ) -> None:
        self._store = store
        self._feed = feed
        self._clock = clock
        self._causes = causes
        self._batch_seconds = batch_seconds
        self._written: dict[str, Mapping[Identity, Observation]] = {}
        self._unwritten: dict[str, dict[Identity, Observation]] = {}
        self._forgotten_ids: set[str] = set()
        self._epochs: dict[str, int] = {}
        self._sequences: dict[str, int] = {}
        self._pending: deque[ObservationChange | AgentEvent] = deque()
        self._dropped_counts = Counter[str](dict.fromkeys(ReportKind, 0))
        self._flush_lock = asyncio.Lock()
        self._background = BackgroundTasks()
        self._is_flushing = False
        self.returning = ReturningNodes(self._unwritten.__contains__)
        self.wake: Callable[[str], None] = lambda cluster: None

    async def load(self) -> None:
        """Load the observations that were stored before this controller started."""
        self._written = await self._store.read(_read_observations)

    def get_for_node(self, node_id: str) -> Mapping[Identity, Observation]:
        """Return the node's observations that have been written to the database.

        Unwritten updates are excluded, so that no decision precedes its cause in the event log. The same object is
        returned until the observations change.
        """
        return self._written.get(node_id, _NO_OBSERVATIONS)

    def get_dropped_counts(self) -> Mapping[str, int]:
        """Return the number of reports that could not be stored since the controller started, by `ReportKind`."""
        return dict(self._dropped_counts)

    def count_dropped(self, kind: ReportKind) -> None:
        """Count a report that could not be stored."""
        self._dropped_counts[kind] += 1

    def on_session_started(self, node_id: str, epoch: int) -> None:
        """Reset the node's sequence numbers, and ignore updates from its older sessions from now on."""
        if epoch > self._epochs.get(node_id, 0):
            self._epochs[node_id] = epoch
            self._sequences[node_id] = -1

    def add_observations(self, node_id: str, epoch: int, observations: Iterable[Observation]) -> None:
        """Accept observations from a session in order, unless the node has a newer session."""
        if epoch < self._epochs.get(node_id, 0):
            return
        reported = tuple(observations)
        for observation in reported:
            self._add_observation(node_id, observation)
        self.returning.record_progress(node_id, reported)

    def add_event(self, node_id: str, kind: str, component: str, message: str) -> None:
        """Queue an event that an agent reported for the event log."""
        valid_kind = kind if _EVENT_KIND_PATTERN.fullmatch(kind) else "node-told"
        cause_id = self._causes.get_cause_id(node_id, component)
        self._enqueue_update(AgentEvent(node_id, valid_kind, component[:64], message[:MAX_MESSAGE_LENGTH], cause_id))

    def forget(self, node_id: str) -> None:
        """Discard all observations and pending updates of a node that left its cluster."""
        self._unwritten.pop(node_id, None)
        self._written.pop(node_id, None)
        self._forgotten_ids.add(node_id)
        self._pending = deque(update for update in self._pending if update.node_id != node_id)
        self._causes.forget(node_id)
        self.returning.record_progress(node_id)

    def forget_subjects(self, node_id: str, identities: frozenset[Identity]) -> None:
        """Discard the outdated status reports of the items, such as containers, that a node will run again.

        The items have no observation until the agent reports them again. Updates that arrived after the round read the
        state are kept.
        """
        self._written[node_id] = MappingProxyType(drop_void_observations(self.get_for_node(node_id), identities))

    async def flush(self) -> None:
        """Write the updates that are pending now to the database, and wake the affected clusters.

        The batch size is halved after each rejected batch, until the update at fault is alone and can be dropped. A
        database outage raises an error and keeps the updates.
        """
        async with self._flush_lock:
            remaining = len(self._pending)
            limit = MAX_BATCH_UPDATES
            while remaining > 0 and self._pending:
                size = min(limit, len(self._pending))
                if await self._write_batch(size):
                    remaining = remaining - size
                    limit = min(2 * size, MAX_BATCH_UPDATES)
                else:
                    limit = size // 2

    async def _write_batch(self, size: int) -> bool:
        """Write the oldest `size` updates. Return False if they are pending again because one of them is at fault."""
        batch = [self._pending.popleft() for _ in range(size)]
        self._forgotten_ids.clear()
        try:
            clusters = await self._store.write_relaxed(partial(write_updates, batch=batch, at=self._clock.now()))
        except BaseException as error:
            is_rejected = isinstance(error, Exception) and not is_outage(error)
            if is_rejected and size == 1:
                self._drop_update(batch[0], error)
                return True
            self._pending.extendleft(update for update in reversed(batch) if update.node_id not in self._forgotten_ids)
            if is_rejected:
                return False
            raise
        self._expose_written(batch)
        self._feed.publish("events")
        for cluster in sorted(clusters):
            self.wake(cluster)
        return True

    def _drop_update(self, update: ObservationChange | AgentEvent, error: BaseException) -> None:
        """Log and count an update that cannot be stored."""
        if isinstance(update, ObservationChange):
            self._remove_unwritten(update.node_id, [update.current])
            kind = ReportKind.STATUS
            subject = update.current.name
        else:
            kind = ReportKind.EVENT
            subject = update.kind
        self.count_dropped(kind)
        _log.error(
            "dropping a report that the database rejects",
            node=update.node_id,
            kind=kind.value,
            subject=subject[:80],
            error=repr(error)[:MAX_MESSAGE_LENGTH],
        )

    def _expose_written(self, batch: Sequence[ObservationChange | AgentEvent]) -> None:
        """Make a batch of agent observations visible to the cache's readers, once it is in the database."""
        updates: dict[str, dict[Identity, Observation]] = {}
        for update in batch:
            if isinstance(update, ObservationChange) and update.node_id not in self._forgotten_ids:
                updates.setdefault(update.node_id, {})[_share_identity(update.current.identity)] = update.current
        for node_id, observations in updates.items():
            self._written[node_id] = MappingProxyType({**self.get_for_node(node_id), **observations})
            self._remove_unwritten(node_id, observations.values())

    def _remove_unwritten(self, node_id: str, observations: Iterable[Observation]) -> None:
        """Stop tracking observations that have left the queue. Newer ones of the same subjects stay."""
        unwritten = self._unwritten.get(node_id, {})
        for observation in observations:
            if unwritten.get(observation.identity) is observation:
                del unwritten[observation.identity]
        if not unwritten:
            self._unwritten.pop(node_id, None)
            self.returning.record_progress(node_id)

    async def close(self) -> None:
        """Stop the background writer and write the remaining updates."""
        self.returning.close()
        with suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT_SECONDS):
                await self._background.wait_idle()
        await self._background.close()
        await self.flush()

    def _add_observation(self, node_id: str, observation: Observation) -> None:
        """Queue an agent's status report on one item, unless it is stale, unchanged or over the node's item limit."""
        identity = observation.identity
        written = self.get_for_node(node_id)
        unwritten = self._unwritten.get(node_id, _NO_OBSERVATIONS)
        previous = unwritten.get(identity) or written.get(identity)
        # An agent numbers all reports of a session with one counter.
        if observation.sequence > self._sequences.get(node_id, -1):
            self._sequences[node_id] = observation.sequence
        elif previous is not None:
            return
        if previous is None and len(written) + len(unwritten) >= MAX_SUBJECTS:
            self.count_dropped(ReportKind.STATUS)
            _log.warning(
                "node reports too many items, dropping a status report", node=node_id, subject=observation.name[:80]
            )
            return
        if not observation.has_same_content(previous):
            self._unwritten.setdefault(node_id, {})[identity] = observation
            self._enqueue_update(
                ObservationChange(node_id, previous, observation, self._causes.get_cause_id(node_id, observation.name))
            )

    def _enqueue_update(self, update: ObservationChange | AgentEvent) -> None:
        """Queue an agent's observation or event for the database, and start the background writer if it is idle."""
        self._pending.append(update)
        if not self._is_flushing:
            self._is_flushing = True
            self._background.start(self._flush_until_empty(), "write observations")

    async def _flush_until_empty(self) -> None:
        """Write the pending updates after a short delay, and repeat until none are left."""
        delay = self._batch_seconds
        try:
            while self._pending:
                await asyncio.sleep(delay)
                delay = await self._try_flush()
        finally:
            self._is_flushing = False

    async def _try_flush(self) -> float:
        """Write the pending updates, and return the seconds to wait before the next attempt."""
        try:
            await self.flush()
        except Exception:
            _log.exception("cannot store node status reports, will retry")
            return RETRY_SECONDS
        return self._batch_seconds


@lru_cache(maxsize=4096)
def _share_identity(identity: Identity) -> Identity:
    """Return one shared tuple for equal identities. Most nodes report the same subjects."""
    return identity


def _read_observations(repositories: Repositories) -> dict[str, Mapping[Identity, Observation]]:
    """Read the stored observations by node ID, except those of actions.

    The result of an action is not stored, so the agent must resend it.
    """
    node_ids = [node.id for node in repositories.nodes.all()]
    by_node = dict[str, Mapping[Identity, Observation]]()
    for first in range(0, len(node_ids), LOAD_BATCH_NODES):
        stored = repositories.observations.list_for_nodes(node_ids[first : first + LOAD_BATCH_NODES])
        for node_id, observations in stored.items():
            by_node[node_id] = MappingProxyType(
                {_share_identity(item.identity): item for item in observations if item.subject is not Subject.ACTION}
            )
    return by_node
