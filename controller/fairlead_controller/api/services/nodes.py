"""The gRPC service for enrolled nodes and servers that are waiting to join."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import cached_property, partial
from typing import Any

from fairlead.api.v1 import nodes_pb2, nodes_pb2_grpc
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.actions import remove_node, replace_node
from fairlead_controller.api.actions.drain_node import NodeDrainer
from fairlead_controller.api.actions.forget_node import (
    DETECTION_TIMEOUT_SECONDS,
    NodeForgetter,
    describe_forget_effects,
)
from fairlead_controller.api.actions.label_node import NodeLabeler
from fairlead_controller.api.actions.node_approval import JoinApprover
from fairlead_controller.api.actions.node_checks import check_nodes
from fairlead_controller.api.actions.node_impact import QUERY_TIMEOUT_SECONDS, build_impact_message, inspect_departure
from fairlead_controller.api.actions.preflight import build_finding_message
from fairlead_controller.api.actions.remove_node import NodeRemover
from fairlead_controller.api.actions.replace_node import NodeReplacer
from fairlead_controller.api.deadlines import compute_wait_timeout
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.pagination import SortKey, paginate
from fairlead_controller.api.resource_names import CLUSTERS, NODES, build_not_found_error, parse_resource_name
from fairlead_controller.api.services.operations import load_operation_message
from fairlead_controller.api.views.fleet_status import FleetStatusCollector
from fairlead_controller.api.views.messages import build_node_message, to_timestamp
from fairlead_controller.api.views.volume_usage import build_largest_volumes
from fairlead_controller.concurrency.offload import MIN_OFFLOADED_NODES
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.node import Claim, Node, NodeRole
from fairlead_controller.model.pools import find_claimed_pool
from fairlead_controller.plan.status.cordons import pick_cordoned
from fairlead_controller.store.port import Repositories
from fairlead_wire.display.fleet_summary import matches_query
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.protocol.assignment import Subject
from fairlead_wire.reasons import Reason


@dataclass(frozen=True)
class _NodeRecords:
    """All nodes that are not revoked, with their claims and last-seen times by node ID, and the clusters by name."""

    nodes: tuple[Node, ...]
    claims: Mapping[str, Claim]
    last_seen: Mapping[str, float]
    clusters: Mapping[str, Cluster]

    def get_cluster_name(self, node: Node) -> str:
        """Return the name of the node's cluster, or "" if it has none."""
        return claim.cluster if (claim := self.claims.get(node.id)) else ""

    @cached_property
    def control_plane_claims(self) -> tuple[Claim, ...]:
        """The claims of the control plane nodes of all clusters."""
        return tuple(claim for claim in self.claims.values() if claim.role is NodeRole.CONTROL_PLANE)


_SORT_KEYS: Mapping[str, Callable[[_NodeRecords, Node], SortKey]] = {
    "name": lambda records, node: node.name,
    "cluster": lambda records, node: (records.get_cluster_name(node), node.name),
    "create_time": lambda records, node: (node.enrolled_at, node.name),
}


def _read_node_records(repositories: Repositories) -> _NodeRecords:
    """Read the nodes that are not revoked, with their cluster memberships and last-seen times."""
    claims = {claim.node_id: claim for claim in repositories.claims.all()}
    nodes = tuple(node for node in repositories.nodes.all() if not node.revoked)
    clusters = {cluster.name: cluster for cluster in repositories.clusters.all()}
    return _NodeRecords(nodes, claims, repositories.nodes.get_last_seen(), clusters)


class NodeService(nodes_pb2_grpc.NodeServiceServicer):
    """Reads, checks, approves, labels, drains, removes and replaces nodes."""

    def __init__(self, deps: ApiDependencies, collector: FleetStatusCollector) -> None:
        self._deps = deps
        self._collector = collector
        self._forgetter = NodeForgetter(deps)
        self._drainer = NodeDrainer(deps)
        self._remover = NodeRemover(deps)
        self._approver = JoinApprover(deps)
        self._replacer = NodeReplacer(deps, self._forgetter)

    async def GetNode(self, request: nodes_pb2.GetNodeRequest, context: Any) -> nodes_pb2.GetNodeResponse:
        """Return a node with its health, concerns and resource usage history."""
        name = parse_resource_name(NODES, request.name)
        records = await self._deps.store.read(_read_node_records)
        node = next((node for node in records.nodes if node.name == name), None)
        if node is None:
            raise build_not_found_error(NODES, name)
        message = self._build_node_message(node, records)
        # In a large fleet, a script that shows every node must not collect the status once for each.
        collect = self._collector.cache.get if len(records.nodes) >= MIN_OFFLOADED_NODES else self._collector.collect
        summary = (await collect()).filter_by_clusters(get_caller().clusters)
        message.concerns.extend(concern for concern in summary.concerns if name in concern.nodes)
        if name in summary.nodes:
            message.health = summary.nodes[name].health
        if message.cluster:
            inventory = await self._deps.volumes.get_inventory(parse_resource_name(CLUSTERS, message.cluster))
            message.largest_volumes.extend(build_largest_volumes(inventory, name))
        history = (
            nodes_pb2.Usage(time=to_timestamp(at), cpu=permille / 1000, memory_bytes=memory)
            for at, permille, memory in self._deps.sessions.get_usage_history(node.id)
        )
        return nodes_pb2.GetNodeResponse(node=message, history=history)

    async def ListNodes(self, request: nodes_pb2.ListNodesRequest, context: Any) -> nodes_pb2.ListNodesResponse:
        """Return one page of the caller's nodes, filtered and sorted as requested."""
        cluster = parse_resource_name(CLUSTERS, request.cluster, "cluster") if request.cluster else ""
        records = await self._deps.store.read(_read_node_records)
        if (order := _SORT_KEYS.get(request.order_by or "name")) is None:
            raise Invalid(f"Cannot sort nodes by {request.order_by!r}.", f"Use one of: {', '.join(_SORT_KEYS)}.")
        caller = get_caller()
        key = partial(order, records)
        nodes = [
            node
            for node in records.nodes
            if cluster in ("", cluster_name := records.get_cluster_name(node)) and caller.can_access(cluster_name)
        ]
        if request.filter:
            nodes = [node for node in nodes if matches_query(self._build_node_message(node, records), request.filter)]
        entries, next_token = paginate(sorted(nodes, key=key), key, NODES, request.page_size, request.page_token)
        return nodes_pb2.ListNodesResponse(
            nodes=[self._build_node_message(node, records) for node in entries],
            next_page_token=next_token,
            total_size=len(nodes),
        )

    async def CheckNodes(self, request: nodes_pb2.CheckNodesRequest, context: Any) -> nodes_pb2.CheckNodesResponse:
        """Run the preflight checks on nodes."""
        return await check_nodes(self._deps, request)

    async def ForgetNode(self, request: nodes_pb2.ForgetNodeRequest, context: Any) -> nodes_pb2.ForgetNodeResponse:
        """Delete an unreachable node from the fleet, or preview that with `validate_only`."""
        name = parse_resource_name(NODES, request.name)
        records = await self._deps.store.read(_read_node_records)
        await self._wait_if_unresponsive(name, context)
        membership = await self._forgetter.preview(name, request.id, request.is_stopped)
        impact = await self._inspect_impact(membership.node, context)
        if not request.validate_only:
            membership = await self._forgetter.forget(name, membership.node.id, request.is_stopped)
        return nodes_pb2.ForgetNodeResponse(
            node=self._build_node_message(membership.node, records),
            consequences=(*describe_forget_effects(membership), *impact.warnings),
            impact=impact,
        )

    async def ListWaitingServers(
        self, request: nodes_pb2.ListWaitingServersRequest, context: Any
    ) -> nodes_pb2.ListWaitingServersResponse:
        """Return one page of the servers that are waiting for approval to join."""
        return await self._approver.list_servers(request)

    async def AcceptServer(
        self, request: nodes_pb2.AcceptServerRequest, context: Any
    ) -> nodes_pb2.AcceptServerResponse:
        """Approve a server that is waiting to join."""
        return nodes_pb2.AcceptServerResponse(server=await self._approver.approve(request.name))

    async def RefuseServer(
        self, request: nodes_pb2.RefuseServerRequest, context: Any
    ) -> nodes_pb2.RefuseServerResponse:
        """Reject a server that is waiting to join."""
        return nodes_pb2.RefuseServerResponse(server=await self._approver.reject(request.name))

    async def CordonNode(self, request: nodes_pb2.CordonNodeRequest, context: Any) -> nodes_pb2.CordonNodeResponse:
        """Mark a node as unschedulable."""
        await self._drainer.cordon(parse_resource_name(NODES, request.name))
        return nodes_pb2.CordonNodeResponse()

    async def UncordonNode(
        self, request: nodes_pb2.UncordonNodeRequest, context: Any
    ) -> nodes_pb2.UncordonNodeResponse:
        """Mark a node as schedulable, and cancel its pending removal."""
        return nodes_pb2.UncordonNodeResponse(
            stays=await self._drainer.uncordon(parse_resource_name(NODES, request.name))
        )

    async def PreviewDrain(
        self, request: nodes_pb2.PreviewDrainRequest, context: Any
    ) -> nodes_pb2.PreviewDrainResponse:
        """Return the effects that a drain would have."""
        impact = await self._drainer.preview(parse_resource_name(NODES, request.name))
        return nodes_pb2.PreviewDrainResponse(impact=impact)

    async def DrainNode(
        self, request: nodes_pb2.DrainNodeRequest, context: Any
    ) -> AsyncIterator[nodes_pb2.DrainNodeResponse]:
        """Evict a node's pods and stream the pods that remain."""
        async for response in self._drainer.drain(parse_resource_name(NODES, request.name), request.deadline_seconds):
            yield response

    async def RemoveNode(self, request: nodes_pb2.RemoveNodeRequest, context: Any) -> nodes_pb2.RemoveNodeResponse:
        """Start removing a node from its cluster and the fleet, or preview that with `validate_only`."""
        name = parse_resource_name(NODES, request.name)
        records = await self._deps.store.read(_read_node_records)
        result = await self._remover.preview(name, request)
        impact = await self._inspect_impact(result.membership.node, context)
        if not request.validate_only:
            # The preview has checked that the node is reachable. A node that has failed since then is removed anyway.
            request.id = result.membership.node.id
            request.allow_unreachable = True
            result = await self._remover.remove(name, request)
        effects = [*remove_node.describe_removal_effects(result.membership, drained=not request.no_drain)]
        if await replace_node.find_controller_successor(self._deps, result.membership.node) is not None:
            effects.append(
                f"The controller keeps running on the server of {name}. To move the controller too, run `fairlead node "
                f"replace {name} --with NODE` instead."
            )
        effects += impact.warnings
        operation = await load_operation_message(self._deps, result.operation) if result.operation else None
        return nodes_pb2.RemoveNodeResponse(
            node=self._build_node_message(result.membership.node, records),
            consequences=effects,
            operation=operation,
            impact=impact,
        )

    async def LabelNode(self, request: nodes_pb2.LabelNodeRequest, context: Any) -> nodes_pb2.LabelNodeResponse:
        """Change a node's fleet labels, or preview that with `validate_only`."""
        labeler = NodeLabeler(self._deps)
        records = await self._deps.store.read(_read_node_records)
        result = await labeler.preview(parse_resource_name(NODES, request.name), request)
        timeout = compute_wait_timeout(context, QUERY_TIMEOUT_SECONDS)
        findings, impact, drains = await asyncio.gather(
            labeler.run_preflight(result),
            labeler.inspect_impact(result, timeout),
            labeler.describe_drains(result, timeout),
        )
        if not request.validate_only:
            request.id = result.node.id
            result = await labeler.store(result, request, findings)
        return nodes_pb2.LabelNodeResponse(
            node=self._build_node_message(result.node, records),
            changed=result.is_changed,
            consequences=(*result.describe_effects(), *drains),
            pin=result.pin,
            impact=build_impact_message(impact),
            findings=map(build_finding_message, findings),
            operations=[await load_operation_message(self._deps, operation) for operation in result.operations],
        )

    async def ReplaceNode(self, request: nodes_pb2.ReplaceNodeRequest, context: Any) -> nodes_pb2.ReplaceNodeResponse:
        """Start replacing a node with another server, or preview that with `validate_only`."""
        name = parse_resource_name(NODES, request.name)
        records = await self._deps.store.read(_read_node_records)
        try:
            replacement = await self._replacer.preview(name, request)
        except Refused as error:
            if error.reason != Reason.OPERATION_IN_PROGRESS:
                raise
            # A server that has just failed still counts as connected, and its repair has fewer conflicts.
            await self._wait_if_unresponsive(name, context)
            replacement = await self._replacer.preview(name, request)
        impact = await self._inspect_impact(replacement.membership.node, context, is_replaced=True)
        if request.validate_only:
            timeout = compute_wait_timeout(context, QUERY_TIMEOUT_SECONDS)
            impact.warnings.extend(await self._replacer.warn_about_firewalls(replacement, timeout))
            impact.warnings.extend(replace_node.warn_about_settings(replacement))
        else:
            request.id = replacement.membership.node.id
            replacement = await self._replacer.replace(name, request)
        operation = await load_operation_message(self._deps, replacement.operation) if replacement.operation else None
        holder = await replace_node.find_controller_successor(
            self._deps, replacement.membership.node, replacement.successor.id
        )
        return nodes_pb2.ReplaceNodeResponse(
            runs_controller=holder is not None,
            controller_successor=f"nodes/{holder}" if holder else "",
            outdated_nodes=() if holder is None else await self._deps.store.read(replace_node.list_outdated_nodes),
            node=self._build_node_message(replacement.membership.node, records),
            successor=f"nodes/{replacement.successor.name}",
            consequences=(*replace_node.describe_replacement_effects(replacement), *impact.warnings),
            operation=operation,
            impact=impact,
        )

    async def _wait_if_unresponsive(self, name: str, context: Any) -> None:
        """Wait until a failed node counts as unreachable, within the call's deadline."""
        with suppress(TimeoutError):
            async with asyncio.timeout(compute_wait_timeout(context, DETECTION_TIMEOUT_SECONDS)):
                await self._forgetter.wait_if_unresponsive(name)

    async def _inspect_impact(self, node: Node, context: Any, is_replaced: bool = False) -> nodes_pb2.NodeImpact:
        """Return the volumes, pods and snapshots that a leaving node strands, within the call's deadline."""
        impact = await inspect_departure(
            self._deps, node, compute_wait_timeout(context, QUERY_TIMEOUT_SECONDS), is_replaced
        )
        return build_impact_message(impact)

    def _build_node_message(self, node: Node, records: _NodeRecords) -> nodes_pb2.Node:
        sessions = self._deps.sessions
        last_seen = max(records.last_seen.get(node.id, 0.0), sessions.get_last_seen().get(node.id, 0.0))
        message = build_node_message(
            node,
            records.claims.get(node.id),
            node.id in sessions.get_connected_ids(),
            last_seen,
            sessions.get_usage(node.id),
        )
        message.pool = find_claimed_pool(node, records.claims.get(node.id), records.clusters)
        observed = self._deps.observations.get_for_node(node.id)
        message.orphans.extend(sorted(name for subject, name in observed if subject is Subject.ORPHAN))
        reporters = (
            claim.node_id for claim in records.control_plane_claims if claim.cluster == records.get_cluster_name(node)
        )
        reports = {node_id: self._deps.observations.get_for_node(node_id) for node_id in reporters}
        message.cordoned = node.name in pick_cordoned(reports, sessions.get_connected_ids())
        return message
