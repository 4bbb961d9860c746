"""Looks at the fleet's concerns periodically, and sends what `decisions` decides.

A round first exchanges the record of sent messages with the holders, so a restored controller decides on the newest
record. It stores an alert before it sends the message, and stores the delivery afterward. Only a crash between those
two steps repeats a message. This task is the only writer of the record. While the database rejects writes, as on a full
disk, the record stays in memory and on the holders, and messages are still sent.

Without a destination, a round is one read of the database.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Awaitable, Callable, Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial

from fairlead_controller.api.core import Core
from fairlead_controller.fleet_state.activities import read_activities
from fairlead_controller.fleet_state.copy_holders import find_own_node
from fairlead_controller.model.applications import ApplicationStatus
from fairlead_controller.model.backups.volumes import VolumeInventory
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.notifications import (
    SETTINGS_TOPIC,
    ConcernKey,
    Destination,
    NotificationSettings,
    NotificationState,
    Silence,
    Tier,
    Topic,
)
from fairlead_controller.notifications.decisions.alerts import open_alerts, update_alerts
from fairlead_controller.notifications.decisions.findings import ClusterInputs, collect_findings, list_dependent_sites
from fairlead_controller.notifications.decisions.maintenance import Maintenance, find_maintenance
from fairlead_controller.notifications.decisions.messages import Update, build_delivery
from fairlead_controller.notifications.decisions.records import convert_incidents, split_alerts
from fairlead_controller.notifications.decisions.timers import (
    MAINTENANCE_DELAY_SECONDS,
    Timers,
    advance_timers,
    list_sightings,
    restart_delays,
    start_timers,
)
from fairlead_controller.notifications.decisions.updates import (
    Attempt,
    adjust_destinations,
    is_ready,
    list_updates,
    record_deliveries,
)
from fairlead_controller.notifications.delivery import deliver, record_outcomes
from fairlead_controller.notifications.holders import Fleet, HolderAlarms
from fairlead_controller.plan.operations.restore.progress import is_running
from fairlead_controller.plan.status.checks import NODE_UNREACHABLE, get_tier
from fairlead_controller.plan.status.dns_concerns import list_hostnames, predict_dns_change
from fairlead_controller.plan.status.volumes_at_risk import VolumeAtRisk, describe_volumes_at_risk, list_volumes_at_risk
from fairlead_controller.store.errors import StorageFault
from fairlead_controller.store.port import Repositories
from fairlead_wire.protocol.notifications import Outcome

INTERVAL_SECONDS = 10.0
MAX_INTERVAL_SECONDS = 30.0
PAUSE_FACTOR = 50
"""In a large fleet, the rounds are further apart, to limit their share of the CPU."""
MAX_COUNTED_SECONDS = 60.0
"""A longer gap between two rounds means that this server was suspended."""
RECONNECT_SECONDS = 45.0
SINGLE_HOLDER_DELAY_SECONDS = 180.0
"""The delay of a message while the only holder's server is running without a connected agent."""
UNDELIVERED_SECONDS = 300.0
"""After every destination of the fleet has failed for this long, Fairlead counts as unable to notify."""


@dataclass(frozen=True)
class _Stored:
    """The inputs of a round that come from the database. `silences` are the active ones."""

    settings: NotificationSettings
    silences: Sequence[Silence]
    state: NotificationState
    fleet: Fleet
    maintenance: Maintenance
    is_unconfirmed: bool
    clusters: Sequence[Cluster]


class Notifier:
    """The background worker that sends notifications.

    A controller with standbys has no holders. Its `require_lease` exits the process unless it is still the leader.
    `completed_rounds` and `is_blocked` show whether it can notify.
    """

    def __init__(
        self,
        core: Core,
        list_concerns: Callable[[], Awaitable[Sequence[Concern]]],
        get_applications: Callable[[str], ApplicationStatus],
        alarms: HolderAlarms,
        uses_holders: bool,
        require_lease: Callable[[], None] | None = None,
        get_volumes: Callable[[str], Awaitable[VolumeInventory]] | None = None,
    ) -> None:
        self._core = core
        self._list_concerns = list_concerns
        self._get_applications = get_applications
        self.alarms = alarms
        self._uses_holders = uses_holders
        self._require_lease = require_lease
        self._get_volumes = get_volumes
        self.completed_rounds = 0
        self._reset()

    def _reset(self) -> None:
        """Forget the previous rounds. The times refer to the uptime of the timers, so they are reset together."""
        self._timers = Timers()
        self._attempts: dict[tuple[str, Topic], Attempt] = {}
        self._marked_failing: set[str] = set()
        self._unsaved: NotificationState | None = None
        self._abandoned_at = -RECONNECT_SECONDS
        self._was_unconfirmed = False
        self._was_cut_off = False
        self.is_blocked = False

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
        read = partial(_read_inputs, now=self._core.clock.now(), get_applications=self._get_applications)
        stored = await self._core.store.read(read)
        if stored is None:
            self._reset()
        else:
            await self._notify(stored, seconds)
        self.completed_rounds += 1

    async def _notify(self, stored: _Stored, seconds: float) -> None:
        previous = self._unsaved or stored.state
        receivers = stored.settings.receivers
        fingerprints = tuple(item.fingerprint for item in receivers)
        state = convert_incidents(await self._exchange(stored, previous), receivers, self._core.clock.now())
        state = await self._look(stored, state, seconds)
        # The nodes return their newer record only after the confirmation, and one round can come too early.
        is_outdated = (
            stored.is_unconfirmed or self._was_unconfirmed
        ) and self._timers.uptime < MAINTENANCE_DELAY_SECONDS
        self._was_unconfirmed = stored.is_unconfirmed
        alerts = state.alerts
        if not is_outdated:
            alerts = tuple(update_alerts(alerts, self._timers, stored.silences, self._core.clock.now()))
        elif any(self._is_observed_site(key) and self._timers.is_due(key) for key in self._timers.findings.present):
            alerts = tuple(open_alerts(alerts, self._timers, stored.silences, self._core.clock.now()))
        alerts = tuple(adjust_destinations(alerts, state.destinations, receivers))
        state = await self._save(previous, replace(state, alerts=alerts, destinations=fingerprints), is_outdated)
        if updates := await self._list_sendable(stored, state, is_outdated):
            delivered = await self._send(updates, stored.fleet.id)
            alerts = tuple(record_deliveries(state.alerts, delivered))
            state = await self._save(state, replace(state, alerts=alerts), is_outdated)
        self.is_blocked = self._are_all_failing(stored.settings.fleet_receivers)
        if state != previous:
            await self._exchange(stored, state)

    async def _look(self, stored: _Stored, state: NotificationState, seconds: float) -> NotificationState:
        """Run the checks and advance the timers. Return the state with the current sightings."""
        clusters = [self._describe_cluster(cluster, stored.settings) for cluster in stored.clusters]
        findings = collect_findings(await self._list_concerns(), clusters)
        now = self._core.clock.now()
        if not self._timers.uptime:
            self._timers = start_timers(state.sightings, now)
        self._notice_reconnection(state)
        alerts = tuple(split_alerts(state.alerts, findings))
        alerted = {alert.key for alert in alerts if not alert.ended_at}
        self._timers = advance_timers(self._timers, findings, stored.maintenance, alerted, seconds)
        return replace(state, alerts=alerts, sightings=list_sightings(self._timers, state.sightings, now))

    def _describe_cluster(self, cluster: Cluster, settings: NotificationSettings) -> ClusterInputs:
        notified = {item.tenant for item in settings.receivers if item.tenant}
        namespaces: dict[str, set[str]] = {}
        for namespace, tenant in cluster.spec.spec.tenant_namespaces.items() if notified else ():
            if f"{cluster.name}/{tenant}" in notified:
                namespaces.setdefault(tenant, set()).add(namespace)
        return ClusterInputs(cluster.name, self._get_applications(cluster.name), is_running(cluster), namespaces)

    def _is_observed_site(self, key: ConcernKey) -> bool:
        """Return whether a concern is a site in a current report. A copy of the controller without nodes has none."""
        status = self._get_applications(key.cluster)
        return get_tier(key.code) is Tier.SITE and status.report is not None and not status.failures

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
        fleet = stored.fleet
        if cluster := fleet.clusters.get(fleet.own_name):
            volumes, sites = await self._assess_loss(cluster, {fleet.own_name})
            fleet = replace(fleet, volumes=describe_volumes_at_risk(volumes), sites=sites)
        return await self.alarms.exchange(state, stored.settings, fleet, is_planned)

    async def _assess_loss(self, cluster: str, nodes: Collection[str]) -> tuple[Sequence[VolumeAtRisk], list[str]]:
        """Return the volumes of these nodes, and the sites that probably fail without the nodes."""
        volumes = list_volumes_at_risk(await self._get_volumes(cluster), nodes) if self._get_volumes else ()
        return volumes, list_dependent_sites(self._get_applications(cluster), nodes, [item.claim for item in volumes])

    async def _list_dependent_sites(self, update: Update) -> list[str]:
        """Return the sites that probably fail with the unreachable nodes in an update's news."""
        present = self._timers.findings.present
        keys = [alert.key for alert in update.news if alert.key.code == NODE_UNREACHABLE and alert.key in present]
        sites = []
        for cluster in sorted({key.cluster for key in keys} - {""}):
            _, names = await self._assess_loss(cluster, {key.node for key in keys})
            sites += names
        return sites

    async def _save(
        self, previous: NotificationState, state: NotificationState, is_outdated: bool
    ) -> NotificationState:
        """Store a changed state, and return it. Only current, changed alerts make it newer than the copies."""
        if state.alerts != previous.alerts and not is_outdated:
            state = replace(state, version=max(self._core.clock.now(), state.version + 1))
        if state != previous or self._unsaved:
            self._unsaved = state
            with suppress(StorageFault):
                await self._core.store.write(lambda repositories: repositories.notifications.put_state(state))
                self._unsaved = None
        return state

    async def _list_sendable(self, stored: _Stored, state: NotificationState, is_outdated: bool) -> list[Update]:
        """Return the updates to send now. Doubts about this controller's role delay all but the news of a site."""
        timers = self._timers
        now = self._core.clock.now()
        receivers = stored.settings.receivers
        pending = [update for item in receivers for update in list_updates(state.alerts, item, timers, stored.silences)]
        self._forget_failures(receivers, pending)
        ready = [update for update in pending if is_ready(update, self._attempts.get(_get_slot(update)), timers, now)]
        if ready and await self.alarms.is_abandoned(state, stored.fleet):
            self._abandoned_at = timers.uptime
        if not is_outdated and timers.uptime - self._abandoned_at >= RECONNECT_SECONDS:
            return ready
        # The holders' agents can also have crashed, which only this controller can report. One crash is likelier.
        delay = SINGLE_HOLDER_DELAY_SECONDS if len(state.holders) == 1 else MAINTENANCE_DELAY_SECONDS
        return [update for update in ready if self._cannot_wait(update, 0.0 if is_outdated else now - delay)]

    def _cannot_wait(self, update: Update, changed_before: float) -> bool:
        is_old = any(alert.changed_at < changed_before for alert in (*update.news, *update.ended))
        return is_old or any(self._is_observed_site(alert.key) for alert in update.news)

    def _forget_failures(self, receivers: Sequence[Destination], pending: Sequence[Update]) -> None:
        """Forget the failed attempts that have nothing left to send, or whose destination has passed a test."""
        tested = self._marked_failing - {item.name for item in receivers if item.failure}
        self._marked_failing -= tested
        retried = {slot for slot in map(_get_slot, pending) if slot[0] not in tested}
        names = {item.name for item in receivers}
        self._attempts = {
            slot: attempt
            for slot, attempt in self._attempts.items()
            if slot in retried or (slot[0] in names and attempt.failing_since is None)
        }

    def _are_all_failing(self, receivers: Sequence[Destination]) -> bool:
        limit = self._timers.uptime - UNDELIVERED_SECONDS
        since = ((name, attempt.failing_since) for (name, _), attempt in self._attempts.items())
        failing = {name for name, uptime in since if uptime is not None and uptime <= limit}
        return bool(receivers) and all(item.name in failing for item in receivers)

    async def _send(self, updates: Sequence[Update], fleet_id: str) -> list[Update]:
        """Send the updates, record the attempts, and return the updates that have arrived."""
        present = self._timers.findings.present
        deliveries = [
            build_delivery(update, present, fleet_id, await self._list_dependent_sites(update)) for update in updates
        ]
        if self._require_lease:
            self._require_lease()
        results = list(zip(updates, await deliver(deliveries), strict=True))
        for update, outcome in results:
            self._record_attempt(update, outcome)
        worst_last = sorted(results, key=lambda result: (bool(result[1].error), bool(result[1].warning)))
        outcomes = {update.destination: outcome for update, outcome in worst_last}
        with suppress(StorageFault):
            await self._core.store.write(partial(record_outcomes, outcomes=outcomes, now=self._core.clock.now()))
            self._marked_failing.update(item.name for item, outcome in outcomes.items() if outcome.error)
        return [update for update, outcome in results if not outcome.error]

    def _record_attempt(self, update: Update, outcome: Outcome) -> None:
        uptime = self._timers.uptime
        previous = self._attempts.get(_get_slot(update))
        since = uptime if previous is None or previous.failing_since is None else previous.failing_since
        attempt = Attempt(uptime, update.changed_at, since if outcome.error else None, outcome.is_unconfirmed)
        self._attempts[_get_slot(update)] = attempt


def _get_slot(update: Update) -> tuple[str, Topic]:
    return update.destination.name, update.topic


def _read_inputs(
    repositories: Repositories, now: float, get_applications: Callable[[str], ApplicationStatus]
) -> _Stored | None:
    """Return the inputs of a round, or None if the fleet has no destination and nothing is left to clean up."""
    settings = repositories.notifications.get_settings()
    state = repositories.notifications.get_state()
    if not (settings.receivers or state.holders or state.alerts or state.incidents):
        return None
    clusters = repositories.clusters.all()
    nodes = {node.id: node for node in repositories.nodes.all() if not node.revoked}
    claims = {nodes[claim.node_id].name: claim.cluster for claim in repositories.claims.all() if claim.node_id in nodes}
    maintenance = find_maintenance(read_activities(repositories, clusters), clusters, list(nodes.values()))
    record = repositories.fleets.get()
    is_unconfirmed = record is not None and record.restored_at > 0
    fleet = Fleet(nodes, claims, find_own_node(repositories), record.id if record else "")
    cluster = next((item for item in clusters if item.name == claims.get(fleet.own_name)), None)
    if cluster and fleet.own:
        hostnames = list_hostnames(get_applications(cluster.name))
        names = repositories.dns_failovers.get(cluster.name).settings.names
        fleet = replace(fleet, dns_advice=predict_dns_change(cluster, fleet.own, hostnames, names))
    return _Stored(settings, settings.list_silences(now), state, fleet, maintenance, is_unconfirmed, clusters)
