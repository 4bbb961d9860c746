"""Collects the status of the whole fleet for ListConcerns, WatchFleet, the metrics and the dashboard."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from functools import cache

from fairlead.api.v1 import clusters_pb2, fleet_pb2, nodes_pb2
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.views.assessment import ClusterAssessment, load_fleet_facts
from fairlead_controller.api.views.cluster_status import (
    ClusterView,
    compute_node_healths,
    load_cluster_view,
    resolve_node_health,
)
from fairlead_controller.api.views.messages import build_concern_message, build_node_message, build_operation_message
from fairlead_controller.api.views.phases import add_phases, add_rolling_phases
from fairlead_controller.api.views.shared_cache import SharedCache
from fairlead_controller.concurrency.offload import run_planner, run_sized
from fairlead_controller.model.backups.snapshot import SnapshotRecord
from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.node import Claim, Node
from fairlead_controller.model.operation import Operation, OperationState
from fairlead_controller.model.pools import find_claimed_pool
from fairlead_controller.model.volume_usage import VolumeUsage
from fairlead_controller.plan.desired.eviction import (
    DEFAULT_THRESHOLDS,
    EvictionThresholds,
    find_eviction_thresholds,
    has_bounded_reserve,
)
from fairlead_controller.plan.memo import Memo
from fairlead_controller.plan.status.checks import run_checks
from fairlead_controller.plan.status.cordons import find_cordoned
from fairlead_controller.plan.status.facts import NodeFacts
from fairlead_controller.plan.status.keys.expiry import CaExpiry, summarize_expiries
from fairlead_wire.display.fleet_summary import ExpirySummary, FleetSummary
from fairlead_wire.protocol.usage import Usage

MAX_REPORTED_STEPS = 8
_DONE_STATES = ("healthy", "completed", "removed")


_NodeStatus = tuple[nodes_pb2.Node, tuple[Concern, ...]]
"""A node's API message and the concerns of its own checks."""


@dataclass(frozen=True)
class _FleetNodes:
    """The nodes that are not revoked, with their claims and outages by node ID.

    `unreachable_since` has the time at which each disconnected node was last seen, or 0 if that is unknown.
    """

    nodes: Sequence[Node]
    claims: Mapping[str, Claim]
    unreachable_since: Mapping[str, float]

    def find_unreachable_free_nodes(self) -> dict[str, float]:
        """Return when each disconnected node that no cluster reports was last seen, by name."""
        free_nodes = (node for node in self.nodes if node.id not in self.claims and not node.lost)
        return {node.name: self.unreachable_since[node.id] for node in free_nodes if node.id in self.unreachable_since}


@dataclass(frozen=True)
class _FleetStatus:
    """One collection. `views` is by cluster name, and `concerns` has the errors first."""

    views: Mapping[str, ClusterView]
    clusters: list[clusters_pb2.Cluster]
    nodes: Mapping[str, _NodeStatus]
    concerns: Sequence[Concern]


class FleetStatusCollector:
    """Collects the status of all clusters and nodes, reusing the results for those that have not changed.

    The result covers every cluster. Callers must restrict it to the user's clusters.
    """

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps
        self._nodes = Memo(_build_node_status)
        self._clusters = Memo(lambda view: (view.build_summary(), compute_node_healths(view.assessment)))
        self._assessments: Mapping[str, ClusterAssessment] = {}
        self.cache = SharedCache(deps.feed, self.collect, cooldown_factor=5)

    async def collect(self) -> FleetSummary:
        """Return the current nodes, clusters, concerns and running operations of the fleet."""
        status = await self._collect_status()
        views = status.views
        return FleetSummary(
            {name: message for name, (message, _) in status.nodes.items()},
            status.clusters,
            [*map(build_concern_message, status.concerns)],
            await self._summarize_running_operations(views),
            {name: [*map(_convert_expiry, summarize_expiries(view.facts))] for name, view in views.items()},
        )

    async def list_concerns(self) -> Sequence[Concern]:
        """Return the current concerns of all clusters, all nodes and the fleet, with the errors first."""
        return (await self._collect_status()).concerns

    async def _collect_status(self) -> _FleetStatus:
        clusters, nodes, claims, stored_last_seen = await self._deps.store.read(
            lambda repositories: (
                repositories.clusters.all(),
                repositories.nodes.all(),
                repositories.claims.all(),
                repositories.nodes.get_last_seen(),
            )
        )
        views = await self._load_views(clusters, stored_last_seen)
        self._assessments = {name: view.assessment for name, view in views.items()}
        summaries, health = await self._summarize_clusters(views, len(nodes))

        fleet = self._observe_nodes(nodes, claims, stored_last_seen)
        node_statuses = await self._collect_node_statuses(fleet, clusters, views, health)

        concerns: list[Concern] = []
        for view in views.values():
            concerns += view.assessment.concerns
            concerns += await run_planner(view.state, run_checks, view.facts)
        for _, node_concerns in node_statuses.values():
            concerns += node_concerns
        concerns += run_checks(await load_fleet_facts(self._deps, fleet.find_unreachable_free_nodes()))
        concerns.sort(key=lambda concern: concern.warning)  # errors first
        return _FleetStatus(views, summaries, node_statuses, concerns)

    def get_snapshots(self, cluster: str) -> Sequence[SnapshotRecord]:
        """Return the snapshots of a cluster that were available at the latest collection, newest first."""
        assessment = self._assessments.get(cluster)
        return assessment.backups.snapshots if assessment else ()

    async def _load_views(
        self, clusters: Sequence[Cluster], stored_last_seen: Mapping[str, float]
    ) -> dict[str, ClusterView]:
        """Return the view of each cluster that still exists, by name."""
        views = {}
        for cluster in clusters:
            previous = self._assessments.get(cluster.name)
            if view := await load_cluster_view(self._deps, cluster, stored_last_seen, previous):
                views[view.state.cluster.name] = view
        return views

    async def _summarize_clusters(
        self, views: Mapping[str, ClusterView], fleet_size: int
    ) -> tuple[list[clusters_pb2.Cluster], dict[str, nodes_pb2.NodeHealth.ValueType]]:
        """Return the summary of each cluster, and the health of the clusters' nodes by node ID."""
        inputs = [(name, (view,)) for name, view in views.items()]
        results = await run_sized(fleet_size, self._clusters.get_many, "", inputs)
        summaries = []
        health: dict[str, nodes_pb2.NodeHealth.ValueType] = {}
        for summary, node_healths in results.values():
            summaries.append(summary)
            health.update(node_healths)
        return summaries, health

    def _observe_nodes(
        self, stored_nodes: Sequence[Node], claims: Sequence[Claim], stored_last_seen: Mapping[str, float]
    ) -> _FleetNodes:
        """Combine the stored nodes with the current state of their sessions."""
        nodes = tuple(node for node in stored_nodes if not node.revoked)
        connected = self._deps.sessions.get_connected_ids()
        live_last_seen = self._deps.sessions.get_last_seen()
        unreachable_since = {
            node.id: live_last_seen.get(node.id) or stored_last_seen.get(node.id, 0.0)
            for node in nodes
            if node.id not in connected
        }
        return _FleetNodes(nodes, {claim.node_id: claim for claim in claims}, unreachable_since)

    async def _collect_node_statuses(
        self,
        fleet: _FleetNodes,
        clusters: Sequence[Cluster],
        views: Mapping[str, ClusterView],
        health: Mapping[str, nodes_pb2.NodeHealth.ValueType],
    ) -> Mapping[str, _NodeStatus]:
        """Return the status of each node, by name."""
        cordoned = {name: find_cordoned(view.assessment.state) for name, view in views.items()}
        volumes = {node: items for view in views.values() for node, items in view.facts.volumes.usage.items()}
        clusters_by_name = {cluster.name: cluster for cluster in clusters}

        @cache
        def find_thresholds(cluster_name: str, pool: str, is_bounded: bool) -> EvictionThresholds:
            return find_eviction_thresholds(clusters_by_name[cluster_name].spec.spec, pool, is_bounded)

        def get_node_inputs(node: Node) -> tuple[object, ...]:
            """Return the arguments of `_build_node_status` for a node, which are also its cache key."""
            claim = fleet.claims.get(node.id)
            is_cordoned = claim is not None and node.name in cordoned.get(claim.cluster, ())
            pool = find_claimed_pool(node, claim, clusters_by_name)
            thresholds = DEFAULT_THRESHOLDS
            if claim and (cluster := clusters_by_name.get(claim.cluster)):
                thresholds = find_thresholds(cluster.name, pool, has_bounded_reserve(cluster.edition, node))
            return (
                node,
                claim,
                fleet.unreachable_since.get(node.id),
                self._deps.sessions.get_usage(node.id),
                health.get(node.id),
                is_cordoned,
                pool,
                thresholds,
                volumes.get(node.name, ()),
            )

        inputs = [(node.name, get_node_inputs(node)) for node in fleet.nodes]
        return await run_sized(len(fleet.nodes), self._nodes.get_many, "", inputs)

    async def _summarize_running_operations(self, views: Mapping[str, ClusterView]) -> list[fleet_pb2.Change]:
        """Return the progress of each cluster's running operation."""
        changes = []
        for view in views.values():
            operation = view.assessment.operation
            if operation is not None and operation.state is OperationState.RUNNING:
                changes.append(await self._summarize_operation(operation, view.assessment.state))
        return changes

    async def _summarize_operation(self, operation: Operation, state: ClusterState) -> fleet_pb2.Change:
        """Return an operation's step counts and its first unfinished steps. Phases, if it has any, count as steps."""
        message = add_phases(build_operation_message(operation), state)
        if not operation.node and not operation.kind.has_phases:
            message = await run_planner(state, add_rolling_phases, message, state)
        if message.phases:
            done = sum(phase.state == "done" for phase in message.phases)
            return fleet_pb2.Change(operation=message, steps=len(message.phases), done_steps=done)
        operation, steps = await self._deps.reconciler.get_operation_progress(operation)
        unfinished = sorted(
            (step for step in steps if step.state not in _DONE_STATES), key=lambda step: step.state == "waiting"
        )
        message = build_operation_message(operation, unfinished[:MAX_REPORTED_STEPS])
        return fleet_pb2.Change(operation=message, steps=len(steps), done_steps=len(steps) - len(unfinished))


def _convert_expiry(expiry: CaExpiry) -> ExpirySummary:
    first = expiry.first_certificate
    return ExpirySummary(expiry.name, expiry.expires_at, float(first.expires_at if first else 0), expiry.unknown)


def _build_node_status(
    node: Node,
    claim: Claim | None,
    unreachable_since: float | None,
    usage: Usage | None,
    health: nodes_pb2.NodeHealth.ValueType | None,
    cordoned: bool,
    pool: str,
    eviction: EvictionThresholds,
    volumes: Sequence[VolumeUsage],
) -> _NodeStatus:
    """Return a node's API message and the concerns of its own checks."""
    message = build_node_message(node, claim, unreachable_since is None, unreachable_since or 0.0, usage)
    message.health = resolve_node_health(message, health)
    message.cordoned = cordoned
    message.pool = pool
    return message, run_checks(NodeFacts(node, claim.cluster if claim else "", usage, eviction, volumes))
