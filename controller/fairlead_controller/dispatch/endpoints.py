"""Sends the controller addresses to agents, and tracks which addresses each agent has saved and uses.

The controller keeps a former address until every node is connected to a current one. Reports are therefore stored, by
one task that writes them in batches and repeats while new ones arrive. An agent can disconnect right after its report,
in order to switch addresses. Its report then stays in memory until it is stored. Reloads share a lock, so an older list
never replaces a newer one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import replace
from functools import lru_cache, partial

import structlog

from fairlead.agent.v1 import endpoints_pb2 as pb
from fairlead_controller.concurrency.background import BackgroundTasks
from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.dispatch.session import Session
from fairlead_controller.model.event import Event
from fairlead_controller.model.fleet import FleetRecord
from fairlead_controller.model.node_endpoints import AgentEndpoints, NodeEndpointState, assess_connected_agent
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.codec import to_message
from fairlead_wire.protocol.endpoints import MAX_ENDPOINTS, Endpoint, select_valid
from fairlead_wire.util.hosts import is_address, join_address, split_address

BATCH_SECONDS = 0.5
RETRY_SECONDS = 10.0
_log = structlog.get_logger(__name__)


class EndpointPublisher:
    """Keeps the endpoint list of every connected agent up to date. Implements `ports.Endpoints`."""

    def __init__(self, store: Store, feed: ChangeFeed, clock: Clock) -> None:
        self._store = store
        self._feed = feed
        self._clock = clock
        self.fleet: FleetRecord | None = None
        self.holders: tuple[Endpoint, ...] = ()
        self._sessions: dict[str, Session] = {}
        self._reports: dict[str, AgentEndpoints] = {}
        self._message = pb.ControllerEndpoints()
        self._own_host = self._initial_host = ""
        self._callbacks: list[Callable[[], None]] = []
        self._background = BackgroundTasks()
        self._lock = asyncio.Lock()
        self._is_save_due = self._is_saving = False

    def on_change(self, callback: Callable[[], None]) -> None:
        """Call `callback` after each change of the current or former endpoints."""
        self._callbacks.append(callback)

    async def reload(self) -> None:
        """Read the stored endpoints, and send them to the agents if they have changed."""
        async with self._lock:
            previous = self.fleet
            fleet = await self._store.read(lambda repositories: repositories.fleets.get())
            self.fleet = fleet
        if fleet is None or fleet == previous:
            return
        self._initial_host = self._initial_host or fleet.endpoints[0].host
        self._message = pb.ControllerEndpoints(
            endpoints=encode_endpoints(fleet.endpoints), holders=self._message.holders
        )
        if previous is None or previous.endpoints != fleet.endpoints:
            for session in self._sessions.values():
                self._push_list(session)
        if previous is not None and previous.known_endpoints != fleet.known_endpoints:
            for callback in self._callbacks:
                callback()
            self._schedule_save()

    async def set_advertised(self, own_host: str, hosts: Sequence[str], ports: tuple[int, int]) -> None:
        """Store the `--advertise-address` of all controllers, which listen on these enrollment and fleet ports.

        `own_host` is this controller's, or "". Raises `FairleadError` if the database cannot be written.
        """
        self._own_host = own_host.strip("[]")
        advertised = select_valid(
            Endpoint(join_address(host.strip("[]"), ports[1]), join_address(host.strip("[]"), ports[0]), True)
            for host in hosts
        )
        if self.fleet is None or self.fleet.addresses.advertised != advertised:
            await self._store.write(partial(_store_advertised, advertised))
            await self.reload()

    def set_holders(self, holders: Sequence[Endpoint]) -> None:
        """Send the addresses of the nodes that store the controller's backup to the agents, if they have changed."""
        self.holders = select_valid(holders)
        encoded = encode_endpoints(self.holders)
        if encoded != list(self._message.holders):
            self._message = pb.ControllerEndpoints(endpoints=self._message.endpoints, holders=encoded)
            for session in self._sessions.values():
                self._push_list(session)

    def attach(self, session: Session, report: pb.EndpointReport) -> None:
        """Track a new session, and send the list unless the agent has already saved it."""
        current = self._sessions.get(session.node_id)
        if current is not None and current.epoch > session.epoch:
            return
        self._sessions[session.node_id] = session
        session.on_endpoint_report = self._record_report
        self._record_report(session, report)
        has_old_list = self.fleet is not None and self._reports[session.node_id].stored != self.fleet.endpoints
        has_old_holders = bool(self._message.holders) and report.holders != self._message.holders
        if has_old_list or has_old_holders:
            self._push_list(session)

    def detach(self, session: Session) -> None:
        """Stop tracking a session that has ended."""
        if self._sessions.get(session.node_id) is session:
            del self._sessions[session.node_id]
            report = self._reports.pop(session.node_id)
            if self._is_saving:  # an agent disconnects right after its report if it switches to a new address
                self._reports[session.node_id] = replace(report, connected="")
                self._is_save_due = True

    def get_reports(self) -> Mapping[str, AgentEndpoints]:
        """Return the addresses of each connected agent, and of those whose last report is not stored yet."""
        return dict(self._reports)

    @property
    def registry_host(self) -> str:
        """The registry's host in image names: the first endpoint, unless that is the address of another controller.

        A new endpoint may not be serving yet, so the host changes only when the move is complete or at a restart.
        """
        if self.fleet is None:
            return self._own_host
        hosts = self._list_fleet_hosts()
        return self.fleet.resolve_host(self._initial_host if self._initial_host in hosts else hosts[0], self._own_host)

    @property
    def registry_hosts(self) -> tuple[str, ...]:
        """All hosts that can lead to this controller's registry, for its certificate."""
        return tuple(dict.fromkeys(filter(None, (self.registry_host, self._own_host, *self._list_fleet_hosts()))))

    def list_controller_hosts(self) -> frozenset[str]:
        """Return the hosts at which agents may expect the registry, in addition to its default address."""
        if self.fleet is None or not self.fleet.has_endpoint_list:
            return frozenset()
        return frozenset(endpoint.host for endpoint in self.fleet.known_endpoints)

    def list_registries(self, node_id: str, registry: str) -> tuple[str, ...]:
        """Return the addresses at which a node reaches the registry that serves at `registry`, best first.

        The host of the node's session is known to lead to this controller. Older agents do not report that host. Docker
        trusts every listed address, so the image names of pods can use any configured endpoint.
        """
        if self.fleet is None or not self.fleet.has_endpoint_list:
            return (registry,)
        (default, port) = split_address(registry)
        report = self._reports.get(node_id)
        connected = split_address(report.connected)[0] if report else ""
        certified = self.registry_hosts
        hosts = (connected if connected in certified else "", self._own_host, default, *certified)
        return tuple(join_address(host, port) for host in dict.fromkeys(hosts) if host)

    async def close(self) -> None:
        """Cancel the pending write. Agents repeat their reports in their next sessions."""
        await self._background.close()

    def _list_fleet_hosts(self) -> list[str]:
        endpoints = (*self.fleet.configured_endpoints, *self.fleet.addresses.former) if self.fleet else ()
        return [endpoint.host for endpoint in endpoints]

    def _push_list(self, session: Session) -> None:
        """Send the list, except to an observe-only agent, whose own list may be newer than a restored database."""
        if not session.observed_only:
            session.push_endpoints(self._message)

    def _record_report(self, session: Session, report: pb.EndpointReport) -> None:
        if self._sessions.get(session.node_id) is session:
            stored = tuple(
                Endpoint(item.fleet, item.enrollment, item.advertised) for item in report.stored[:MAX_ENDPOINTS]
            )
            self._reports[session.node_id] = _validate_report(AgentEndpoints(report.connected, stored))
            self._schedule_save()

    def _schedule_save(self) -> None:
        """Store the agents' reports soon, in one transaction. A fleet with only its original address needs none."""
        if self.fleet is None or not self.fleet.has_endpoint_list:
            return
        self._is_save_due = True
        if not self._is_saving:
            self._is_saving = True
            self._background.start(self._save_until_current(), "record the controller addresses of nodes")

    async def _save_until_current(self) -> None:
        try:
            while self._is_save_due:
                await asyncio.sleep(BATCH_SECONDS)
                self._is_save_due = False
                try:
                    if await self._store.write_relaxed(partial(_store_reports, self.get_reports(), self._clock.now())):
                        self._feed.publish("events")
                        await self.reload()
                except FairleadError as error:
                    _log.error("cannot record the controller addresses of nodes", error=error.message)
                    self._is_save_due = True
                    await asyncio.sleep(RETRY_SECONDS)
            self._reports = {node_id: self._reports[node_id] for node_id in self._sessions}
        finally:
            self._is_saving = False


def encode_endpoints(endpoints: Iterable[Endpoint]) -> list[pb.ControllerEndpoint]:
    """Convert controller addresses to the messages that agents receive."""
    return [to_message(endpoint, pb.ControllerEndpoint) for endpoint in endpoints]


@lru_cache(maxsize=32)
def _validate_report(report: AgentEndpoints) -> AgentEndpoints:
    """Return a report without malformed addresses. The cache lets all agents with equal reports share one object."""
    return AgentEndpoints(report.connected if is_address(report.connected) else "", select_valid(report.stored))


def _store_advertised(advertised: tuple[Endpoint, ...], repositories: Repositories) -> None:
    if (fleet := repositories.fleets.get()) is not None and fleet.addresses.advertised != advertised:
        repositories.fleets.put(replace(fleet, addresses=replace(fleet.addresses, advertised=advertised)))


def _store_reports(reports: Mapping[str, AgentEndpoints], now: float, repositories: Repositories) -> bool:
    """Store the lists that agents have saved, and complete a move once every node has followed it.

    Return whether a move was completed.
    """
    fleet = repositories.fleets.get()
    saved = repositories.fleets.get_node_endpoints()
    node_ids = {node.id for node in repositories.nodes.all() if not node.revoked}
    addresses = {report: tuple(endpoint.fleet for endpoint in report.stored) for report in set(reports.values())}
    reported = {node_id: addresses[report] for node_id, report in reports.items() if node_id in node_ids}
    repositories.fleets.put_node_endpoints({key: value for key, value in reported.items() if saved.get(key) != value})
    repositories.fleets.remove_node_endpoints(saved.keys() - node_ids)

    have_all_reported = bool(node_ids) and node_ids <= reports.keys()
    if fleet is None or not fleet.addresses.former or not have_all_reported:
        return False
    return _complete_move(repositories, fleet, addresses.keys(), now)


def _complete_move(
    repositories: Repositories, fleet: FleetRecord, reports: Iterable[AgentEndpoints], now: float
) -> bool:
    """Drop the controller's former addresses if no agent needs them anymore, and return whether that happened."""
    if any(assess_connected_agent(fleet, report, False) is not NodeEndpointState.CURRENT for report in reports):
        return False
    repositories.fleets.put(replace(fleet, addresses=replace(fleet.addresses, former=())))
    former = ", ".join(endpoint.fleet for endpoint in fleet.addresses.former)
    message = f"All nodes are connected to the controller's current addresses. They no longer need {former}."
    repositories.events.append(Event("endpoints-adopted", message), now)
    return True
