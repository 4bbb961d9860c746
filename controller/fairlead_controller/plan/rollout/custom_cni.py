"""Derives from the agents' reports whether the user's own CNI is ready."""

from __future__ import annotations

from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.node import Node
from fairlead_controller.plan.catalog import KUBELET
from fairlead_controller.plan.desired.connectivity_checks import DNS
from fairlead_controller.plan.desired.helm_releases import read_chart
from fairlead_controller.plan.memo import cache_per_instance
from fairlead_controller.plan.observations import get_active_condition, get_check_status
from fairlead_wire.protocol import conditions
from fairlead_wire.protocol.assignment import Subject
from fairlead_wire.protocol.cni import CNI_CONFIG_DIRECTORY

CNI_MARKERS = (CNI_CONFIG_DIRECTORY, "operator.tigera.io")
"""A CNI's pods mount the configuration directory. Calico's operator creates such pods later."""


@cache_per_instance
def find_nodes_without_cni(state: ClusterState) -> frozenset[str]:
    """Return the IDs of the reachable nodes on which the user's own CNI is not configured yet."""
    if not state.cluster.spec.spec.network.has_custom_cni:
        return frozenset()
    members = list_reachable_members(state)
    return frozenset(id for id in members if get_active_condition(state.get_observations(id), conditions.MISSING_CNI))


@cache_per_instance
def awaits_cni(state: ClusterState) -> bool:
    """Return whether no node has a CNI, and the spec installs none. Operations then do not wait for pods."""
    if not find_nodes_without_cni(state) or any(_reports_cni(state, id) for id in list_reachable_members(state)):
        return False
    return not installs_cni(state.cluster)


def installs_cni(cluster: Cluster) -> bool:
    """Return whether a chart or a file of the spec appears to install a CNI."""
    files = cluster.files
    has_cni_chart = any(read_chart(files, entry.key).has_cni for entry in cluster.spec.spec.charts)
    return has_cni_chart or any(marker in content for content in files.values() for marker in CNI_MARKERS)


def _reports_cni(state: ClusterState, node_id: str) -> bool:
    """Return whether a node is known to have a CNI. That is unknown while its kubelet or its agent starts."""
    reports = map(
        state.get_observations(node_id).get, ((Subject.TASK, KUBELET), (Subject.CONDITION, conditions.MISSING_CNI))
    )
    return all(report is not None and report.state.is_settled for report in reports)


def list_reachable_members(state: ClusterState) -> list[str]:
    claims = state.fleet.list_claims(state.cluster.name)
    return [claim.node_id for claim in claims if claim.node_id in state.fleet.reachable]


def describe_cni_wait(state: ClusterState, node: Node) -> str:
    """Return a wait message until a node's DNS pod responds. No component's health shows that a custom CNI is back."""
    if not state.cluster.spec.spec.network.has_custom_cni:
        return ""
    # After a restart of the controller, the nodes that have a CNI may not have reported yet.
    if awaits_cni(state) and len(find_nodes_without_cni(state)) == len(state.fleet.list_claims(state.cluster.name)):
        return ""
    checks = (check for check in state.assignments[node.id].questions if check.name == DNS)
    responds = all(get_check_status(state.get_observations(node.id), check).is_settled for check in checks)
    return (
        ""
        if responds and node.id not in find_nodes_without_cni(state)
        else f"waiting for the CNI and the DNS pod on {node.name}"
    )
