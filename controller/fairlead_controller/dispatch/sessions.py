"""Tracks the newest session of each node and detects nodes that have missed three heartbeats.

A node's presence is separate from its session. A node is present from its first message until it misses three
heartbeats, even if its stream closes earlier. An agent can therefore restart without making its node unreachable. A
present node is *connected*. It is also *reachable*, unless its session is observe-only.

A node can have two sessions for a moment, because its agent reconnects before the controller notices that the old
stream is broken. Each handshake stores a higher epoch, and the session with the lower epoch is ended, in whichever
order the two register. Until that session has closed, its heartbeats, observations and facts are ignored.

The message callbacks never wait for the database. Handshakes, assignment reads, facts and losses go through batchers,
so thousands of agents that reconnect together need only a few transactions. A node can reconnect while its loss is
queued. The loss is then not recorded.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

from fairlead.agent.v1 import images_pb2, session_pb2
from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.dispatch.agent_updates import write_unreachable_nodes
from fairlead_controller.dispatch.batches import Batcher
from fairlead_controller.dispatch.handshake import (
    AgentHello,
    HandshakeRequest,
    HandshakeResult,
    perform_handshakes,
    update_facts,
)
from fairlead_controller.dispatch.newer_assignments import AheadAgentRegistry, adopt_emptied_node
from fairlead_controller.dispatch.observations import ObservationCache, ReportKind
from fairlead_controller.dispatch.presence import LATE_FRACTION, PresenceTracker
from fairlead_controller.dispatch.seeds import SeedRegistry
from fairlead_controller.dispatch.session import SendSlots, Session
from fairlead_controller.dispatch.slow_nodes import SlowNodes
from fairlead_controller.dispatch.usage import UsageCache
from fairlead_controller.grpc_server.caller import ENROLL_AGAIN_HINT
from fairlead_controller.model.seed import Seed
from fairlead_controller.store.port import Store
from fairlead_controller.wiring.ports import AheadAgent, Clock, FleetImages
from fairlead_wire.protocol.assignment import Assignment, Observation
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.flexible_timeout import timeout_unless_slow
from fairlead_wire.protocol.usage import Usage
from fairlead_wire.reasons import Reason

HEARTBEAT_FLEET_SIZE = 1_000
"""The largest fleet that uses the shortest heartbeat interval."""
MAX_HEARTBEAT_FACTOR = 3
"""A lost node is then detected in 45 s, which is still before Kubernetes marks it as NotReady."""


@dataclass(frozen=True)
class SessionSettings:
    """Heartbeat and timeout settings of agent sessions, in seconds.

    The defaults are SwarmKit's (moby/swarmkit, manager/dispatcher): a period of 5 s ± 0.5 s, and a node is lost after
    three missed heartbeats.
    """

    heartbeat: float = 5.0
    jitter: float = 0.5
    missed: int = 3
    hello: float = 120.0
    """Generous, because nothing is known about the speed of the node yet, and no operation waits for this timeout."""

    def scale_heartbeat(self, fleet_size: int) -> float:
        """Return the heartbeat interval for a fleet. It grows with the fleet, to limit the controller's idle load."""
        return self.heartbeat * min(max(1, fleet_size / HEARTBEAT_FLEET_SIZE), MAX_HEARTBEAT_FACTOR)


class SessionRegistry:
    """Tracks the current session of each node and handles the messages of all sessions.

    Implements `ports.Sessions` and `SessionHandler`.
    """

    def __init__(
        self,
        store: Store,
        feed: ChangeFeed,
        clock: Clock,
        observations: ObservationCache,
        settings: SessionSettings,
        images: FleetImages,
    ) -> None:
        self._store = store
        self._feed = feed
        self._clock = clock
        self._observations = observations
        self._settings = settings
        self.seeds = SeedRegistry(store, feed, clock, images, self._is_reachable, self._push_image_sources_to)
        self._sessions: dict[str, Session] = {}
        self._observed_only: set[str] = set()
        self._presence = PresenceTracker(clock.now, self._on_node_lost, self._ping, self._may_be_starved)
        self._slow = SlowNodes()
        self._usage = UsageCache()
        self._send_slots = SendSlots()
        self._ahead = AheadAgentRegistry(self._publish_change, self._adopt_emptied_node)
        self._background = BackgroundTasks()
        self._handshake_batcher = Batcher("perform agent handshakes", self._perform_handshakes, self._background)
        self._assignment_batcher = Batcher("read node configurations", self._read_assignments, self._background)
        count_loss = partial(observations.count_dropped, ReportKind.UNREACHABLE)
        count_facts = partial(observations.count_dropped, ReportKind.FACTS)
        self._loss_batcher = Batcher(
            "record unreachable nodes", self._record_losses, self._background, on_dropped=count_loss
        )
        self._facts_batcher = Batcher("store host facts", self._store_facts, self._background, on_dropped=count_facts)
        self.wake: Callable[[str], None] = lambda cluster: None
        images.on_change(self.push_image_sources)
        images.on_change(self.seeds.schedule_refresh)

    def get_reachable_ids(self) -> frozenset[str]:
        """Return the IDs of the connected nodes, except those that the controller only observes and may not change."""
        present = self._presence.get_present_ids()
        return present - self._observed_only if self._observed_only else present

    def get_connected_ids(self) -> frozenset[str]:
        return self._presence.get_present_ids()

    def get_slow_ids(self) -> frozenset[str]:
        return self._slow.get_ids()

    def get_silent_ids(self) -> frozenset[str]:
        return self._presence.get_silent_ids() | self._observations.returning.get_ids()

    def is_slow(self, node_id: str) -> bool:
        """Return whether the node is overloaded or sends its heartbeats late."""
        return self._slow.is_slow(node_id)

    def get_ahead_agents(self) -> Mapping[str, AheadAgent]:
        """Return the connected agents that have newer state than the database, by node ID."""
        return self._ahead.all()

    def restart_observed_only(self, skipped: Collection[str] = ()) -> None:
        """End the sessions of observe-only agents, except `skipped`, so that they reconnect and are evaluated again."""
        for session in tuple(self._sessions.values()):
            if session.observed_only and session.node_id not in skipped:
                session.end(
                    "The controller closed the agent's connection to check again whether the node's configuration "
                    "matches the database.",
                    "The agent reconnects automatically.",
                )

    def forget(self, node_id: str) -> None:
        """End the session of a deleted node, and discard its presence, resource usage and observations."""
        # The stream closes later. A message that arrives until then must not make the node present again.
        if (session := self._sessions.pop(node_id, None)) is not None:
            session.end("This node was deleted from the fleet.", ENROLL_AGAIN_HINT, Reason.NODE_REMOVED)
        self._presence.forget(node_id)
        self._usage.forget(node_id)
        self._observed_only.discard(node_id)
        self._observations.forget(node_id)
        self.seeds.schedule_refresh()

    def get_last_seen(self) -> Mapping[str, float]:
        return self._presence.get_last_seen()

    def get_usage(self, node_id: str) -> Usage | None:
        return self._usage.get_latest(node_id)

    def get_usage_history(self, node_id: str) -> Sequence[tuple[float, int, int]]:
        return self._usage.get_history(node_id, self._clock.now())

    def get_zone_seeds(self) -> Mapping[str, Seed]:
        """Return the node that mirrors the fleet's images for each zone that has one."""
        return self.seeds.all()

    def list_unrestricted_seeds(self) -> Collection[str]:
        return self.seeds.access.list_unrestricted_ids()

    def push_assignment(self, node_id: str, request: str = "") -> None:
        """Send the node's newest assignment (its desired state) to its agent, if the agent is connected."""
        if (session := self._sessions.get(node_id)) is not None:
            session.push_assignment(request)

    def get_session(self, node_id: str) -> Session | None:
        """Return the node's current session, or None."""
        return self._sessions.get(node_id)

    def list_sessions(self) -> Sequence[Session]:
        """Return the current session of every connected node."""
        return tuple(self._sessions.values())

    async def wait_for_session(self, node_id: str, timeout: float) -> Session | None:
        """Return the node's session, waiting up to `timeout` seconds if its agent is expected to reconnect."""
        is_slow = partial(self.is_slow, node_id)
        with suppress(TimeoutError):
            async with timeout_unless_slow(timeout, is_slow):
                while self.get_session(node_id) is None and (self._presence.is_present(node_id) or is_slow()):
                    await self._feed.wait_for_change("events", self._feed.get_version("events"))
        return self.get_session(node_id)

    async def start_session(self, node_id: str, hello: AgentHello, key_digest: str) -> Session:
        """Perform the handshake and register a new session for the node, ending its previous session."""
        handshake = await self._handshake_batcher.submit(HandshakeRequest(node_id, key_digest, hello))
        session = Session(
            handshake,
            self._pick_heartbeat_interval(handshake.fleet_size),
            lambda revision: self._assignment_batcher.submit((node_id, revision)),
            self,
            partial(self.seeds.get_image_sources, handshake.node),
            self._send_slots,
        )
        notify = partial(self._notify_clusters, handshake.clusters)
        if not self._presence.is_present(node_id):
            stored = self._observations.get_for_node(node_id)
            self._observations.returning.add(node_id, stored, session.heartbeat * self._settings.missed, notify)
        self._register_session(session)
        self.on_message(session)
        self.seeds.on_session_started(handshake.node)
        notify()
        return session

    def detach(self, session: Session) -> None:
        """Unregister a session that has ended. The node stays reachable until it misses the third heartbeat."""
        self._ahead.on_session_ended(session)
        if self._sessions.get(session.node_id) is session:
            del self._sessions[session.node_id]

    def on_message(self, session: Session) -> None:
        """Extend a node's heartbeat deadline, because its agent has sent a message."""
        if self._sessions.get(session.node_id) is session:
            timeout = session.heartbeat * self._settings.missed
            self._presence.record_message(session.node_id, timeout)
            if asyncio.get_running_loop().time() >= session.heartbeat_at + timeout * LATE_FRACTION:
                self._slow.add(session.node_id)

    def on_overload(self, session: Session) -> None:
        """Record that a node is slow, because its agent reports an overload."""
        if self._sessions.get(session.node_id) is session:
            self._slow.add(session.node_id)

    def on_usage(self, session: Session, usage: session_pb2.Usage) -> None:
        """Record the CPU, memory and disk usage that an agent reported."""
        if self._sessions.get(session.node_id) is session:
            self._usage.record(session.node_id, usage, self._clock.now())

    def on_observations(self, session: Session, observations: Iterable[Observation]) -> None:
        """Pass an agent's status reports on the items on its node to the observation cache."""
        self._observations.add_observations(session.node_id, session.epoch, observations)

    def on_event(self, session: Session, kind: str, component: str, message: str) -> None:
        """Queue an event that an agent reported for the event log."""
        self._observations.add_event(session.node_id, kind, component, message)

    def on_seed_report(self, session: Session, report: images_pb2.SeedReport) -> None:
        """Record an agent's report that the image mirror for its zone is serving or has failed."""
        if self._sessions.get(session.node_id) is session:
            self.seeds.handle_report(session.node_id, report)

    def on_facts(self, session: Session, facts: Facts) -> None:
        """Store the host facts that an agent reported, such as its address, in the background."""
        if self._sessions.get(session.node_id) is session:
            self._background.start(
                self._update_facts(session.node_id, facts), f"update the host facts of node {session.node_id}"
            )

    async def close(self) -> None:
        """End all sessions. The agents reconnect to the next controller process."""
        self._presence.close()
        for session in tuple(self._sessions.values()):
            session.end("The controller is shutting down.", "Try again after the controller restarts.")
        await self._ahead.close()
        await self.seeds.close()
        await self._background.close()

    def _is_reachable(self, node_id: str) -> bool:
        """Return whether the node is connected and not observe-only."""
        return self._presence.is_present(node_id) and node_id not in self._observed_only

    async def _perform_handshakes(self, handshakes: Sequence[HandshakeRequest]) -> Sequence[HandshakeResult]:
        """Record the new sessions of a batch of connecting agents in one transaction."""
        return await self._store.write_relaxed(
            partial(perform_handshakes, handshakes=handshakes, now=self._clock.now())
        )

    async def _read_assignments(self, requests: Sequence[tuple[str, int]]) -> Sequence[Assignment | None]:
        """For each pair of node ID and revision, return the node's assignment if it is newer."""
        return await self._store.read(
            lambda repositories: [
                repositories.assignments.get(node_id)
                if repositories.assignments.get_version(node_id).revision > revision
                else None
                for node_id, revision in requests
            ]
        )

    async def _record_losses(self, node_ids: Sequence[str]) -> Sequence[frozenset[str]]:
        """Record the nodes as unreachable, and return the affected clusters of each.

        Nodes that reconnected while the batch was queued are skipped. Otherwise the loss would be their last event.
        """
        last_seen = self.get_last_seen()
        now = self._clock.now()
        unreachable = {
            node_id: last_seen.get(node_id, 0.0) for node_id in node_ids if not self._presence.is_present(node_id)
        }
        clusters = await self._store.write_relaxed(partial(write_unreachable_nodes, last_seen=unreachable, at=now))
        return [clusters.get(node_id, frozenset()) for node_id in node_ids]

    async def _store_facts(self, reports: Sequence[tuple[str, Facts]]) -> Sequence[frozenset[str]]:
        return await self._store.write_relaxed(partial(update_facts, reports=reports, now=self._clock.now()))

    def _register_session(self, session: Session) -> None:
        """Make the session the node's current one.

        Of two sessions of one node, the one with the lower epoch is ended.
        """
        previous = self._sessions.get(session.node_id)
        if previous is not None and previous.epoch > session.epoch:
            session.end(
                "An agent connected again with this node's identity, so the newer session replaced this one.",
                "If two agents use this node's identity, stop one of them.",
            )
            return
        self._sessions[session.node_id] = session
        if session.observed_only:
            self._observed_only.add(session.node_id)
        else:
            self._observed_only.discard(session.node_id)
        self._observations.on_session_started(session.node_id, session.epoch)
        self._ahead.on_session_started(session)
        if previous is not None:
            previous.end(
                "An agent connected again with this node's identity, so the newer session replaced this one.",
                "If two servers share this node's identity, enroll one of them again.",
            )

    def _pick_heartbeat_interval(self, fleet_size: int) -> float:
        """Return the heartbeat interval in seconds, with random jitter."""
        random = int.from_bytes(self._clock.random_bytes(4)) / 2**32
        return self._settings.scale_heartbeat(fleet_size) + self._settings.jitter * (2 * random - 1)

    def push_image_sources(self) -> None:
        """Send the current list of registries to pull images from to every connected agent."""
        self._push_image_sources_to(self._sessions.keys())

    def _push_image_sources_to(self, node_ids: Collection[str]) -> None:
        """Send the registries to pull images from to the connected agents of these nodes."""
        for session in filter(None, map(self._sessions.get, node_ids)):
            session.push_image_sources()

    async def _adopt_emptied_node(self, node_id: str, ahead: AheadAgent) -> bool:
        """Accept the empty assignment that a new node kept from an earlier enrollment, and return True on success."""
        return await self._store.write(partial(adopt_emptied_node, node_id=node_id, ahead=ahead))

    def _publish_change(self, node_id: str) -> None:
        """Notify event watchers that an agent has reported what its node runs, which changes the displayed plans."""
        self._feed.publish("events")

    def _ping(self, node_id: str) -> None:
        if (session := self._sessions.get(node_id)) is not None:
            session.ping()

    def _may_be_starved(self, node_id: str) -> bool:
        """Return whether a silent node was slow, and its server still acknowledges the ping on its connection."""
        return node_id in self._sessions and self.is_slow(node_id)

    def _on_node_lost(self, node_id: str) -> None:
        """End the session of a node that missed three heartbeats, and record the loss in the background."""
        if (session := self._sessions.get(node_id)) is not None:
            session.end(
                "The agent missed 3 heartbeats.",
                "Check the agent's log and the network between the node and the controller.",
            )
        self.seeds.on_node_lost(node_id)
        self._usage.clear_latest(node_id)
        self._background.start(self._report_loss(node_id), f"report node {node_id} as unreachable")

    async def _update_facts(self, node_id: str, facts: Facts) -> None:
        """Store a node's new host facts and wake the affected clusters."""
        self._notify_clusters(await self._facts_batcher.submit((node_id, facts)))

    async def _report_loss(self, node_id: str) -> None:
        """Record that a node is unreachable and wake its cluster."""
        self._notify_clusters(await self._loss_batcher.submit(node_id))

    def _notify_clusters(self, clusters: Iterable[str]) -> None:
        self._feed.publish("events")
        for cluster in sorted(clusters):
            self.wake(cluster)
