"""Looks at the fleet's concerns periodically, and sends what `decisions` decides.

A round first exchanges the record of sent messages with the holders, so a restored controller decides on the newest
record. It stores an incident before it sends the message, and stores the delivery afterward. Only a crash between
those two steps repeats a message. This task is the only writer of the record.

A destination that fails is retried with a growing pause, and at once for a new message. Without a destination, a round
is one read of the database.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from fairlead_controller.api.core import Core
from fairlead_controller.fleet_state.activities import read_activities
from fairlead_controller.fleet_state.copy_holders import find_own_node
from fairlead_controller.model.applications import ApplicationStatus
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.notifications import SETTINGS_TOPIC, ConcernKey, NotificationSettings, NotificationState
from fairlead_controller.notifications.decisions.incidents import (
    PendingMessage,
    list_pending,
    record_deliveries,
    update_incidents,
)
from fairlead_controller.notifications.decisions.maintenance import Maintenance, find_maintenance
from fairlead_controller.notifications.decisions.messages import build_delivery
from fairlead_controller.notifications.decisions.timers import (
    MAINTENANCE_DELAY_SECONDS,
    Timers,
    advance_timers,
    restart_delays,
)
from fairlead_controller.notifications.delivery import deliver, record_errors
from fairlead_controller.notifications.holders import Fleet, HolderAlarms
from fairlead_controller.plan.operations.restore.progress import is_running
from fairlead_controller.plan.status.application_concerns import WORKLOAD_NOT_READY
from fairlead_controller.plan.status.checks import APPLICATION_CODES, CODES_SKIPPED_BY_RESTORE
from fairlead_controller.store.port import Repositories

INTERVAL_SECONDS = 10.0
MAX_INTERVAL_SECONDS = 30.0
PAUSE_FACTOR = 50
"""In a large fleet, the rounds are further apart, to limit their share of the CPU."""
MAX_COUNTED_SECONDS = 60.0
"""A longer gap between two rounds means that this server was suspended."""
MIN_RETRY_SECONDS = 30.0
MAX_RETRY_SECONDS = 600.0
RECONNECT_SECONDS = 45.0
SINGLE_HOLDER_DELAY_SECONDS = 180.0
"""The delay of a message while the only holder's server is running without a connected agent."""


@dataclass(frozen=True)
class _Stored:
    """The inputs of a round that come from the database."""

    settings: NotificationSettings
    state: NotificationState
    fleet: Fleet
    maintenance: Maintenance
    is_unconfirmed: bool
    clusters: Sequence[Cluster]


class Notifier:
    """The background worker that sends notifications.

    A controller with standbys has no holders. Its `require_lease` exits the process unless it is still the leader.
    """

    def __init__(
        self,
        core: Core,
        list_concerns: Callable[[], Awaitable[Sequence[Concern]]],
        get_applications: Callable[[str], ApplicationStatus],
        alarms: HolderAlarms,
        uses_holders: bool,
        require_lease: Callable[[], None] | None = None,
    ) -> None:
        self._core = core
        self._list_concerns = list_concerns
        self._get_applications = get_applications
        self.alarms = alarms
        self._uses_holders = uses_holders
        self._require_lease = require_lease
        self._reset()

    def _reset(self) -> None:
        """Forget the previous rounds. The times refer to the uptime of the timers, so they are reset together."""
        self._timers = Timers()
        self._retry_at: dict[str, float] = {}
        self._abandoned_at = -RECONNECT_SECONDS
        self._was_unconfirmed = False
        self._was_cut_off = False

    async def run(self) -> None:
        """Run rounds until canceled. A change of the settings starts one early, so that the holders learn it."""
        now = asyncio.get_running_loop().time
        pause = INTERVAL_SECONDS
        previous = now()
        feed = self._core.feed
        version = feed.get_version(SETTINGS_TOPIC)
        while True:
            with suppress(TimeoutError):
                async with asyncio.timeout(pause):
                    await feed.wait_for_change(SETTINGS_TOPIC, version)
            version = feed.get_version(SETTINGS_TOPIC)
            started = now()
            cpu_started = time.thread_time()
            await self.run_round(min(started - previous, MAX_COUNTED_SECONDS))
            previous = started
            wanted = min(PAUSE_FACTOR * (time.thread_time() - cpu_started), MAX_INTERVAL_SECONDS)
            pause = max(INTERVAL_SECONDS, wanted - (now() - started))

    async def run_round(self, seconds: float) -> None:
        """Look at the concerns `seconds` after the previous round, and send the pending messages."""
        stored = await self._core.store.read(_read_inputs)
        if stored is None:
            self._reset()
            return
        state = await self._exchange(stored, stored.state)
        unchecked = self._list_unchecked(stored.clusters)
        failing = self._list_failing_workloads(stored.clusters)
        concerns = await self._list_concerns()
        self._notice_reconnection(state)
        self._timers = advance_timers(
            self._timers,
            concerns,
            stored.maintenance,
            state.incidents,
            seconds,
            unchecked,
            failing,
            stored.fleet.own_name,
        )
        # The nodes return their newer record only after the confirmation, and one round can come too early.
        may_be_outdated = stored.is_unconfirmed or self._was_unconfirmed
        self._was_unconfirmed = stored.is_unconfirmed
        if may_be_outdated and self._timers.uptime < MAINTENANCE_DELAY_SECONDS:
            await self._save(stored.state, state)
            return
        now = self._core.clock.now()
        incidents = update_incidents(state.incidents, self._timers, stored.settings, now)
        if any(now in (incident.opened_at, incident.resolved_at) for incident in incidents):
            self._retry_at.clear()
        state = await self._save(stored.state, replace(state, incidents=incidents))
        if pending := await self._list_sendable(stored, state):
            state = await self._send(stored.settings, state, pending)
        if state != stored.state:
            await self._exchange(stored, state)

    def _list_unchecked(self, clusters: Sequence[Cluster]) -> set[tuple[str, str]]:
        """Return the cluster and the code of each check that cannot find its concerns now."""
        unchecked: set[tuple[str, str]] = set()
        for cluster in clusters:
            if is_running(cluster):
                unchecked.update((cluster.name, code) for code in CODES_SKIPPED_BY_RESTORE)
            if self._get_applications(cluster.name).report is None:
                unchecked.update((cluster.name, code) for code in APPLICATION_CODES)
        return unchecked

    def _list_failing_workloads(self, clusters: Sequence[Cluster]) -> set[ConcernKey]:
        """Return the keys of the failing workloads, including those whose concern is replaced by that of a site."""
        return {
            ConcernKey(WORKLOAD_NOT_READY, cluster.name, workload.name)
            for cluster in clusters
            if (report := self._get_applications(cluster.name).report)
            for workload in report.workloads
            if workload.state.is_failing
        }

    def _notice_reconnection(self, state: NotificationState) -> None:
        """Restart the delays when a network partition ends, because the agents reconnect one after another."""
        is_cut_off = self.alarms.is_cut_off(state)
        if self._was_cut_off and not is_cut_off:
            self._timers = restart_delays(self._timers)
            self._abandoned_at = self._timers.uptime
        self._was_cut_off = is_cut_off

    async def _exchange(self, stored: _Stored, state: NotificationState) -> NotificationState:
        if not self._uses_holders or stored.is_unconfirmed:
            return state
        is_planned = stored.fleet.own_name in stored.maintenance.nodes | self._timers.maintenance.nodes
        return await self.alarms.exchange(state, stored.settings, stored.fleet, is_planned)

    async def _save(self, previous: NotificationState, state: NotificationState) -> NotificationState:
        """Store a changed state, and return it. Only a change of the incidents makes it newer than the copies."""
        if state.incidents != previous.incidents:
            state = replace(state, version=max(self._core.clock.now(), state.version + 1))
        if state != previous:
            await self._core.store.write(lambda repositories: repositories.notifications.put_state(state))
        return state

    async def _list_sendable(self, stored: _Stored, state: NotificationState) -> list[PendingMessage]:
        uptime = self._timers.uptime
        receivers = stored.settings.receivers
        names = [item.name for item in receivers if not item.failure or self._retry_at.get(item.name, 0.0) <= uptime]
        silences = [item for item in stored.settings.silences if item.until > self._core.clock.now()]
        pending = list_pending(state.incidents, self._timers, names, silences)
        if pending and await self.alarms.is_abandoned(state, stored.fleet):
            self._abandoned_at = uptime
        if uptime - self._abandoned_at >= RECONNECT_SECONDS:
            return pending
        # The holders' agents can also have crashed, which only this controller can report. One crash is likelier.
        delay = SINGLE_HOLDER_DELAY_SECONDS if len(state.holders) == 1 else MAINTENANCE_DELAY_SECONDS
        limit = self._core.clock.now() - delay
        return [message for message in pending if state.incidents[message.index].opened_at < limit]

    async def _send(
        self, settings: NotificationSettings, state: NotificationState, pending: list[PendingMessage]
    ) -> NotificationState:
        if self._require_lease:
            self._require_lease()
        by_name = {item.name: item for item in settings.receivers}
        deliveries = [build_delivery(state.incidents[item.index], by_name[item.destination].url) for item in pending]
        results = list(zip(pending, await deliver(deliveries), strict=True))
        delivered = [message for message, outcome in results if not outcome.error]
        state = await self._save(state, replace(state, incidents=record_deliveries(state.incidents, delivered)))
        now = self._core.clock.now()
        errors = {by_name[message.destination]: outcome.error for message, outcome in results}
        await self._core.store.write(partial(record_errors, errors=errors, now=now))
        for item in (item for item, error in errors.items() if error):
            pause = min(max(now - (item.failing_since or now), MIN_RETRY_SECONDS), MAX_RETRY_SECONDS)
            self._retry_at[item.name] = self._timers.uptime + pause
        return state


def _read_inputs(repositories: Repositories) -> _Stored | None:
    """Return the inputs of a round, or None if the fleet has no destination and nothing is left to clean up."""
    settings = repositories.notifications.get_settings()
    state = repositories.notifications.get_state()
    if not (settings.receivers or state.holders or state.incidents):
        return None
    clusters = repositories.clusters.all()
    nodes = {node.id: node for node in repositories.nodes.all() if not node.revoked}
    claims = {nodes[claim.node_id].name: claim.cluster for claim in repositories.claims.all() if claim.node_id in nodes}
    maintenance = find_maintenance(read_activities(repositories, clusters), clusters, list(nodes.values()))
    record = repositories.fleets.get()
    is_unconfirmed = record is not None and record.restored_at > 0
    fleet = Fleet(nodes, claims, find_own_node(repositories))
    return _Stored(settings, state, fleet, maintenance, is_unconfirmed, clusters)
