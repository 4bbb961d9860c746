"""Finds the cordoned nodes of a cluster in the reports of its control plane agents."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Mapping
from functools import lru_cache

from fairlead_controller.model.cluster_state import ClusterState, NodeObservations
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.node import NodeRole
from fairlead_controller.plan.catalog import APISERVER
from fairlead_controller.plan.status.facts import ClusterFacts
from fairlead_wire.protocol.assignment import Subject
from fairlead_wire.protocol.conditions import CORDONED_NODES, split_items

CORDON = "cordon"
"""The subject of the warning about a cordoned node."""
_ROLE_NAMES = {NodeRole.CONTROL_PLANE: "Control plane node", NodeRole.WORKER: "Worker node"}


def pick_cordoned(control_planes: Mapping[str, NodeObservations], connected: Collection[str]) -> frozenset[str]:
    """Return the cordoned node names from the newest report, preferring nodes that still update their report.

    `control_planes` maps node IDs to their observations.
    """
    return _parse_names(_pick_message(control_planes, connected, CORDONED_NODES))


def find_cluster_condition(state: ClusterState, name: str) -> str:
    """Return the current message of a condition that every control plane agent reports for the whole cluster."""
    claims = state.fleet.list_claims(state.cluster.name)
    ids = (claim.node_id for claim in claims if claim.role is NodeRole.CONTROL_PLANE)
    return _pick_message({node_id: state.get_observations(node_id) for node_id in ids}, state.fleet.reachable, name)


def _pick_message(control_planes: Mapping[str, NodeObservations], connected: Collection[str], name: str) -> str:
    reports = [
        (node_id in connected and is_component_healthy(observed, APISERVER), report.observed_ms, report.message)
        for node_id, observed in control_planes.items()
        if (report := observed.get((Subject.CONDITION, name))) is not None
    ]
    return max(reports)[2] if reports else ""


@lru_cache(maxsize=64)
def _parse_names(message: str) -> frozenset[str]:
    """Parse the names of the cordoned nodes from a control plane agent's status message.

    The result is cached, because listing nodes needs it once per node.
    """
    return frozenset(split_items(message))


def find_cordoned(state: ClusterState) -> frozenset[str]:
    """Return the names of the cluster's cordoned nodes."""
    return _parse_names(find_cluster_condition(state, CORDONED_NODES))


def check_cordons(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about each cordoned node, so that a forgotten uncordon is noticed."""
    state = facts.state
    cordoned = find_cordoned(state)
    if not cordoned:
        return
    for claim in state.fleet.list_claims(state.cluster.name):
        node = state.fleet.get_node(claim.node_id)
        if node.name in cordoned and not node.leaves:
            reason = f"{_ROLE_NAMES[claim.role]} {node.name} is cordoned, so no new pods are scheduled on it."
            fix = f"Run `fairlead node uncordon {node.name}` when its maintenance is finished."
            yield Concern((node.name,), CORDON, reason, cure=fix)


def is_component_healthy(observed: NodeObservations, component: str) -> bool:
    """Return whether the running version of the component is healthy, even if a newer one is assigned."""
    observation = observed.get((Subject.TASK, component))
    return observation is not None and observation.state.is_settled
