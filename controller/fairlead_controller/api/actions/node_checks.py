"""Implements `fairlead node check`: selects the nodes and the role to run preflight checks for."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import replace

from fairlead.api.v1 import nodes_pb2
from fairlead_controller.api.actions.image_checks import check_node_images
from fairlead_controller.api.actions.preflight import (
    PreflightResult,
    PreflightTarget,
    build_node_check_message,
    run_preflight,
)
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import NODES, build_not_found_error, parse_resource_name
from fairlead_controller.concurrency.offload import run_sized
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.node import Claim, Fleet, Node, NodeRole
from fairlead_controller.plan.catalog import KUBELET
from fairlead_controller.plan.desired.components.kubelet_legacy import is_legacy_task
from fairlead_controller.plan.memo import with_pauses
from fairlead_controller.plan.validation.preflight.checks import sort_errors_first
from fairlead_controller.plan.validation.preflight.indexes import PeerIndex
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Invalid, Problem

_ROLES = {role.value: role for role in NodeRole}


async def check_nodes(deps: ApiDependencies, request: nodes_pb2.CheckNodesRequest) -> nodes_pb2.CheckNodesResponse:
    """Run the preflight checks on the requested nodes, or on all nodes.

    Raises `Missing` for an unknown node and `Invalid` for an unknown role.
    """
    role = _parse_role(request.role)
    names = [parse_resource_name(NODES, name, "names") for name in request.names]
    fleet, clusters = await deps.store.read(_read_fleet)
    nodes = _select_nodes(fleet, names)
    members = _group_nodes_by_cluster(fleet)
    assignments = await deps.store.read(
        lambda repositories: repositories.assignments.get_many(node.id for node in nodes)
    )
    claims = {claim.node_id: claim for claim in fleet.claims}
    inventory = deps.images.inventory
    targets = [
        replace(
            _build_target(node, role, claims.get(node.id), clusters, members),
            kubelet_sees_image=is_legacy_task(assignments[node.id].find_task(KUBELET)),
        )
        for node in nodes
    ]

    def add_image_findings(result: PreflightResult) -> PreflightResult:
        target = result.target
        assignment = assignments[result.target.node.id]
        findings = check_node_images(target.node, target.role, target.cluster, assignment, inventory)
        return replace(result, findings=sort_errors_first((*findings, *result.findings)))

    results = await run_preflight(deps, targets, fleet)

    def build_response() -> nodes_pb2.CheckNodesResponse:
        checks = [build_node_check_message(add_image_findings(result)) for result in with_pauses(results)]
        return nodes_pb2.CheckNodesResponse(checks=checks)

    return await run_sized(len(results), build_response)


def build_member_targets(fleet: Fleet, clusters: Iterable[Cluster], node_ids: Collection[str]) -> list[PreflightTarget]:
    """Return the targets for checking these members in their current clusters and roles."""
    by_name = {cluster.name: cluster for cluster in clusters}
    members = _group_nodes_by_cluster(fleet)
    return [
        _build_target(fleet.get_node(claim.node_id), None, claim, by_name, members)
        for claim in fleet.claims
        if claim.node_id in node_ids and claim.node_id in fleet.nodes_by_id
    ]


def _read_fleet(repositories: Repositories) -> tuple[Fleet, Mapping[str, Cluster]]:
    """Return the fleet without its revoked nodes, and all clusters by name."""
    nodes = tuple(node for node in repositories.nodes.all() if not node.revoked)
    return Fleet(nodes, repositories.claims.all()), {cluster.name: cluster for cluster in repositories.clusters.all()}


def _group_nodes_by_cluster(fleet: Fleet) -> Mapping[str, PeerIndex]:
    """Return each cluster's nodes with their roles.

    A free node counts as a worker of the cluster that its token names.
    """
    groups: dict[str, list[tuple[Node, NodeRole]]] = {}
    claims = {claim.node_id: claim for claim in fleet.claims}
    for node in fleet.nodes:
        claim = claims.get(node.id)
        cluster, role = (claim.cluster, claim.role) if claim else (node.wanted_cluster, NodeRole.WORKER)
        groups.setdefault(cluster, []).append((node, role))
    return {cluster: PeerIndex.from_members(nodes) for cluster, nodes in groups.items() if cluster}


def _select_nodes(fleet: Fleet, names: Sequence[str]) -> list[Node]:
    """Return the named nodes in name order, or all nodes if `names` is empty. Raises `Missing`."""
    by_name = {node.name: node for node in fleet.nodes}
    for name in names:
        if name not in by_name:
            raise build_not_found_error(NODES, name)
    return [by_name[name] for name in sorted(set(names) or by_name)]


def _build_target(
    node: Node,
    role: NodeRole | None,
    claim: Claim | None,
    clusters: Mapping[str, Cluster],
    members: Mapping[str, PeerIndex],
) -> PreflightTarget:
    """Return the role and cluster that a node's preflight checks should assume.

    A free node is checked as a control plane node of the cluster that its token names.
    """
    name = claim.cluster if claim else node.wanted_cluster
    default_role = claim.role if claim else NodeRole.CONTROL_PLANE
    return PreflightTarget(
        node, role or default_role, clusters.get(name), claim is not None, peers=members.get(name) or PeerIndex()
    )


def _parse_role(text: str) -> NodeRole | None:
    if text and text not in _ROLES:
        raise Invalid(
            f"Unknown node role {text!r}.",
            f"Use one of: {', '.join(_ROLES)}.",
            [Problem("role", f"must be one of {', '.join(_ROLES)} (got {text!r})")],
        )
    return _ROLES.get(text)
