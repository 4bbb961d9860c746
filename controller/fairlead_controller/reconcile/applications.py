"""Asks one control plane agent of each cluster for a summary of its applications, and keeps only the latest.

The summary names one pod behind each site. That pod's node reports its listening ports, until it has the right one.
An open port is checked again every few minutes, and for `fairlead why NAME`.

The summary also names the Traefik pods and each site's routers. Before each summary of the background loop, each pod's
node reports its request counters, without the cluster's lock. A refresh for a user therefore never waits for counters.
Each summary includes each site's requests. A node that does not respond is left out.
"""

from __future__ import annotations

import asyncio
from collections import defaultdict
from collections.abc import Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from math import inf

from fairlead.agent.v1 import applications_pb2, session_pb2
from fairlead_controller.model.applications import ApplicationStatus
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.node import Node, NodeRole
from fairlead_controller.plan.status import site_traffic
from fairlead_controller.plan.status.application_concerns import build_summary_request
from fairlead_controller.plan.status.site_traffic import RouterIndex
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.wiring.ports import Clock, Instructions, Sessions
from fairlead_wire.errors import FairleadError, Refused, Unreachable
from fairlead_wire.protocol.applications import (
    ApplicationReport,
    IngressPod,
    PodPort,
    PodSockets,
    RouterCounter,
    SummaryRequest,
    TenantNamespaces,
)
from fairlead_wire.protocol.codec import from_message, to_message
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.reasons import Reason

TICK_SECONDS = 5.0
INTERVAL_SECONDS = 30.0
UNSETTLED_INTERVAL_SECONDS = 10.0
"""The interval while a user is probably waiting for a change."""
OBJECTS_PER_SECOND = 70
"""A large cluster is read less often, so that the summary takes a constant share of a core."""
MAX_CHEAP_OBJECTS = 1500
TIMEOUT_SECONDS = 10.0
MAX_TIMEOUT_SECONDS = 600.0
SOCKETS_TIMEOUT_SECONDS = 5.0
COUNTERS_TIMEOUT_SECONDS = 5.0
PORT_RECHECK_SECONDS = 300.0
"""All open ports are checked again together, which takes one command for each node."""


@dataclass
class _Watch:
    """The state of one cluster. `confirmed` has the ports on which a pod has listened, and `sockets` the other pods."""

    status: ApplicationStatus = field(default_factory=ApplicationStatus)
    lock: asyncio.Lock = field(default_factory=asyncio.Lock)
    recorded_at: float = -inf
    polled_at: float = -inf
    is_polling: bool = False
    reporter_id: str = ""
    confirmed: set[PodPort] = field(default_factory=set)
    cleared_at: float = -inf
    sockets: tuple[PodSockets, ...] = ()
    ingress_pods: tuple[IngressPod, ...] = ()
    routers: RouterIndex = field(default_factory=RouterIndex)
    traffic: site_traffic.TrafficHistory = field(default_factory=site_traffic.TrafficHistory)

    def record(self, status: ApplicationStatus) -> None:
        """Store the result of an attempt. A canceled attempt does not postpone the next."""
        self.status = status
        self.recorded_at = asyncio.get_running_loop().time()

    def is_due(self) -> bool:
        """Return whether the background loop must poll. A user's refresh reads no counters, so it postpones none."""
        is_redundant = self.lock.locked() and not self.ingress_pods
        if self.is_polling or is_redundant:
            return False
        since = self.polled_at if self.ingress_pods else self.recorded_at
        return since + _compute_interval(self.status) <= asyncio.get_running_loop().time()


class ApplicationMonitor:
    """Keeps the summary of each cluster's applications current."""

    def __init__(self, store: Store, clock: Clock, sessions: Sessions, instructions: Instructions) -> None:
        self._clock = clock
        self._store = store
        self._sessions = sessions
        self._instructions = instructions
        self._watches: dict[str, _Watch] = defaultdict(_Watch)

    def get_status(self, cluster: str) -> ApplicationStatus:
        """Return the latest summary of a cluster."""
        return self._watches[cluster].status if cluster in self._watches else ApplicationStatus()

    def is_cheap(self, cluster: str) -> bool:
        """Return whether the last attempt to read a cluster succeeded, and the next will take about a second."""
        status = self.get_status(cluster)
        return status.report is not None and not status.failures and status.report.total_objects <= MAX_CHEAP_OBJECTS

    async def run(self) -> None:
        """Refresh the summaries that are due, until canceled. A slow cluster delays no other."""
        async with asyncio.TaskGroup() as tasks:
            while True:
                await asyncio.sleep(TICK_SECONDS)
                clusters = await self._store.read(lambda repositories: repositories.clusters.all())
                for name in self._watches.keys() - {cluster.name for cluster in clusters}:
                    del self._watches[name]
                for cluster in clusters:
                    watch = self._watches[cluster.name]
                    if watch.is_due():
                        tasks.create_task(self.poll(cluster))

    async def poll(self, cluster: Cluster) -> None:
        """Read a cluster's request counters, and then refresh its summary. A failure is only recorded."""
        watch = self._watches[cluster.name]
        watch.is_polling = True
        try:
            with suppress(FairleadError):
                await self._read_counters(cluster, watch)
            await self.try_refresh(cluster)
        finally:
            watch.is_polling = False
            watch.polled_at = asyncio.get_running_loop().time()

    async def try_refresh(self, cluster: Cluster) -> None:
        """Refresh a cluster's summary. A failure is only recorded."""
        with suppress(FairleadError):
            await self.refresh(cluster)

    async def refresh(self, cluster: Cluster, focus: str = "") -> ApplicationReport:
        """Read a cluster's applications now, with the details of a site or a workload. Raises `FairleadError`."""
        watch = self._watches[cluster.name]
        async with watch.lock:
            try:
                request = replace(build_summary_request(cluster), focus=focus, tenants=_list_tenants(cluster))
                report = await self._read_report(cluster, watch, request)
            except FairleadError as error:
                watch.record(replace(watch.status, failures=watch.status.failures + 1, error=error.message))
                raise
            watch.ingress_pods = report.ingress_pods
            watch.routers = RouterIndex(report.site_routers)
            kept = replace(report, targets=(), focused=(), similar_names=(), ingress_pods=(), site_routers=())
            watch.record(ApplicationStatus(kept, read_at=self._clock.now()))
            return report

    async def _read_report(self, cluster: Cluster, watch: _Watch, request: SummaryRequest) -> ApplicationReport:
        members, control_planes = await self._store.read(lambda stored: _read_members(stored, cluster.name))
        connected = self._sessions.get_connected_ids()
        capable = _select_capable(members, connected, Capability.APPLICATIONS)
        reporters = [node for node in control_planes if node.name in capable]
        if not reporters and any(node.id in connected for node in control_planes):
            message = "The agents of the control plane nodes are too old to report applications."
            raise Refused(message, "Run `fairlead fleet agents upgrade`.", reason=Reason.AGENT_TOO_OLD)
        request = self._add_traffic(replace(request, sockets=watch.sockets), watch)
        report = await self._summarize(reporters, watch, request)
        watch.traffic = site_traffic.add_states(watch.traffic, report.sites, self._clock.now())
        await self._read_sockets(watch, report.targets, capable, recheck=bool(request.focus))
        updated = self._add_traffic(replace(request, sockets=watch.sockets), watch)
        if updated.sockets == request.sockets and _list_failing(updated) == _list_failing(request):
            return report
        return await self._summarize(reporters, watch, updated)

    def _add_traffic(self, request: SummaryRequest, watch: _Watch) -> SummaryRequest:
        now = self._clock.now()
        traffic = site_traffic.list_site_traffic(watch.traffic, now)
        return replace(request, has_traffic=watch.traffic.is_measured(now), traffic=traffic)

    async def _read_counters(self, cluster: Cluster, watch: _Watch) -> None:
        """Add the counters of the Traefik pods on the connected nodes to the cluster's history."""
        members, _ = await self._store.read(lambda stored: _read_members(stored, cluster.name))
        nodes = _select_capable(members, self._sessions.get_connected_ids(), Capability.REQUEST_COUNTERS)
        pods = [pod for pod in watch.ingress_pods if pod.node in nodes]
        results = await asyncio.gather(*(self._read_pod_counters(nodes[pod.node].id, pod) for pod in pods))
        counters = {pod.uid: result for pod, result in zip(pods, results, strict=True) if result is not None}
        watch.traffic = site_traffic.add_counters(watch.traffic, counters, watch.routers, self._clock.now())

    async def _read_pod_counters(self, node_id: str, pod: IngressPod) -> dict[str, RouterCounter] | None:
        message = applications_pb2.ReadRequestCounters(address=pod.address)
        instruction = session_pb2.Instruction(read_request_counters=message)
        try:
            result = await self._instructions.execute(node_id, instruction, COUNTERS_TIMEOUT_SECONDS)
        except FairleadError:
            return None
        return {item.router: from_message(item, RouterCounter) for item in result.request_counters.routers}

    async def _read_sockets(
        self, watch: _Watch, targets: Sequence[PodPort], capable: Mapping[str, Node], recheck: bool
    ) -> None:
        """Update the pods that do not listen on their port. `recheck` also checks the confirmed ports."""
        now = asyncio.get_running_loop().time()
        if recheck or now - watch.cleared_at >= PORT_RECHECK_SECONDS:
            watch.confirmed.clear()
            watch.cleared_at = now
        watch.confirmed &= set(targets)
        unconfirmed = defaultdict(list)
        for target in targets:
            if target not in watch.confirmed and target.node in capable:
                unconfirmed[capable[target.node].id].append(target)
        results = await asyncio.gather(*(self._check_ports(watch, *item) for item in unconfirmed.items()))
        watch.sockets = tuple(pod for pods in results for pod in pods)

    async def _summarize(self, nodes: Sequence[Node], watch: _Watch, request: SummaryRequest) -> ApplicationReport:
        """Return the report of the first node that succeeds, starting with the one that sent the last."""
        message = to_message(request, applications_pb2.SummarizeApplications)
        last = watch.status.report
        # A cluster can have grown since it was last read.
        seconds = (TIMEOUT_SECONDS + (last.total_objects / 200 if last else 0)) * (1 + watch.status.failures)
        failure: FairleadError = Unreachable(
            "No control plane node is connected.", "Run `fairlead why` to check the nodes.", reason=Reason.NODE_AWAY
        )
        for node in sorted(nodes, key=lambda node: (node.id != watch.reporter_id, node.name)):
            instruction = session_pb2.Instruction(summarize_applications=message)
            try:
                result = await self._instructions.execute(node.id, instruction, min(seconds, MAX_TIMEOUT_SECONDS))
            except FairleadError as error:
                failure = error
            else:
                watch.reporter_id = node.id
                return from_message(result.applications, ApplicationReport)
        raise failure

    async def _check_ports(self, watch: _Watch, node_id: str, targets: Sequence[PodPort]) -> list[PodSockets]:
        """Confirm the open ports of pods on one node, and return the pods that have a closed one."""
        uids = sorted({target.uid for target in targets})
        instruction = session_pb2.Instruction(list_pod_sockets=applications_pb2.ListPodSockets(uids=uids))
        try:
            result = await self._instructions.execute(node_id, instruction, SOCKETS_TIMEOUT_SECONDS)
        except FairleadError:
            return [pod for pod in watch.sockets if pod.uid in uids]
        pods = {pod.uid: from_message(pod, PodSockets) for pod in result.pod_sockets.pods}
        known = [target for target in targets if target.uid in pods]
        watch.confirmed.update(target for target in known if target.port in pods[target.uid].ports)
        return [pods[uid] for uid in sorted({target.uid for target in known if target not in watch.confirmed})]


def _select_capable(nodes: Sequence[Node], connected: Collection[str], capability: Capability) -> dict[str, Node]:
    """Return the connected nodes that have a capability, by name."""
    return {node.name: node for node in nodes if node.id in connected and capability in node.facts.capabilities}


def _list_failing(request: SummaryRequest) -> list[str]:
    """Return the hostnames with server errors."""
    return [item.host for item in request.traffic if item.traffic.failing_since]


def _compute_interval(status: ApplicationStatus) -> float:
    report = status.report
    if report is None:
        return UNSETTLED_INTERVAL_SECONDS
    is_settled = not (status.failures or report.failing_sites or report.total_unready_workloads)
    return max(
        INTERVAL_SECONDS if is_settled else UNSETTLED_INTERVAL_SECONDS, report.total_objects / OBJECTS_PER_SECOND
    )


def _list_tenants(cluster: Cluster) -> tuple[TenantNamespaces, ...]:
    namespaces = defaultdict(list)
    for namespace, name in cluster.spec.spec.tenant_namespaces.items():
        namespaces[name].append(namespace)
    return tuple(TenantNamespaces(name, tuple(owned)) for name, owned in namespaces.items())


def _read_members(repositories: Repositories, cluster: str) -> tuple[list[Node], list[Node]]:
    """Return a cluster's nodes, and those of its control plane."""
    roles = {claim.node_id: claim.role for claim in repositories.claims.all() if claim.cluster == cluster}
    members = [node for node in repositories.nodes.all() if node.id in roles]
    return members, [node for node in members if roles[node.id] is NodeRole.CONTROL_PLANE]
