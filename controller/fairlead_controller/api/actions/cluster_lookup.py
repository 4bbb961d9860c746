"""Reads the cluster that a request names, and checks the request against the conflict table."""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.api.resource_names import CLUSTERS, build_not_found_error
from fairlead_controller.fleet_state.activities import check_effects
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase
from fairlead_controller.model.node import Node, NodeRole
from fairlead_controller.plan.operations.conflicts import Request
from fairlead_controller.plan.operations.effects import Effect
from fairlead_controller.plan.operations.restore.tables import WAIT_FOR_SERVER
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason


def read_cluster(repositories: Repositories, name: str) -> Cluster:
    """Return the stored cluster with this name. Raises `Missing`."""
    cluster = repositories.clusters.get(name)
    if cluster is None:
        raise build_not_found_error(CLUSTERS, name)
    rolling = cluster.upgrade
    if (
        rolling
        and not rolling.upgrade.from_pins
        and (previous := repositories.clusters.get(name, rolling.upgrade.previous_revision))
    ):
        # Version 0.2.0 did not store these pins with the upgrade.
        return replace(
            cluster, rolling=replace(rolling, upgrade=replace(rolling.upgrade, from_pins=previous.image_pins))
        )
    return cluster


def require_active_cluster(repositories: Repositories, name: str, request: Request | None = None) -> Cluster:
    """Return a cluster that is not being deleted and allows the request now. Raises `Missing` or `Refused`."""
    cluster = read_cluster(repositories, name)
    if cluster.phase is ClusterPhase.DELETING:
        raise Refused(
            f"Cluster {name} is being deleted.",
            f"Follow the deletion with `fairlead cluster events --follow --cluster {name}`, and apply again when it is "
            "done.",
            reason=Reason.CLUSTER_DELETING,
        )
    if request is not None:
        check_effects(repositories, cluster, Effect(request))
    return cluster


def check_node_change_allowed(repositories: Repositories, node: Node, verb: str, allow_lost: bool = False) -> None:
    """Raise `Refused` if a running multi-phase operation involves the node or its cluster.

    With `allow_lost`, a node that the operation leaves out may be changed, and so may a worker while a restore waits
    for servers.
    """
    claim = repositories.claims.get(node.id)
    is_worker = claim is not None and claim.role is NodeRole.WORKER and not claim.has_etcd_member
    for cluster in repositories.clusters.all():
        if cluster.phased is None or (allow_lost and node.id in cluster.phased.restore.lost_ids):
            continue
        if allow_lost and is_worker and cluster.phased.phase == WAIT_FOR_SERVER.name:
            continue
        if node.id in cluster.phased.restore.member_ids or (claim is not None and claim.cluster == cluster.name):
            check_effects(repositories, cluster, Effect(Request.REPAIR_NODE, f"{verb} {node.name}"))
