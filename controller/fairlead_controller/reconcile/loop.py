"""The reconcile loop: read the state, plan moves, store them and notify the sessions.

Each cluster has one task, which the first `wake` starts and the cluster's deletion ends. The task is idle, waits for
its turn (`rate_limit`), runs a round, or backs off after a failed round. It does not poll: API calls, agent reports,
other clusters and deadlines wake it. The loop is level-triggered. A round acts on the current state rather than on
events, so it can be repeated or interrupted at any point, and many wake-ups need only one round.

These races shape a round:

- A wake-up can arrive during a round. The signal is cleared before the state is read, so another round follows.
- A user, or the round of another cluster, can change the database during planning. Planning a large cluster is slow, so
  it holds no transaction. Instead, `write_round` checks that the cluster, the claims and the assignments are unchanged.
  Otherwise it stores nothing, and the round is planned again.
- Agents and watchers must never see a change that the database could still reject. They are therefore notified only
  after the commit. If the controller crashes in between, each agent receives its assignment when it reconnects.

A round that finds a failed update ends with its undo, which is a new revision. An error there repeats the round.

The timers for drains, outages and connectivity checks are in memory, so a restart of the controller restarts them. A
restored database is planned, but no round is stored until an admin confirms the restore.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from typing import Protocol

import structlog

from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.concurrency.offload import run_planner
from fairlead_controller.fleet_state.events import CauseTracker
from fairlead_controller.model.cluster_state import Cluster, ClusterPki, ClusterState
from fairlead_controller.model.event import Event
from fairlead_controller.model.invalidation import Identity
from fairlead_controller.model.node import Fleet, Node
from fairlead_controller.model.operation import Operation, Step
from fairlead_controller.pki.cluster import read_cluster_pki
from fairlead_controller.plan.memo import discard_former_revisions
from fairlead_controller.plan.operations.node_waves import get_wave_deadline
from fairlead_controller.plan.operations.restore.lost_nodes import plan_cleanup
from fairlead_controller.plan.placement.outages import Outage, find_outages, get_grace_seconds
from fairlead_controller.plan.rollout import prefetch
from fairlead_controller.plan.status.restored_health import get_verify_deadline
from fairlead_controller.reconcile.adoption import overlay_reported_assignments
from fairlead_controller.reconcile.concern_events import ConcernHistory, ConcernUpdate, compute_concern_update
from fairlead_controller.reconcile.lost_nodes import list_lost_nodes, write_cleanup
from fairlead_controller.reconcile.node_removal import ConditionTimers, get_drain_deadline
from fairlead_controller.reconcile.operations import (
    ConnectivityWaitTimers,
    StepTimers,
    WakeScheduler,
    get_connectivity_deadline,
)
from fairlead_controller.reconcile.prefetch import ImagePrefetcher
from fairlead_controller.reconcile.rate_limit import RoundRateLimiter
from fairlead_controller.reconcile.recovery import read_recovered_fleet
from fairlead_controller.reconcile.restored_objects import RestoreInspector
from fairlead_controller.reconcile.round import RoundPlan, compute_round_progress, plan_round
from fairlead_controller.reconcile.round_storage import OutdatedError, RoundResult, write_round
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.wiring.ports import AheadAgent, Clock, Instructions, ObservationView, Sessions
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.util.supervisor import Supervisor

_SLOW_RECHECK_SECONDS = 30.0
"""No agent update starts a round when a node stops being slow or silent."""

UndoUpdate = Callable[[Operation, Sequence[Step]], Awaitable[None]]
"""Ends a failed update and starts its undo. The steps are those of the round that found the failure."""


class MutableObservationView(ObservationView, Protocol):
    """Access to the states that agents last reported for their nodes, with methods to discard them."""

    def forget(self, node_id: str) -> None:
        """Discard all status reports of a node that left its cluster."""

    def forget_subjects(self, node_id: str, identities: frozenset[Identity]) -> None:
        """Discard the outdated status reports of the items, such as containers, that a node will run again."""


class WakeSignal:
    """Wakes the reconcile loop of one cluster. Multiple signals before the next round are coalesced."""

    def __init__(self) -> None:
        self._event = asyncio.Event()
        self._cause_id = 0

    @property
    def is_set(self) -> bool:
        """Whether another reconcile round of the cluster has been requested."""
        return self._event.is_set()

    def set(self, cause_id: int) -> None:
        """Request a reconcile round of the cluster. `cause_id` is the ID of the event that caused the request, or 0."""
        self._cause_id = cause_id or self._cause_id
        self._event.set()

    async def wait(self) -> None:
        """Wait until a reconcile round has been requested."""
        await self._event.wait()

    def consume(self) -> int:
        """Clear all requests so far, and return the ID of the latest event that caused one, or 0."""
        self._event.clear()
        return self._cause_id


@dataclass(frozen=True)
class _RoundTimes:
    """The time of a round and the state of the cluster's timers. See `write_round` for the two start times."""

    now: float
    awaited_since: float
    draining_since: Mapping[str, float]
    concerns: ConcernUpdate
    outage_deadlines: Sequence[float]
    expired_outages: Sequence[Outage]


class ClusterReconciler:
    """Runs one reconcile loop per cluster. Implements `ports.Reconciler`."""

    def __init__(
        self,
        *,
        store: Store,
        feed: ChangeFeed,
        clock: Clock,
        sessions: Sessions,
        observations: MutableObservationView,
        causes: CauseTracker,
        instructions: Instructions | None = None,
        supervisor: Supervisor | None = None,
    ) -> None:
        self._store = store
        self._feed = feed
        self._clock = clock
        self._sessions = sessions
        self._observations = observations
        self._causes = causes
        self._step_timers = StepTimers(clock.now)
        self._connectivity_timers = ConnectivityWaitTimers(clock.now)
        self._drain_timers = ConditionTimers(clock.now)
        self._outage_timers = ConditionTimers(clock.now)
        self._concern_histories: dict[str, ConcernHistory] = {}
        self._started_at = clock.now()
        self._signals: dict[str, WakeSignal] = {}
        self._reported_failures: dict[str, str] = {}
        self._rate_limiter = RoundRateLimiter()
        # A round and a progress request take turns, so that the second reuses what the first has memoized.
        self._planning_locks: defaultdict[str, asyncio.Lock] = defaultdict(asyncio.Lock)
        self._background = BackgroundTasks(supervisor)
        self._wake_scheduler = WakeScheduler(clock.now, self.wake, self._background)
        self._prefetcher = ImagePrefetcher(instructions, self.wake, self._background) if instructions else None
        self._restore_inspector = RestoreInspector(store, instructions, self.wake, self._background)
        self._undo_update: UndoUpdate | None = None

    def on_update_failed(self, undo_update: UndoUpdate) -> None:
        """Register the undo of failed updates. It plans and accepts a revision, which only the API's actions can do."""
        self._undo_update = undo_update

    async def start(self) -> None:
        """Schedule a first round for every cluster. In a large fleet, idle clusters let the agents reconnect first."""
        operations, self._rate_limiter.fleet_size = await self._store.read(
            lambda repositories: (
                {
                    cluster.name: repositories.operations.list_running(cluster.name)
                    for cluster in repositories.clusters.all()
                },
                len(repositories.nodes.all()),
            )
        )
        for name, running in operations.items():
            if not running:
                self._rate_limiter.wait_for_agents(name)
            self.wake(name)

    async def close(self) -> None:
        """Stop all reconcile loops."""
        await self._background.close()

    def wake(self, cluster: str, cause_id: int = 0, *, is_urgent: bool = False) -> None:
        """Schedule a round for the cluster, and start its loop if it is not running.

        An urgent round, or one with a cause such as an accepted revision, waits for no other cluster and no agent.
        """
        if cause_id or is_urgent:
            self._rate_limiter.expedite(cluster)
        if cluster not in self._signals:
            self._signals[cluster] = WakeSignal()
            self._background.supervise(f"reconcile cluster {cluster}", partial(self._run_cluster_loop, cluster))
        self._signals[cluster].set(cause_id)

    async def read_state(self, cluster: Cluster) -> ClusterState:
        """Return the cluster's state from one consistent store read, with the current observations and sessions."""
        fleet, pki, assignments = await self._store.read(
            partial(_read_planner_inputs, name=cluster.name, ahead=self._sessions.get_ahead_agents())
        )
        observed = {node_id: self._observations.get_for_node(node_id) for node_id in assignments}
        reachable = self._sessions.get_reachable_ids()
        connected = replace(
            fleet,
            reachable=reachable,
            observed_only=self._sessions.get_connected_ids() - reachable,
            slow=self._sessions.get_slow_ids(),
            silent=self._sessions.get_silent_ids(),
        )
        images = self._prefetcher.get_status(cluster) if self._prefetcher else None
        return ClusterState(
            cluster,
            connected,
            pki,
            overlay_reported_assignments(assignments, self._sessions.get_ahead_agents()),
            observed,
            images,
        )

    async def get_operation_progress(self, operation: Operation) -> tuple[Operation, tuple[Step, ...]]:
        """Return the operation with its current steps. There are no steps once its cluster has been deleted."""
        cluster = await self._store.read(lambda repositories: repositories.clusters.get(operation.cluster))
        if cluster is None:
            return operation, ()
        state = await self.read_state(cluster)
        async with self._planning_locks[cluster.name]:
            progress = await run_planner(state, compute_round_progress, state)
        return operation, self._step_timers.stamp_steps(cluster.name, progress.steps)

    async def _run_cluster_loop(self, name: str) -> None:
        """Reconcile a cluster each time its wake signal is set, until the cluster is deleted."""
        signal = self._signals[name]
        while True:
            await signal.wait()
            try:
                async with self._rate_limiter.take_turn(name):
                    exists = await self._run_round(name, signal.consume())
            except Exception as error:
                signal.set(0)  # the restarted loop repeats the round
                await self._report_failure(name, error)
                raise
            self._reported_failures.pop(name, None)
            if not exists and not signal.is_set:
                del self._signals[name]
                self._planning_locks.pop(name, None)
                return

    async def _run_round(self, name: str, cause_id: int) -> bool:
        """Plan and store one reconcile round, and return whether the cluster still exists."""
        started_at = asyncio.get_running_loop().time()
        cluster, running, lost = await self._store.read(
            lambda repositories: (
                repositories.clusters.get(name),
                repositories.operations.list_running(name),
                list_lost_nodes(repositories, name),
            )
        )
        await self._clean_up_lost_nodes(name, lost)
        if cluster is None:
            return False
        if self._prefetcher:
            self._prefetcher.start_revision(cluster, running[0].id if running else "")
        round_plan = await self._plan_round(cluster)
        if round_plan.state.fleet.unconfirmed:
            self._step_timers.stamp_steps(name, round_plan.progress.steps)
            return True
        times = await self._update_timers(round_plan, running)
        try:
            result = await self._store_round(round_plan, cause_id, times)
        except OutdatedError:
            self.wake(name)
            return True
        if self._prefetcher:
            with structlog.contextvars.bound_contextvars(request=result.request):
                self._prefetcher.sync_tasks(name, prefetch.list_images_to_prefetch(round_plan.state))
        self._concern_histories[name] = times.concerns.history
        self._step_timers.stamp_steps(name, round_plan.progress.steps)
        self._propagate_result(name, result)
        self._pace_next_round(round_plan, result, asyncio.get_running_loop().time() - started_at)
        self._restore_inspector.start_if_needed(round_plan.state)
        self._wake_scheduler.schedule(name, _find_next_deadline(round_plan, result, times))
        if result.failed_update and self._undo_update:
            await self._undo_update(result.failed_update, round_plan.progress.steps)
        return not result.is_cluster_deleted

    async def _update_timers(self, round_plan: RoundPlan, running: Sequence[Operation]) -> _RoundTimes:
        """Start a timer for each wait that this round found, and stop the timers of the waits that have ended."""
        state = round_plan.state
        name = state.cluster.name
        now = self._clock.now()
        awaited_since = self._connectivity_timers.update(name, round_plan.has_pending_connectivity(running))
        history = self._concern_histories.get(name, ConcernHistory())
        concerns = await run_planner(state, compute_concern_update, state, history, now, self._started_at)
        draining_since = self._drain_timers.update(name, (drain.node.id for drain in round_plan.drains))
        outages = find_outages(state, running)
        unreachable_since = self._outage_timers.update(name, (outage.key for outage in outages))
        grace_ends = {
            outage.key: unreachable_since[outage.key] + get_grace_seconds(state, outage) for outage in outages
        }
        expired = [outage for outage in outages if grace_ends[outage.key] <= now]
        return _RoundTimes(now, awaited_since, draining_since, concerns, tuple(grace_ends.values()), expired)

    async def _store_round(self, round_plan: RoundPlan, cause_id: int, times: _RoundTimes) -> RoundResult:
        """Store a round in one transaction. Raises `OutdatedError` if the database changed during planning."""
        return await self._store.write(
            partial(
                write_round,
                round_plan=round_plan,
                cause_id=cause_id,
                at=times.now,
                awaited_since=times.awaited_since,
                draining_since=times.draining_since,
                events=times.concerns.events,
                expired=times.expired_outages,
            )
        )

    def _pace_next_round(self, round_plan: RoundPlan, result: RoundResult, round_seconds: float) -> None:
        """Set how long the cluster's next round waits after it is requested."""
        name = round_plan.state.cluster.name
        if not result.needs_follow_up:
            self._rate_limiter.rest(name, round_seconds, bool(result.running))
        elif round_plan.is_partial:
            self._rate_limiter.expedite(name)
        else:
            self._rate_limiter.wait_for_delivery(name, len(result.touched))

    async def _plan_round(self, cluster: Cluster) -> RoundPlan:
        """Read a cluster's state and plan its next round, on a worker thread if the cluster is large."""
        state = await self.read_state(cluster)
        self._rate_limiter.fleet_size = len(state.fleet.nodes)
        async with self._planning_locks[cluster.name]:
            round_plan = await run_planner(state, plan_round, state)
        discard_former_revisions(cluster.name, cluster.revision)
        return round_plan

    async def _clean_up_lost_nodes(self, name: str, lost: tuple[tuple[Node, Assignment], ...]) -> None:
        """Store and send the next cleanup step of the connected nodes that a restore of this cluster left out."""
        observed = {}
        for node, assignment in lost:
            if node.id not in self._sessions.get_reachable_ids():
                continue
            observations = self._observations.get_for_node(node.id)
            if plan_cleanup(node, assignment, observations) != assignment:
                observed[node.id] = observations
        if not observed:
            return
        result = await self._store.write(partial(write_cleanup, cluster=name, observed=observed, at=self._clock.now()))
        for node_id in sorted(result.finished):
            self._observations.forget(node_id)
        for node_id in sorted(result.touched):
            self._sessions.push_assignment(node_id, "")
        for node_id in sorted(result.removed):
            self._sessions.forget(node_id)
        if result.finished:
            self._feed.publish("events")
            self._wake_other_clusters(name)

    def _propagate_result(self, name: str, result: RoundResult) -> None:
        """Notify the caches, agents, watchers and other clusters of a reconcile round's changes, in a fixed order."""
        for started in result.started_moves:
            self._causes.record(started.move.node_id, started.move.component, started.event_id)
        for node_id in sorted(result.released):
            self._observations.forget(node_id)
        for node_id, identities in result.forgotten.items():
            self._observations.forget_subjects(node_id, identities)
        for node_id in sorted(result.touched - result.removed):
            self._sessions.push_assignment(node_id, result.request)
        for node_id in sorted(result.removed):
            self._sessions.forget(node_id)
        for operation in result.operations:
            self._feed.publish(f"operation/{operation.id}")
        if result.has_new_events:
            self._feed.publish("events")
        if result.released:
            self._wake_other_clusters(name)
        if result.is_cluster_deleted:
            self._step_timers.forget(name)
            self._concern_histories.pop(name, None)
        elif result.needs_follow_up:
            self.wake(name)

    def _wake_other_clusters(self, name: str) -> None:
        """Wake all other clusters, which may be waiting for the nodes that this cluster released."""
        for other in [cluster for cluster in self._signals if cluster != name]:
            self.wake(other)

    async def _report_failure(self, name: str, error: Exception) -> None:
        """Record an event for a failed round, unless the failure is a repeat."""
        message = f"Reconciling cluster {name} failed and will be retried: {type(error).__name__}: {error}"[:500]
        if message != self._reported_failures.get(name):
            event = Event("reconcile-failed", message, name)
            with suppress(FairleadError):  # the supervisor logs the round's error
                await self._store.write(lambda repositories: repositories.events.append(event, self._clock.now()))
                self._reported_failures[name] = message
                self._feed.publish("events")


def _find_next_deadline(round_plan: RoundPlan, result: RoundResult, times: _RoundTimes) -> float:
    """Return the Unix time at which a timeout requires the next round, or infinity."""
    deadlines = [*times.outage_deadlines, get_wave_deadline(round_plan.state, times.now)]
    phased = round_plan.state.cluster.phased
    if phased and result.running:
        deadlines.append(get_verify_deadline(round_plan.state, phased))
    fleet = round_plan.state.fleet
    if (result.running or fleet.silent) and fleet.has_slow_member(round_plan.state.cluster.name):
        deadlines.append(times.now + _SLOW_RECHECK_SECONDS)
    for operation in result.running:
        deadlines.append(get_connectivity_deadline(round_plan.state, operation, times.awaited_since))
        deadlines.extend(get_drain_deadline(drain, times.draining_since, operation) for drain in round_plan.drains)
    upcoming = [deadline for deadline in deadlines if deadline > times.now]
    return min([times.concerns.due, *upcoming])


def _read_planner_inputs(
    repositories: Repositories, name: str, ahead: Mapping[str, AheadAgent]
) -> tuple[Fleet, ClusterPki, Mapping[str, Assignment]]:
    """Read the fleet, the cluster's PKI and the assignments of the cluster's nodes and of all free nodes.

    Free nodes are included because a node's revision keeps increasing from one cluster to the next.
    """
    record = repositories.fleets.get()
    unconfirmed = record is not None and record.restored_at > 0
    fleet = Fleet(repositories.nodes.all(), repositories.claims.all(), unconfirmed=unconfirmed)
    if unconfirmed:  # plans show the state after the confirmation, and no round is stored until then
        fleet = read_recovered_fleet(repositories, ahead).fleet
    other_cluster_ids = {claim.node_id for claim in fleet.claims if claim.cluster != name}
    assignments = repositories.assignments.get_many(node.id for node in fleet.nodes if node.id not in other_cluster_ids)
    return fleet, read_cluster_pki(repositories, name), assignments
