"""Previews the confirmation of a restored database: which nodes are recovered and which clusters stay observe-only."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

from fairlead.api.v1 import fleet_pb2
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import CLUSTERS, NODES, format_resource_name
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase, ClusterState
from fairlead_controller.model.node import Claim, Fleet, Node, NodeRecovery, NodeRole
from fairlead_controller.pki.cluster import read_cluster_pki
from fairlead_controller.plan import addresses
from fairlead_controller.plan.catalog import APISERVER
from fairlead_controller.plan.operations.node_keys import list_newer_keys
from fairlead_controller.plan.operations.upgrade import find_unexpected_minor
from fairlead_controller.plan.recovery.nodes import RecoveredFleet
from fairlead_controller.plan.recovery.removals import list_removals
from fairlead_controller.reconcile.recovery import read_reached_states, read_recovered_fleet
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.ports import AheadAgent
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.security.identity import Principal

_ENROLL_HINT = (
    "create a join token with `fairlead node token create` and write it to /var/lib/fairlead/join on the server"
)
_LOST_HINT = "If the server is permanently lost, use `fairlead node replace` or `fairlead node forget`."
_NODE_STATES = {
    NodeRecovery.UNKNOWN: (
        fleet_pb2.RECOVERY_STATE_UNKNOWN,
        "The node joined after the backup, so it is missing from the restored database. To manage the node again, "
        f"{_ENROLL_HINT}. Then run `fairlead fleet confirm`. {_LOST_HINT}",
    ),
    NodeRecovery.UNSEEN: (
        fleet_pb2.RECOVERY_STATE_UNSEEN,
        "The agent has not connected since the restore. If the server was reinstalled after the backup, "
        f"{_ENROLL_HINT}. "
        f"Then run `fairlead fleet confirm`. {_LOST_HINT}",
    ),
    NodeRecovery.REENROLLED: (
        fleet_pb2.RECOVERY_STATE_REENROLLED,
        "A server has enrolled again under this node's name. Run `fairlead fleet confirm` to give that server the "
        "node's previous role and pod CIDR.",
    ),
}
_BLOCK_NEXT_STEPS = {
    fleet_pb2.BLOCK_REASON_REMOVALS: (
        "The restored database has an outdated spec, which would remove or overwrite parts of the running cluster. "
        "To keep them, apply your latest spec with `fairlead apply --no-wait`, then run `fairlead fleet confirm`. "
        "To use the outdated spec anyway, run `fairlead fleet confirm --allow-removals`."
    ),
    fleet_pb2.BLOCK_REASON_UNKNOWN_CLUSTER: (
        "The restored database does not have this cluster's certificate authority, so the controller cannot manage "
        "the cluster. Restore a newer backup. To give up this cluster and let other clusters use its servers, run "
        "`fairlead fleet confirm --allow-removals`."
    ),
    fleet_pb2.BLOCK_REASON_NO_CONTROL_PLANE: (
        "The controller needs the cluster's node list, but no control plane node has reported it since the restore. "
        f"Start a control plane node. If all control plane nodes joined after the backup, {_ENROLL_HINT}. Then run "
        "`fairlead fleet confirm`."
    ),
    fleet_pb2.BLOCK_REASON_OTHER_VERSION: (
        "The cluster's minor version of Kubernetes changed after the backup. The cluster keeps running. Apply a spec "
        "with the running version with `fairlead apply --no-wait`, then run `fairlead fleet confirm`. Alternatively, "
        "restore a newer backup."
    ),
    fleet_pb2.BLOCK_REASON_NEWER_KEYS: (
        "The cluster's keys were rotated after the backup. The older keys would disconnect its nodes or make its "
        "Secrets unreadable, so `--allow-removals` does not send them either. The cluster keeps running. Restore a "
        "backup from after the rotation with `fairlead-controller restore`."
    ),
}


@dataclass(frozen=True)
class AdoptionBlock:
    """A cluster whose running state is not accepted into a restored database.

    `--allow-removals` overrides every reason except newer keys and another version.
    """

    cluster: str
    reason: fleet_pb2.BlockReason.ValueType
    node_ids: frozenset[str]
    removals: tuple[str, ...] = ()


@dataclass(frozen=True)
class RecoveryPreview:
    """The result that confirming a restored database would have.

    `departed` has the name and cluster of each node that left after the backup.
    """

    fleet: Fleet
    clusters: Mapping[str, Cluster]
    departed: tuple[tuple[str, str], ...]
    blocks: tuple[AdoptionBlock, ...]


async def preview_confirmation(
    deps: ApiDependencies, ahead: Mapping[str, AheadAgent], allow_removals: bool = False
) -> RecoveryPreview:
    """Compute the result of confirming a restored database, without changing anything.

    `ahead` has the nodes whose agents report newer state than the database, by node ID.
    """
    recovered, nodes, claims, clusters = await deps.store.read(
        lambda repositories: (
            read_recovered_fleet(repositories, ahead),
            repositories.nodes.all(),
            repositories.claims.all(),
            repositories.clusters.all(),
        )
    )
    fleet = recovered.fleet
    active = [cluster for cluster in clusters if cluster.phase is ClusterPhase.ACTIVE]
    blocks = await deps.store.read(lambda repositories: list(_find_newer_keys(repositories, active, fleet, ahead)))
    reached = await deps.store.read(
        lambda repositories: {state.cluster.name: state for state in read_reached_states(repositories, ahead)}
    )
    for state in reached.values():
        if block := _find_other_version(state, ahead, blocks):
            blocks.append(block)

    if not allow_removals:
        blocked_ids = {node_id for block in blocks for node_id in block.node_ids}
        unblocked = {node_id: agent for node_id, agent in ahead.items() if node_id not in blocked_ids}
        blocks.extend(_find_unknown_clusters(fleet, ahead))
        for cluster in active:
            if block := await _find_adoption_block(deps, cluster, recovered, unblocked, reached.get(cluster.name)):
                blocks.append(block)

    clusters_by_name = {cluster.name: cluster for cluster in clusters}
    return RecoveryPreview(fleet, clusters_by_name, _list_departed(nodes, claims, fleet), tuple(blocks))


def _list_departed(nodes: Iterable[Node], claims: Iterable[Claim], recovered: Fleet) -> tuple[tuple[str, str], ...]:
    """Return the name and cluster of each node in the restored database that the recovered fleet no longer has."""
    names = {node.name for node in recovered.nodes}
    node_clusters = {claim.node_id: claim.cluster for claim in claims}
    return tuple((node.name, node_clusters.get(node.id, "")) for node in nodes if node.name not in names)


def _collect_reports(fleet: Fleet, ahead: Mapping[str, AheadAgent]) -> dict[str, Assignment]:
    """Return the assignments that agents report, by node ID, except those of unknown clusters."""
    foreign = {node.id for node in fleet.nodes if node.recovery is NodeRecovery.FOREIGN}
    return {
        node_id: agent.assignment
        for node_id, agent in ahead.items()
        if agent.assignment is not None and node_id not in foreign
    }


def _find_newer_keys(
    repositories: Repositories, clusters: Iterable[Cluster], fleet: Fleet, ahead: Mapping[str, AheadAgent]
) -> Iterator[AdoptionBlock]:
    """Yield an `AdoptionBlock` for each cluster with nodes whose keys are newer than the database.

    A control plane node blocks all nodes of its cluster, and a worker only itself.
    """
    reports = _collect_reports(fleet, ahead)
    if not reports:
        return
    for cluster in clusters:
        pki = read_cluster_pki(repositories, cluster.name)
        members = {node_id: running for node_id, running in reports.items() if running.cluster == cluster.name}
        blocked_ids = set()
        for node_id, running in members.items():
            if list_newer_keys(running, repositories.assignments.get(node_id), pki):
                blocked_ids.add(node_id)
        has_control_plane = any(members[node_id].find_task(APISERVER) for node_id in blocked_ids)
        if has_control_plane:
            blocked_ids.update(members)
            # A reinstalled server has no keys to compare, and must not receive the older ones either.
            blocked_ids.update(claim.node_id for claim in fleet.list_claims(cluster.name) if claim.node_id in ahead)
        if blocked_ids:
            yield AdoptionBlock(cluster.name, fleet_pb2.BLOCK_REASON_NEWER_KEYS, frozenset(blocked_ids))


def _find_other_version(
    state: ClusterState, ahead: Mapping[str, AheadAgent], blocks: Iterable[AdoptionBlock]
) -> AdoptionBlock | None:
    """Return a block if the cluster runs an unexpected minor version, unless one of `blocks` has all its nodes."""
    if state.cluster.phase is not ClusterPhase.ACTIVE or not find_unexpected_minor(state):
        return None
    node_ids = frozenset(state.assignments.keys() & ahead.keys())
    if any(node_ids <= block.node_ids for block in blocks):
        return None
    return AdoptionBlock(state.cluster.name, fleet_pb2.BLOCK_REASON_OTHER_VERSION, node_ids)


def _find_unknown_clusters(fleet: Fleet, ahead: Mapping[str, AheadAgent]) -> Iterator[AdoptionBlock]:
    """Yield an `AdoptionBlock` for each cluster that runs on nodes but is missing from the restored database."""
    node_ids: dict[str, set[str]] = {}
    for node in fleet.nodes:
        if node.recovery is NodeRecovery.FOREIGN and node.id in ahead and (running := ahead[node.id].assignment):
            node_ids.setdefault(running.cluster, set()).add(node.id)
    for name, ids in sorted(node_ids.items()):
        yield AdoptionBlock(name, fleet_pb2.BLOCK_REASON_UNKNOWN_CLUSTER, frozenset(ids))


async def _find_adoption_block(
    deps: ApiDependencies,
    cluster: Cluster,
    recovered: RecoveredFleet,
    ahead: Mapping[str, AheadAgent],
    reached: ClusterState | None,
) -> AdoptionBlock | None:
    """Return the reason why a cluster's nodes cannot be adopted after a restore, or None if they can."""
    reports = _select_cluster_reports(recovered.fleet, cluster.name, ahead)
    if not reports:
        return None
    reported = frozenset(reports)
    if _is_control_plane_unseen(recovered.fleet, cluster.name, reported, ahead):
        return AdoptionBlock(cluster.name, fleet_pb2.BLOCK_REASON_NO_CONTROL_PLANE, reported)

    # Plan against the state that the confirmation would store.
    state = await deps.reconciler.read_state(cluster)
    fleet = replace(state.fleet, nodes=recovered.fleet.nodes, claims=recovered.fleet.claims)
    state = replace(state, fleet=fleet, assignments={**state.assignments, **reports})
    if reached is not None:
        state = replace(state, cluster=reached.cluster, pki=reached.pki)
    if removals := list_removals(state, reported, recovered.witnesses):
        return AdoptionBlock(cluster.name, fleet_pb2.BLOCK_REASON_REMOVALS, reported, removals)
    return None


def _select_cluster_reports(fleet: Fleet, cluster: str, ahead: Mapping[str, AheadAgent]) -> dict[str, Assignment]:
    """Return the reported assignments of the nodes that are in a cluster, according to the database or the agent."""
    known_ids = {node.id for node in fleet.nodes}
    claimed_ids = {claim.node_id for claim in fleet.list_claims(cluster)}
    return {
        node_id: running
        for node_id, running in _collect_reports(fleet, ahead).items()
        if node_id in known_ids and (node_id in claimed_ids or running.cluster == cluster)
    }


def _is_control_plane_unseen(
    fleet: Fleet, cluster: str, reported: frozenset[str], ahead: Mapping[str, AheadAgent]
) -> bool:
    """Return whether no control plane node of the cluster has reported its state or matches the database."""
    control_plane = {claim.node_id for claim in fleet.list_claims(cluster) if claim.role is NodeRole.CONTROL_PLANE}
    up_to_date = {node.id for node in fleet.nodes if not node.recovery} - ahead.keys()
    return bool(control_plane) and control_plane.isdisjoint(reported | up_to_date)


def describe_preview(preview: RecoveryPreview, caller: Principal) -> fleet_pb2.Fleet:
    """Return the `Fleet` API fields that show what confirming a restored database does to the caller's clusters."""
    return fleet_pb2.Fleet(
        recovering_nodes=_describe_recovering_nodes(preview, caller),
        departed_nodes=[
            format_resource_name(NODES, name) for name, cluster in preview.departed if caller.can_access(cluster)
        ],
        blocked_clusters=[
            fleet_pb2.BlockedCluster(
                cluster=format_resource_name(CLUSTERS, block.cluster),
                reason=block.reason,
                removals=block.removals,
                next_step=_BLOCK_NEXT_STEPS[block.reason],
            )
            for block in preview.blocks
            if caller.can_access(block.cluster)
        ],
    )


def _describe_recovering_nodes(preview: RecoveryPreview, caller: Principal) -> Iterator[fleet_pb2.RecoveringNode]:
    """Yield the state and next step of each visible node that is unknown, unseen or re-enrolled after a restore."""
    claims = {claim.node_id: claim for claim in preview.fleet.claims}
    for node in preview.fleet.nodes:
        claim = claims.get(node.id)
        if node.recovery not in _NODE_STATES or node.revoked or not caller.can_access(claim.cluster if claim else ""):
            continue
        state, next_step = _NODE_STATES[node.recovery]
        message = fleet_pb2.RecoveringNode(
            node=format_resource_name(NODES, node.name), state=state, address=node.address, next_step=next_step
        )
        if claim is not None:
            network = preview.clusters[claim.cluster].spec.spec.network
            message.cluster = format_resource_name(CLUSTERS, claim.cluster)
            message.role = claim.role.value
            message.pod_cidr = str(addresses.get_pod_cidr(network, claim.range_index))
        yield message
