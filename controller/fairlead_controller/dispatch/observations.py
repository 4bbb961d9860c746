"""Caches the latest observation of each subject in memory and writes updates to the database in batches.

Stale updates are dropped: those from an older session, and those with a lower sequence number in the same session. An
update becomes visible and wakes the node's cluster only after it is written, so the event log is in causal order.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from functools import partial
from types import MappingProxyType

import structlog

from fairlead_controller.background import BackgroundTasks
from fairlead_controller.dispatch.agent_updates import AgentEvent, ObservationChange, write_updates
from fairlead_controller.events import CauseTracker
from fairlead_controller.feed import ChangeFeed
from fairlead_controller.model.invalidation import can_discard_on_retry
from fairlead_controller.ports import Clock
from fairlead_controller.store.port import Repositories, Store
from fairlead_wire.protocol.assignment import Observation, Subject

_log = structlog.get_logger(__name__)

Identity = tuple[Subject, str]

BATCH_DELAY_SECONDS = 0.05
RETRY_SECONDS = 1.0
CLOSE_TIMEOUT_SECONDS = 2.0
# A control plane node has objects for each node, tenant and manifest. Far more than that indicates a faulty agent.
MAX_SUBJECTS = 32768
MAX_MESSAGE_LENGTH = 2000
_NO_OBSERVATIONS: Mapping[Identity, Observation] = MappingProxyType({})
_EVENT_KIND_PATTERN = re.compile(r"[a-z][a-z0-9-]{0,63}")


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
        self._store, self._feed, self._clock, self._causes = store, feed, clock, causes
        self._batch_seconds = batch_seconds
        self._accepted: dict[str, dict[Identity, Observation]] = {}
        self._written: dict[str, Mapping[Identity, Observation]] = {}
        self._forgotten_ids: set[str] = set()
        self._epochs: dict[str, int] = {}
        self._sequences: dict[str, dict[Identity, int]] = {}
        self._pending: list[ObservationChange | AgentEvent] = []
        self._background = BackgroundTasks()
        self._is_flushing = False
        self.wake: Callable[[str], None] = lambda cluster: None

    async def load(self) -> None:
        """Load the observations that were stored before this controller started."""

        def read_observations(repositories: Repositories) -> dict[str, dict[Identity, Observation]]:
            node_ids = [node.id for node in repositories.nodes.all()]
            return {
                node_id: {
                    observation.identity: observation
                    for observation in repositories.observations.list_for_node(node_id)
                    if observation.subject
                    is not Subject.ACTION  # its result is not stored, so the agent must resend it
                }
                for node_id in node_ids
            }

        self._accepted = await self._store.read(read_observations)
        self._written = {
            node_id: MappingProxyType(dict(observations)) for node_id, observations in self._accepted.items()
        }

    def get_for_node(self, node_id: str) -> Mapping[Identity, Observation]:
        """Return the node's observations that have been written to the database.

        Unwritten updates are excluded, so that no decision precedes its cause in the event log. The same object is
        returned until the observations change.
        """
        return self._written.get(node_id, _NO_OBSERVATIONS)

    def on_session_started(self, node_id: str, epoch: int) -> None:
        """Reset the node's sequence numbers, and ignore updates from its older sessions from now on."""
        if epoch > self._epochs.get(node_id, 0):
            self._epochs[node_id], self._sequences[node_id] = epoch, {}

    def add_observations(self, node_id: str, epoch: int, observations: Iterable[Observation]) -> None:
        """Accept observations from a session in order, unless the node has a newer session."""
        if epoch < self._epochs.get(node_id, 0):
            return
        for observation in observations:
            self._add_observation(node_id, observation)

    def add_event(self, node_id: str, kind: str, component: str, message: str) -> None:
        """Queue an event that an agent reported for the event log."""
        valid_kind = kind if _EVENT_KIND_PATTERN.fullmatch(kind) else "node-told"
        cause_id = self._causes.get_cause_id(node_id, component)
        self._enqueue_update(AgentEvent(node_id, valid_kind, component[:64], message[:MAX_MESSAGE_LENGTH], cause_id))

    def forget(self, node_id: str) -> None:
        """Discard all observations and pending updates of a node that left its cluster."""
        self._accepted.pop(node_id, None)
        self._written.pop(node_id, None)
        self._forgotten_ids.add(node_id)
        self._pending = [update for update in self._pending if update.node_id != node_id]
        self._causes.forget(node_id)

    def forget_subjects(self, node_id: str, identities: frozenset[Identity]) -> None:
        """Discard the outdated status reports of the items, such as containers, that a node will run again.

        The items have no observation until the agent reports them again. Updates that arrived after the round read the
        state are kept.
        """
        self._accepted[node_id] = _drop_void_observations(self._accepted.get(node_id, {}), identities)
        self._written[node_id] = MappingProxyType(_drop_void_observations(self.get_for_node(node_id), identities))

    async def flush(self) -> None:
        """Write all pending updates to the database and wake the affected clusters."""
        while self._pending:
            batch, self._pending = self._pending, []
            self._forgotten_ids.clear()
            try:
                clusters = await self._store.write_relaxed(partial(write_updates, batch=batch, at=self._clock.now()))
            except BaseException:
                self._pending = batch + self._pending
                raise
            self._expose_written(batch)
            self._feed.publish("events")
            for cluster in sorted(clusters):
                self.wake(cluster)

    def _expose_written(self, batch: Iterable[ObservationChange | AgentEvent]) -> None:
        """Make a batch of agent observations visible to the cache's readers, once it is in the database."""
        updates: dict[str, dict[Identity, Observation]] = {}
        for update in batch:
            if isinstance(update, ObservationChange) and update.node_id not in self._forgotten_ids:
                updates.setdefault(update.node_id, {})[update.current.identity] = update.current
        for node_id, observations in updates.items():
            self._written[node_id] = MappingProxyType({**self.get_for_node(node_id), **observations})

    async def close(self) -> None:
        """Stop the background writer and write the remaining updates."""
        with suppress(TimeoutError):
            async with asyncio.timeout(CLOSE_TIMEOUT_SECONDS):
                await self._background.wait_idle()
        await self._background.close()
        await self.flush()

    def _add_observation(self, node_id: str, observation: Observation) -> None:
        """Queue an agent's status report on one item, unless it is stale, unchanged or over the node's item limit."""
        sequences = self._sequences.setdefault(node_id, {})
        if observation.sequence <= sequences.get(observation.identity, -1):
            return
        accepted = self._accepted.setdefault(node_id, {})
        previous = accepted.get(observation.identity)
        if previous is None and len(accepted) >= MAX_SUBJECTS:
            _log.warning(
                "node reports too many items, dropping a status report", node=node_id, subject=observation.name[:80]
            )
            return
        sequences[observation.identity] = observation.sequence
        if not observation.has_same_content(previous):
            accepted[observation.identity] = observation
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
        "store node status reports"
        try:
            await self.flush()
        except Exception:
            _log.exception("cannot store node status reports, will retry")
            return RETRY_SECONDS
        return self._batch_seconds


def _drop_void_observations(
    observations: Mapping[Identity, Observation], identities: frozenset[Identity]
) -> dict[Identity, Observation]:
    """Return a node's status reports without those that running the items in `identities` again makes outdated."""
    return {
        identity: observation
        for identity, observation in observations.items()
        if identity not in identities or not can_discard_on_retry(observation)
    }
