"""Reads and stores the nodes and claims that a restored database recovers from the agents."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from fairlead_controller.model.node import Fleet, Node, NodeRecovery
from fairlead_controller.pki.cluster import read_cluster_pki
from fairlead_controller.pki.key_rings import apply_key_step
from fairlead_controller.plan.recovery.keys import find_reached_phase, list_key_steps, skip_to_phase
from fairlead_controller.plan.recovery.nodes import JournalReport, RecoveredFleet, RecoveryEvidence, recover_fleet
from fairlead_controller.ports import AheadAgent
from fairlead_controller.store.port import Repositories


def read_recovered_fleet(repositories: Repositories, ahead: Mapping[str, AheadAgent]) -> RecoveredFleet:
    """Return the nodes and cluster memberships that confirming a restored database would store."""
    record = repositories.fleets.get()
    unconfirmed = record is not None and record.restored_at > 0
    fleet = Fleet(repositories.nodes.all(), repositories.claims.all(), unconfirmed=unconfirmed)
    reports = {
        node_id: JournalReport(agent.assignment, repositories.assignments.get(node_id).revision)
        for node_id, agent in ahead.items()
        if agent.assignment is not None
    }
    if not reports:
        return RecoveredFleet(fleet)
    clusters = tuple((cluster, read_cluster_pki(repositories, cluster.name)) for cluster in repositories.clusters.all())
    return recover_fleet(
        RecoveryEvidence(fleet, clusters, ahead.keys(), reports, record is not None and record.generation > 1)
    )


def store_recovered_fleet(repositories: Repositories, fleet: Fleet) -> tuple[Node, ...]:
    """Store the nodes and cluster memberships recovered after a database restore, and return the deleted nodes."""
    stored_claims, claims = set(repositories.claims.all()), set(fleet.claims)
    node_ids = {node.id for node in fleet.nodes}
    departed = tuple(node for node in repositories.nodes.all() if node.id not in node_ids)
    # Deletions come first: names and pod CIDRs are unique.
    for claim in stored_claims - claims:
        repositories.claims.remove(claim.node_id)
    for node in departed:
        repositories.assignments.remove(node.id)
        repositories.observations.clear(node.id)
        repositories.nodes.remove(node.id)
    for node in fleet.nodes:
        if repositories.nodes.get(node.id) != node:
            repositories.nodes.put(node)
    for claim in claims - stored_claims:
        repositories.claims.add(claim)
    return departed


def store_rotation_progress(repositories: Repositories, ahead: Mapping[str, AheadAgent]) -> None:
    """Advance each rotation in a restored database to the phase that these agents of its control plane have reached."""
    witnesses = read_recovered_fleet(repositories, ahead).witnesses
    reports = [running for node_id in witnesses if (running := ahead[node_id].assignment) is not None]
    for cluster in repositories.clusters.all():
        if cluster.rolling is None:
            continue
        pki = read_cluster_pki(repositories, cluster.name)
        if phase := find_reached_phase(cluster, pki, (item for item in reports if item.cluster == cluster.name)):
            advanced, _ = skip_to_phase(cluster, pki, phase)
            for step in list_key_steps(phase):
                apply_key_step(repositories, cluster.name, cluster.rolling.rotation.keys, step)
            repositories.clusters.set_rolling_operation(cluster.name, advanced.rolling)
            repositories.clusters.set_paused(cluster.name, advanced.paused)


def mark_nodes_unseen(repositories: Repositories) -> None:
    """Mark all nodes as not seen since the restore.

    After a restore, any name may belong to a newer server until the node's own agent connects.
    """
    for node in repositories.nodes.all():
        if not node.recovery:
            repositories.nodes.put(replace(node, recovery=NodeRecovery.UNSEEN))
