"""Reads and stores the nodes and claims that a restored database recovers from the agents."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import replace

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.node import Fleet, Node, NodeRecovery
from fairlead_controller.pki.cluster import read_cluster_pki
from fairlead_controller.plan.operations import lifecycle
from fairlead_controller.plan.recovery.nodes import JournalReport, RecoveredFleet, RecoveryEvidence, recover_fleet
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.ports import AheadAgent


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
    stored_claims = set(repositories.claims.all())
    claims = set(fleet.claims)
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


def read_reached_states(repositories: Repositories, ahead: Mapping[str, AheadAgent]) -> Iterator[ClusterState]:
    """Yield each cluster whose control plane is ahead of the database, with its operations where the nodes are."""
    recovered = read_recovered_fleet(repositories, ahead)
    if not recovered.witnesses:
        return
    for cluster in repositories.clusters.all():
        node_ids = [claim.node_id for claim in recovered.fleet.list_claims(cluster.name)]
        reports = {id: report for id in node_ids if id in ahead and (report := ahead[id].assignment)}
        if witnesses := [report for id, report in reports.items() if id in recovered.witnesses]:
            assignments = {**repositories.assignments.get_many(node_ids), **reports}
            pki = read_cluster_pki(repositories, cluster.name)
            yield lifecycle.catch_up(ClusterState(cluster, recovered.fleet, pki, assignments), witnesses)


def mark_nodes_unseen(repositories: Repositories) -> None:
    """Mark all nodes as not seen since the restore.

    After a restore, any name may belong to a newer server until the node's own agent connects.
    """
    for node in repositories.nodes.all():
        if not node.recovery:
            repositories.nodes.put(replace(node, recovery=NodeRecovery.UNSEEN))
