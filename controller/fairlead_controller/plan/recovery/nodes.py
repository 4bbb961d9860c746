"""Updates the nodes and claims of a restored database from the agents' reports.

A node that joined after the backup gets a record without an identity, and a claim. The planner then treats it like any
unreachable node: it keeps its Node object, role, pod CIDR, DNS endpoints and etcd member.
"""

from __future__ import annotations

from collections.abc import Mapping, Set
from dataclasses import dataclass, replace

from fairlead_controller.model.cluster_state import Cluster, ClusterPhase, ClusterPki
from fairlead_controller.model.node import NO_ETCD_MEMBER, Claim, EtcdBootstrap, Fleet, Node, NodeRecovery, NodeRole
from fairlead_controller.plan import addresses
from fairlead_controller.plan.catalog import ETCD
from fairlead_controller.plan.operations.node_keys import has_signing_key, runs_unknown_cluster
from fairlead_controller.plan.placement.etcd_bootstrap import build_bootstrap, format_peer_url
from fairlead_controller.plan.recovery.inventory import ListedNode, read_inventory
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.facts import Capability, Facts
from fairlead_wire.protocol.task import compute_digest


@dataclass(frozen=True)
class JournalReport:
    """The assignment that an agent reports after a database restore, and the revision that the database has for it."""

    assignment: Assignment
    stored_revision: int


@dataclass(frozen=True)
class RecoveryEvidence:
    """The restored database state and the agent reports from which a fleet is recovered.

    `ahead` has the IDs of the nodes whose agents are ahead of the database, and `reports` covers those that have
    responded. `was_restored` is set if this database has ever been restored.
    """

    fleet: Fleet
    clusters: tuple[tuple[Cluster, ClusterPki], ...]
    ahead: Set[str]
    reports: Mapping[str, JournalReport]
    was_restored: bool


@dataclass(frozen=True)
class RecoveredFleet:
    """The nodes and cluster memberships of a restored database, after they were updated from the agents' reports.

    `witnesses` has the IDs of the control plane nodes whose objects were accepted as the state of their cluster.
    """

    fleet: Fleet
    witnesses: frozenset[str] = frozenset()


def recover_fleet(evidence: RecoveryEvidence) -> RecoveredFleet:
    """Return the nodes and cluster memberships of a restored database, updated from the agents' reports.

    Applying this to its own result changes nothing.
    """
    recovery = _FleetRecovery(evidence)
    recovery.mark_foreign_nodes()
    for cluster, pki in evidence.clusters:
        if cluster.phase is ClusterPhase.ACTIVE:
            recovery.recover_cluster(cluster, pki)
    return recovery.build_result()


class _FleetRecovery:
    """Updates a working copy of a restored database's nodes and cluster memberships from the agents' reports."""

    def __init__(self, evidence: RecoveryEvidence) -> None:
        self._evidence = evidence
        self._nodes = {node.name: node for node in evidence.fleet.nodes}
        self._claims = {claim.node_id: claim for claim in evidence.fleet.claims}
        self._reports = {
            node.id: evidence.reports[node.id] for node in evidence.fleet.nodes if node.id in evidence.reports
        }
        self._witnesses: set[str] = set()
        self._departed: set[str] = set()

    def build_result(self) -> RecoveredFleet:
        """Return the nodes and memberships recovered after a restore, without nodes that left since the backup."""
        nodes = (node for _, node in sorted(self._nodes.items()))
        remaining = tuple(node for node in nodes if node.id in self._claims or node.id not in self._departed)
        claims = tuple(sorted(self._claims.values(), key=lambda claim: (claim.cluster, claim.range_index)))
        return RecoveredFleet(replace(self._evidence.fleet, nodes=remaining, claims=claims), frozenset(self._witnesses))

    def mark_foreign_nodes(self) -> None:
        """Mark and release the nodes that run a cluster that the database does not know.

        A cluster that was created after the backup has another CA, even if it reuses a name.
        """
        clusters = {cluster.name: (cluster, pki) for cluster, pki in self._evidence.clusters}
        for node in tuple(self._nodes.values()):
            report = self._reports.get(node.id)
            # In a database that was never restored, a new node with components is a leftover of a deleted cluster.
            if report is None or not (self._evidence.was_restored or report.stored_revision):
                continue
            running = report.assignment
            if runs_unknown_cluster(running, *clusters.get(running.cluster, (None, ClusterPki()))):
                self._nodes[node.name] = replace(node, recovery=NodeRecovery.FOREIGN)
                self._claims.pop(node.id, None)

    def recover_cluster(self, cluster: Cluster, pki: ClusterPki) -> None:
        """Update one cluster's restored nodes and memberships from the reports of its control plane and each node."""
        verified = any(
            claim.role is NodeRole.CONTROL_PLANE and not self._is_unverified(node)
            for node, claim in self._list_claimed_nodes(cluster)
        )
        witnesses = self._choose_witnesses(cluster, pki, verified)
        self._witnesses.update(witnesses)
        inventory: dict[str, ListedNode] = {}
        for node_id in witnesses:
            listed = read_inventory(self._reports[node_id].assignment)
            taken = {entry.pod_cidr for entry in inventory.values()}
            inventory = {name: entry for name, entry in listed.items() if entry.pod_cidr not in taken} | inventory
        if inventory:
            self._apply_inventory(cluster, inventory, verified)
        for node, claim in self._list_claimed_nodes(cluster):
            self._apply_report(cluster, node, claim)

    def _list_claimed_nodes(self, cluster: Cluster) -> list[tuple[Node, Claim]]:
        pairs = ((node, self._claims.get(node.id)) for node in self._nodes.values())
        return [(node, claim) for node, claim in pairs if claim is not None and claim.cluster == cluster.name]

    def _is_unverified(self, node: Node) -> bool:
        """Return whether the restored controller database may be out of date for this node."""
        return self._evidence.fleet.unconfirmed or node.id in self._evidence.ahead or bool(node.recovery)

    def _choose_witnesses(self, cluster: Cluster, pki: ClusterPki, verified: bool) -> list[str]:
        """Return the IDs of the control plane nodes that are ahead of the restored database, furthest ahead first.

        Only a control plane node has the service account key, so a worker cannot promote itself. A server that has
        enrolled again may have been forgotten long ago, so it is the last resort.
        """
        progress = {
            node_id: report.assignment.revision - report.stored_revision
            for node_id, report in self._reports.items()
            if report.assignment.cluster == cluster.name and report.assignment.objects
            if has_signing_key(report.assignment, pki)
        }
        newer = sorted((id for id in progress if progress[id] > 0), key=lambda id: (-progress[id], id))
        previously_enrolled = [node_id for node_id in newer if self._reports[node_id].stored_revision]
        return previously_enrolled if previously_enrolled or verified else newer

    def _apply_inventory(self, cluster: Cluster, inventory: Mapping[str, ListedNode], verified: bool) -> None:
        """Create or update the cluster memberships of the nodes that the control plane's agents list after a restore.

        Once a control plane node is verified, a late witness may be outdated, so its inventory only adds claims.
        """
        network = cluster.spec.spec.network
        indexes = {name: addresses.find_range_index(network, entry.pod_cidr) for name, entry in inventory.items()}
        previous = dict(self._claims)
        if not verified:
            self._delete_outdated_claims(cluster, indexes)
        taken = {claim.range_index for _, claim in self._list_claimed_nodes(cluster)}
        peers = {
            name: format_peer_url(entry.address)
            for name, entry in inventory.items()
            if entry.role is NodeRole.CONTROL_PLANE
        }
        for name, entry in inventory.items():
            index = indexes[name]
            node = self._nodes.get(name)
            if index is None or index in taken:
                continue
            if node is not None and not self._can_claim(node, verified):
                continue
            node, old_claim = self._identify_node(cluster, entry, index, previous)
            bootstrap = _choose_bootstrap(cluster, entry, old_claim, peers)
            self._nodes[name] = node
            self._claims[node.id] = Claim(node.id, cluster.name, entry.role, index, bootstrap)

    def _identify_node(
        self, cluster: Cluster, entry: ListedNode, index: int, previous: Mapping[str, Claim]
    ) -> tuple[Node, Claim | None]:
        """Return the record of a listed node, and its claim among the `previous` ones.

        If the name belongs to another server now, the old server's claim is dropped and the record is a new one.
        """
        node = self._nodes.get(entry.name)
        if node is None:
            return _create_record(entry, cluster), None
        old_claim = previous.get(node.id)
        if _is_other_server(node, old_claim, entry, index):
            self._claims.pop(node.id, None)
            return _create_record(entry, cluster), None
        if node.recovery is NodeRecovery.UNSEEN:
            # A removal that was pending in the backup may have finished, and this may be a new server of the same name.
            node = replace(node, facts=replace(node.facts, address=entry.address), leaves=False)
        return node, old_claim

    def _can_claim(self, node: Node, verified: bool) -> bool:
        """Return whether a node list recovered from the agents may set this node's cluster membership."""
        if node.recovery is NodeRecovery.FOREIGN:
            return False
        if verified:
            return node.id not in self._claims and self._is_unverified(node)
        return node.id not in self._claims or self._is_unverified(node)

    def _delete_outdated_claims(self, cluster: Cluster, indexes: Mapping[str, int | None]) -> None:
        """Drop the restored cluster memberships that the node list from the agents replaces or contradicts."""
        taken = set(indexes.values())
        for node, claim in self._list_claimed_nodes(cluster):
            report = self._reports.get(node.id)
            runs_cluster = report is not None and report.assignment.cluster == cluster.name and report.assignment.tasks
            is_recent = runs_cluster or node.recovery is NodeRecovery.UNKNOWN or not self._is_unverified(node)
            if node.name not in indexes and is_recent and claim.range_index not in taken:
                continue
            del self._claims[node.id]
            # Without its record, a server that was removed or forgotten since the backup cannot rejoin unaided.
            is_free = report is not None and report.assignment.cluster != cluster.name
            is_new = node.recovery is NodeRecovery.REENROLLED or not self._is_unverified(node)
            if node.name not in indexes and not is_free and not is_new:
                self._departed.add(node.id)

    def _apply_report(self, cluster: Cluster, node: Node, claim: Claim) -> None:
        """Update a claimed node from its own agent's report: the etcd bootstrap settings, or the labels that select a
        worker.
        """
        report = self._reports.get(node.id)
        if report is None:
            return
        is_new_identity = not report.stored_revision and node.recovery is not NodeRecovery.AHEAD
        if claim.role is NodeRole.CONTROL_PLANE:
            if report.assignment.cluster == cluster.name:
                self._claims[node.id] = replace(claim, birth=_read_etcd_bootstrap(report.assignment))
        elif is_new_identity and (workers := cluster.spec.spec.workers) is not None:
            # The labels and the cluster of its first join token are lost. Without them the spec would not select it.
            labels = node.labels or tuple(sorted(workers.match.items()))
            wanted_cluster = node.wanted_cluster or ("" if workers.match else cluster.name)
            self._nodes[node.name] = replace(node, labels=labels, wanted_cluster=wanted_cluster)


def _is_other_server(node: Node, claim: Claim | None, entry: ListedNode, index: int) -> bool:
    """Return whether a node's name belongs to a different server now than in the restored database.

    Only a worker changes its address, and it keeps its pod CIDR when it does.
    """
    moved_worker = entry.role is NodeRole.WORKER and (claim is None or claim.range_index == index)
    return node.address != entry.address and not moved_worker


def _choose_bootstrap(
    cluster: Cluster, entry: ListedNode, old_claim: Claim | None, peers: Mapping[str, str]
) -> EtcdBootstrap:
    """Return the etcd bootstrap settings of a listed node. A member that the database knows keeps its settings."""
    if old_claim is not None and old_claim.has_etcd_member:
        is_same_membership = old_claim.cluster == cluster.name and old_claim.role is entry.role
        if is_same_membership:
            return old_claim.birth
    return build_bootstrap(peers, joined=True) if entry.role is NodeRole.CONTROL_PLANE else NO_ETCD_MEMBER


def _create_record(entry: ListedNode, cluster: Cluster) -> Node:
    """Return a placeholder record for a node that the agents report and the restored database does not know.

    Its capabilities are assumed, so that it does not turn any feature off for the rest of the cluster.
    """
    facts = Facts(
        entry.name,
        address=entry.address,
        runtimes=entry.runtimes,
        gives_capabilities=True,
        keeps_addons=True,
        capabilities=(Capability.SECURE_DEFAULTS.value,),
    )
    node_id = f"unknown-{compute_digest(f'{entry.name} {entry.address}'.encode())[:12]}"
    return Node(node_id, entry.name, facts, wanted_cluster=cluster.name, recovery=NodeRecovery.UNKNOWN)


def _read_etcd_bootstrap(assignment: Assignment) -> EtcdBootstrap:
    """Return the bootstrap settings in the flags of the running etcd container.

    Other settings would replace that container.
    """
    task = assignment.find_task(ETCD)
    flags = dict(arg.partition("=")[::2] for arg in task.args) if task is not None else {}
    return EtcdBootstrap(flags.get("--initial-cluster", ""), flags.get("--initial-cluster-state") == "existing")
