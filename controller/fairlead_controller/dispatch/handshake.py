"""Processes an agent's hello within one transaction, and decides what the new session may send."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial

from fairlead_controller.dispatch.host_updates import DnsForwarders, make_address_event, merge_facts
from fairlead_controller.model.cluster_state import ClusterPhase
from fairlead_controller.model.event import Event
from fairlead_controller.model.fleet import FleetRecord
from fairlead_controller.model.node import Claim, Node, NodeRecovery
from fairlead_controller.plan.addresses import get_dns_service_ip
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Denied
from fairlead_wire.protocol.assignment import Assignment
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
class SyncBaseline:
    """The assignment (desired state) that an agent already has, so that its session can send only the differences.

    If `assignment` is None, the complete assignment must be sent. If `objection` is set, no assignment may be sent.
    `ahead` means that the objection is that the agent has newer state than the database.
    """

    assignment: Assignment | None = None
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


def choose_baseline(newest: Assignment, hello: AgentHello, generation: int, unconfirmed: bool = False) -> SyncBaseline:
    """Decide whether a connecting agent is sent its node's desired state as a difference, in full, or not at all.

    An agent with newer state than the database is only observed. In that case the database is a restored or wrong one,
    and sending an older assignment would revert what is running. All agents are only observed until a restore is
    confirmed.
    """
    if reason := _explain_why_ahead(newest, hello, generation):
        return SyncBaseline(objection=reason, ahead=True)
    if unconfirmed:
        return SyncBaseline(objection=UNCONFIRMED_OBJECTION)
    return SyncBaseline(newest if 0 < hello.revision == newest.revision else None)


def _explain_why_ahead(newest: Assignment, hello: AgentHello, generation: int) -> str:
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
    fleet, fleet_size = repositories.fleets.get(), len(repositories.nodes.all())
    get_active_clusters = cache(partial(_list_active_clusters, repositories))
    repositories.nodes.set_last_seen({handshake.node_id: now for handshake in handshakes})
    return [
        replace(_perform_handshake(repositories, handshake, fleet, get_active_clusters, now), fleet_size=fleet_size)
        for handshake in handshakes
    ]


def _perform_handshake(
    repositories: Repositories,
    handshake: HandshakeRequest,
    fleet: FleetRecord | None,
    get_active_clusters: Callable[[], frozenset[str]],
    now: float,
) -> HandshakeResult:
    """Update a connecting agent's node from its hello message, decide what to send it, and number its new session."""
    node_id, hello = handshake.node_id, handshake.hello
    node = repositories.nodes.get(node_id)
    if node is None or node.revoked:
        raise Denied(f"Node {node_id} is revoked or unknown.", "Enroll the server again with a new join token.")
    claim = repositories.claims.get(node_id)
    updated = replace(
        _apply_reported_facts(repositories, node, claim, hello.facts, now), key_digest=handshake.key_digest
    )
    generation = fleet.generation if fleet else 0
    unconfirmed = fleet is not None and fleet.restored_at > 0
    newest = repositories.assignments.get(node_id)
    running = repositories.operations.get_running(newest.cluster) if hello.revision < newest.revision else None
    baseline = choose_baseline(newest, hello, generation, unconfirmed)
    if node.recovery is NodeRecovery.REENROLLED:
        baseline = SyncBaseline(objection=REENROLLED_OBJECTION, ahead=True)
    elif not baseline.ahead:
        updated = replace(updated, recovery=NodeRecovery.NONE)
    elif node.recovery is NodeRecovery.UNSEEN:
        updated = replace(updated, recovery=NodeRecovery.AHEAD)
    if updated != node:
        repositories.nodes.put(updated)
    clusters = frozenset({claim.cluster}) if claim else get_active_clusters()
    if updated.lost:  # the cluster that cleans the node up may have been deleted
        clusters |= {repositories.assignments.get(updated.id).cluster}
    _record_connection_events(repositories, updated, baseline, claim.cluster if claim else "", now)
    epoch, request = repositories.nodes.increment_epoch(node_id), running.request_id if running else ""
    revision = 0 if baseline.objection else newest.revision
    return HandshakeResult(
        updated, epoch, generation, baseline, clusters, hello.generation, request=request, revision=revision
    )


def update_node_facts(repositories: Repositories, node_id: str, reported: Facts, now: float) -> frozenset[str]:
    """Store the host facts that an agent reports during a session, and return the clusters that may be affected."""
    node, claim = repositories.nodes.get(node_id), repositories.claims.get(node_id)
    if node is None:
        return frozenset()
    updated = _apply_reported_facts(repositories, node, claim, reported, now)
    if updated == node:
        return frozenset()
    repositories.nodes.put(updated)
    return frozenset({claim.cluster}) if claim else _list_active_clusters(repositories)


def _apply_reported_facts(
    repositories: Repositories, node: Node, claim: Claim | None, reported: Facts, now: float
) -> Node:
    """Return the node with the reported facts merged in, and record an event if its address changed."""
    get_forwarders = partial(_read_dns_forwarders, repositories, (node.address, reported.address), claim)
    updated = replace(node, facts=merge_facts(node, reported, claim.role if claim else None, get_forwarders))
    event = make_address_event(node, updated, claim.cluster if claim else "")
    if event is not None:
        repositories.events.append(event, now)
    return updated


def _read_dns_forwarders(
    repositories: Repositories, node_addresses: tuple[str, ...], claim: Claim | None
) -> DnsForwarders:
    """Return the upstream resolvers of each node's CoreDNS, by node address.

    The cluster's DNS Service routes to the CoreDNS of the querying node, so its IP maps to `node_addresses`.
    """
    forwarders = {node.address: node.facts.resolvers for node in repositories.nodes.all()}
    cluster = repositories.clusters.get(claim.cluster) if claim else None
    return (
        forwarders
        if cluster is None
        else forwarders | {str(get_dns_service_ip(cluster.spec.spec.network)): node_addresses}
    )


def _list_active_clusters(repositories: Repositories) -> frozenset[str]:
    """Return the names of the active clusters, any of which could claim a free node."""
    return frozenset(cluster.name for cluster in repositories.clusters.all() if cluster.phase is ClusterPhase.ACTIVE)


def _record_connection_events(
    repositories: Repositories, node: Node, baseline: SyncBaseline, cluster: str, now: float
) -> None:
    """Record an event that an agent connected, and another if its state is newer than the database."""
    cause_id = repositories.events.append(
        Event("node-connected", f"The agent on {node.name} connected.", cluster, node.name), now
    ).id
    if baseline.ahead:
        message = (
            f"The controller makes no changes on {node.name}: {baseline.objection}. Restore a newer database backup. "
            "Alternatively, review `fairlead fleet show`, then run `fairlead fleet confirm` to accept what the node "
            "is running."
        )
        repositories.events.append(Event("node-ahead", message, cluster, node.name, cause_id=cause_id), now)
