"""Processes an agent's hello within one transaction, and decides what the new session may send."""

from __future__ import annotations

from collections import ChainMap
from collections.abc import Sequence
from dataclasses import dataclass, replace
from functools import cache, cached_property, partial

from fairlead_controller.dispatch.host_updates import DnsForwarders, make_address_event, merge_facts
from fairlead_controller.model.cluster_state import ClusterPhase
from fairlead_controller.model.event import Event
from fairlead_controller.model.node import Claim, Node, NodeRecovery
from fairlead_controller.plan.addresses import get_dns_service_ip
from fairlead_controller.plan.placement.disk_sizes import defer_disk_sizes
from fairlead_controller.store.assignment_version import AssignmentVersion
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Denied
from fairlead_wire.protocol.facts import Facts


@dataclass(frozen=True)
class AgentHello:
    """The state that an agent reports at the start of a session. A `revision` of 0 means that it has no assignment."""

    facts: Facts
    cluster: str = ""
    revision: int = 0
    generation: int = 0


@dataclass(frozen=True)
class HandshakeRequest:
    """An agent's hello, with the node ID and key digest from its certificate."""

    node_id: str
    key_digest: str
    hello: AgentHello


@dataclass(frozen=True)
class NewestAssignment:
    """The cluster and the stored version of a node's newest assignment."""

    cluster: str
    version: AssignmentVersion

    @property
    def revision(self) -> int:
        """The assignment's revision, or 0 if the node never had one."""
        return self.version.revision


@dataclass(frozen=True)
class SyncBaseline:
    """The assignment (desired state) that an agent already has, so that its session can send only the differences.

    If `version` is None, the complete assignment must be sent. If `objection` is set, no assignment may be sent.
    `ahead` means that the objection is that the agent has newer state than the database.
    """

    version: AssignmentVersion | None = None
    objection: str = ""
    ahead: bool = False


@dataclass(frozen=True)
class HandshakeResult:
    """The node, session number and sync starting point that the controller determines when an agent connects.

    `clusters` names the clusters that may depend on the node.
    """

    node: Node
    epoch: int
    generation: int
    baseline: SyncBaseline
    clusters: frozenset[str]
    agent_generation: int = 0
    fleet_size: int = 0
    request: str = ""
    """The request ID of the running operation, if the agent has missed an assignment."""
    revision: int = 0


UNCONFIRMED_OBJECTION = "the database was restored, and no admin has confirmed the restore"
REENROLLED_OBJECTION = (
    "after a database restore, the server enrolled again under the name of a node that is already in a cluster"
)


def choose_baseline(
    newest: NewestAssignment, hello: AgentHello, generation: int, unconfirmed: bool = False
) -> SyncBaseline:
    """Decide whether a connecting agent is sent its node's desired state as a difference, in full, or not at all.

    An agent with newer state than the database is only observed. In that case the database is a restored or wrong one,
    and sending an older assignment would revert what is running. All agents are only observed until a restore is
    confirmed.
    """
    if reason := _explain_why_ahead(newest, hello, generation):
        return SyncBaseline(objection=reason, ahead=True)
    if unconfirmed:
        return SyncBaseline(objection=UNCONFIRMED_OBJECTION)
    if 0 < hello.generation < generation:
        # The agent has missed a restore, after which its revision number may have been used for other content.
        return SyncBaseline()
    return SyncBaseline(newest.version if 0 < hello.revision == newest.revision else None)


def _explain_why_ahead(newest: NewestAssignment, hello: AgentHello, generation: int) -> str:
    """Return how an agent's state is newer than the controller's database, or an empty string if it is not."""
    if hello.generation > generation:
        return (
            "the database is older than the agent's state (the fleet generation, which counts restores, is "
            f"{hello.generation} on the agent but {generation} in the database)"
        )
    if hello.revision > newest.revision:
        return (
            f"the agent has revision {hello.revision} of the node's configuration, but the database has only "
            f"revision {newest.revision}"
        )
    if 0 < hello.revision == newest.revision and hello.cluster != newest.cluster:
        return (
            f"the agent and the database disagree about the node's cluster ({hello.cluster!r} on the agent, "
            f"{newest.cluster!r} in the database, both at configuration revision {hello.revision})"
        )
    return ""


def perform_handshakes(
    repositories: Repositories, handshakes: Sequence[HandshakeRequest], now: float
) -> list[HandshakeResult]:
    """Record a new session for each connecting agent and return the results in order.

    Raises `Denied` if a node has been revoked or removed in the meantime.
    """
    batch = _NodeBatch(repositories)
    node_ids = [handshake.node_id for handshake in handshakes]
    newest = _find_newest_assignments(repositories, handshakes)
    epochs = repositories.nodes.start_sessions(node_ids, now)
    results = [
        _perform_handshake(batch, handshake, newest[handshake.node_id], epoch)
        for handshake, epoch in zip(handshakes, epochs, strict=True)
    ]
    batch.write(now)
    _record_connection_events(repositories, results, now)
    return results


def _find_newest_assignments(
    repositories: Repositories, handshakes: Sequence[HandshakeRequest]
) -> dict[str, NewestAssignment]:
    """Look up the nodes' assignments. Those of up-to-date agents, which are most after a restart, stay encrypted."""
    newest = {}
    required_ids = []
    for handshake in handshakes:
        node_id = handshake.node_id
        hello = handshake.hello
        version = repositories.assignments.get_version(node_id)
        claim = repositories.claims.get(node_id)
        if version.decrypted is None and claim and (claim.cluster, version.revision) == (hello.cluster, hello.revision):
            newest[node_id] = NewestAssignment(claim.cluster, version)
        else:
            required_ids.append(node_id)
    for node_id, assignment in repositories.assignments.get_many(required_ids).items():
        newest[node_id] = NewestAssignment(assignment.cluster, AssignmentVersion(assignment.revision, assignment))
    return newest


def update_facts(repositories: Repositories, reports: Sequence[tuple[str, Facts]], now: float) -> list[frozenset[str]]:
    """Store the host facts that agents report during their sessions, as pairs of node ID and facts.

    Returns the clusters that each report may affect.
    """
    batch = _NodeBatch(repositories)
    affected = list[frozenset[str]]()
    for node_id, reported in reports:
        node = batch.get_node(node_id)
        is_changed = node is not None and batch.put_node(batch.merge_reported_facts(node, reported))
        affected.append(batch.list_dependent_clusters(node_id) if is_changed else frozenset())
    batch.write(now)
    return affected


class _NodeBatch:
    """Collects changes to nodes within one transaction, and writes them with one statement."""

    def __init__(self, repositories: Repositories) -> None:
        self._repositories = repositories
        self._changed: dict[str, Node] = {}
        self._events: list[Event] = []
        self._forwarders: dict[str, tuple[str, ...]] | None = None
        self._get_cluster = cache(repositories.clusters.get)
        self.get_running_operation = cache(repositories.operations.get_running)
        self.fleet = repositories.fleets.get()
        self.fleet_size = len(repositories.nodes.all())

    def get_node(self, node_id: str) -> Node | None:
        """Return a node with the changes of this batch."""
        return self._changed.get(node_id) or self._repositories.nodes.get(node_id)

    def put_node(self, node: Node) -> bool:
        """Queue an existing node for writing if it has changed, and return whether it has."""
        previous = self.get_node(node.id)
        if previous is None or previous == node:
            return False
        self._changed[node.id] = node
        if previous.address != node.address:
            self._forwarders = None
        elif self._forwarders is not None:
            self._forwarders[node.address] = node.facts.resolvers
        return True

    def merge_reported_facts(self, node: Node, reported: Facts) -> Node:
        """Return the node with the reported facts merged in, and queue an event if its address changed."""
        claim = self._repositories.claims.get(node.id)
        get_forwarders = partial(self._get_dns_forwarders, (node.address, reported.address), claim)
        updated = replace(node, facts=merge_facts(node, reported, claim.role if claim else None, get_forwarders))
        updated = defer_disk_sizes(node, updated, reported) if claim else replace(updated, pending_disks=())
        if (event := make_address_event(node, updated, claim.cluster if claim else "")) is not None:
            self._events.append(event)
        return updated

    def list_dependent_clusters(self, node_id: str) -> frozenset[str]:
        """Return the node's cluster, or for a free node all clusters that could claim it."""
        claim = self._repositories.claims.get(node_id)
        return frozenset({claim.cluster}) if claim else self._active_clusters

    def write(self, now: float) -> None:
        """Store the queued nodes and events."""
        self._repositories.nodes.put_many(self._changed.values())
        self._repositories.events.append_many(self._events, now)

    @cached_property
    def _active_clusters(self) -> frozenset[str]:
        clusters = self._repositories.clusters.all()
        return frozenset(cluster.name for cluster in clusters if cluster.phase is ClusterPhase.ACTIVE)

    def _get_dns_forwarders(self, node_addresses: tuple[str, ...], claim: Claim | None) -> DnsForwarders:
        """Return the upstream resolvers of each node's CoreDNS, by node address.

        The cluster's DNS Service routes to the CoreDNS of the querying node, so its IP maps to `node_addresses`.
        """
        if self._forwarders is None:
            nodes = (self._changed.get(node.id, node) for node in self._repositories.nodes.all())
            self._forwarders = {node.address: node.facts.resolvers for node in nodes}
        if claim is None or (cluster := self._get_cluster(claim.cluster)) is None:
            return self._forwarders
        return ChainMap({str(get_dns_service_ip(cluster.spec.spec.network)): node_addresses}, self._forwarders)


def _perform_handshake(
    batch: _NodeBatch, handshake: HandshakeRequest, newest: NewestAssignment, epoch: int
) -> HandshakeResult:
    """Update a connecting agent's node from its hello message, and decide what to send it."""
    node_id = handshake.node_id
    hello = handshake.hello
    fleet = batch.fleet
    node = batch.get_node(node_id)
    if node is None or node.revoked:
        raise Denied(f"Node {node_id} is revoked or unknown.", "Enroll the server again with a new join token.")
    updated = replace(batch.merge_reported_facts(node, hello.facts), key_digest=handshake.key_digest)
    generation = fleet.generation if fleet else 0
    unconfirmed = fleet is not None and fleet.restored_at > 0
    running = batch.get_running_operation(newest.cluster) if hello.revision < newest.revision else None
    baseline = choose_baseline(newest, hello, generation, unconfirmed)
    if node.recovery is NodeRecovery.REENROLLED:
        baseline = SyncBaseline(objection=REENROLLED_OBJECTION, ahead=True)
    elif not baseline.ahead:
        updated = replace(updated, recovery=NodeRecovery.NONE)
    elif node.recovery is NodeRecovery.UNSEEN:
        updated = replace(updated, recovery=NodeRecovery.AHEAD)
    clusters = batch.list_dependent_clusters(node_id)
    if updated.lost:  # the cluster that cleans the node up may have been deleted
        clusters |= {newest.cluster}
    return HandshakeResult(
        # Each session keeps its node, so an unchanged node is shared with the store's cache.
        updated if batch.put_node(updated) else node,
        epoch,
        generation,
        baseline,
        clusters,
        hello.generation,
        fleet_size=batch.fleet_size,
        request=running.request_id if running else "",
        revision=0 if baseline.objection else newest.revision,
    )


def _record_connection_events(repositories: Repositories, results: Sequence[HandshakeResult], now: float) -> None:
    """Record an event for each agent that connected, and another if its state is newer than the database."""
    connected = []
    for node in (result.node for result in results):
        cluster = claim.cluster if (claim := repositories.claims.get(node.id)) else ""
        connected.append(Event("node-connected", f"The agent on {node.name} connected.", cluster, node.name))
    cause_ids = repositories.events.append_many(connected, now)
    ahead = (
        Event("node-ahead", _describe_ahead_node(result), cause.cluster, cause.node, cause_id=cause_id)
        for result, cause, cause_id in zip(results, connected, cause_ids, strict=True)
        if result.baseline.ahead
    )
    repositories.events.append_many(ahead, now)


def _describe_ahead_node(result: HandshakeResult) -> str:
    return (
        f"The controller makes no changes on {result.node.name}: {result.baseline.objection}. Restore a newer database "
        "backup. Alternatively, review `fairlead fleet show`, then run `fairlead fleet confirm` to accept what the "
        "node is running."
    )
