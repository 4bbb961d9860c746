"""Decides, within one transaction, whether a server may enroll as a node. Signing and gRPC are in `enrollment`."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace

from fairlead_controller.model.event import Event
from fairlead_controller.model.fleet import TokenRecord
from fairlead_controller.model.label_rule import compute_labels
from fairlead_controller.model.node import RECREATE_AGENT_HINT, Node, NodeRecovery
from fairlead_controller.model.pending_node import WaitingServer
from fairlead_controller.plan.placement.vanished_nodes import GRACE_SECONDS
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Exists, Invalid, Refused, Unidentified, Unreachable
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.security.join_token import hash_secret

# RFC 1123 names, as Kubernetes requires for a Node: lowercase, at most 63 characters per label and 253 in total.
_LABEL = r"[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?"
_HOSTNAME = re.compile(rf"{_LABEL}(\.{_LABEL})*")
# A common name has at most 64 characters (RFC 5280, ub-common-name). Fairlead's longest is "fairlead:agent:NAME".
MAX_HOSTNAME_LENGTH = 64 - len("fairlead:agent:")
RENAME_HINT = (
    "rename the server with `hostnamectl set-hostname NAME`. If the renamed server does not join automatically, "
    f"{RECREATE_AGENT_HINT}"
)
REJOIN_HINT = "Run `fairlead node token create`, then run the printed join command on the server."


@dataclass(frozen=True)
class Applicant:
    """A server that requests to enroll as a node.

    `key_digest` is the hex SHA-256 of its public key. `node_id` is the ID to use if a new node is created.
    """

    secret: str
    facts: Facts
    key_digest: str
    node_id: str


def admit_applicant(
    repositories: Repositories, applicant: Applicant, now: float, last_seen: Mapping[str, float]
) -> Node | WaitingServer:
    """Consume the applicant's join token and return its node, which the caller must store.

    A retry with the same key and token returns the same node. If the token requires approval, the result is a
    `WaitingServer` until an admin approves it. `last_seen` has the time of each node's last message, by node ID.

    Raises `Unidentified` for an unknown token, and `Refused` for an expired, used or revoked token. Raises `Invalid`
    for an invalid hostname, and `Exists` if a node with another key has the name.
    """
    token = repositories.tokens.get_by_secret_hash(hash_secret(applicant.secret))
    if token is None:
        raise Unidentified("The join token is unknown to this controller.", REJOIN_HINT)
    if (enrolled := _find_enrolled_node(repositories, token, applicant)) is not None:
        return enrolled if repositories.claims.get(enrolled.id) else replace(enrolled, facts=applicant.facts)
    if token.node_id and not token.joined:
        return _rejoin_node(repositories, token, applicant, now)
    pending = repositories.waiting.get(applicant.key_digest) if token.approve else None
    if pending is not None and pending.token_id == token.id:
        return _poll_approval(repositories, token, applicant, pending, now)
    _check_token(token, now)
    if token.pool:
        _check_pool_has_room(repositories, token, applicant.facts.hostname, now, last_seen)
    check_hostname(applicant.facts.hostname)
    _check_name_is_free(repositories, token, applicant.facts)
    return (
        _request_approval(repositories, token, applicant, now)
        if token.approve
        else _enroll_node(repositories, token, applicant, now)
    )


def check_hostname(hostname: str) -> None:
    """Raise `Invalid` unless `hostname` is a valid Kubernetes node name."""
    if len(hostname) > MAX_HOSTNAME_LENGTH or not _HOSTNAME.fullmatch(hostname):
        raise Invalid(
            f"The hostname {hostname[:80]!r} is not a valid Kubernetes node name. It must have at most "
            f"{MAX_HOSTNAME_LENGTH} characters: lowercase letters, digits, '-' and '.' (RFC 1123).",
            f"To join, {RENAME_HINT}.",
        )


def _find_enrolled_node(repositories: Repositories, token: TokenRecord, applicant: Applicant) -> Node | None:
    """Return the node that already enrolled with this key and token, for a retry after a lost response."""
    node = repositories.nodes.get_by_token_and_key(token.id, applicant.key_digest)
    return None if node is None or node.revoked or token.revoked_at else node


def _rejoin_node(repositories: Repositories, token: TokenRecord, applicant: Applicant, now: float) -> Node:
    """Give the applicant the identity of the node that its token is bound to. The node keeps its role and components.

    Raises `Refused` if the token is unusable, the node was deleted, or the applicant is another server.
    """
    _check_token(token, now)
    node = repositories.nodes.get(token.node_id)
    facts = applicant.facts
    if node is None or node.revoked:
        raise Refused(f"Join token {token.id} is for a node that was deleted.", REJOIN_HINT)
    if facts.hostname not in (node.name, node.facts.hostname) or facts.machine_id != node.facts.machine_id:
        raise Refused(
            f"Join token {token.id} is for node {node.name}, which has another hostname or machine ID.",
            "Run `fairlead fleet rejoin NODE` for this server's node.",
        )
    repositories.tokens.use(token.id, node.id, now)
    message = f"Node {node.name} rejoined with join token {token.id}, created by {token.creator}."
    repositories.events.append(Event("node-rejoined", message, node=node.name), now)
    return replace(node, key_digest=applicant.key_digest, token_id=token.id)


def _request_approval(
    repositories: Repositories, token: TokenRecord, applicant: Applicant, now: float
) -> WaitingServer:
    """Store the applicant as a server that waits for approval. Raises `Refused` if the token has no uses left."""
    others = [other for other in repositories.waiting.all() if other.token_id == token.id and not other.refused_at]
    if token.joined + len(others) >= token.count:
        raise Refused(
            f"Join token {token.id} has reached its server limit ({token.count}), including servers waiting for "
            "approval.",
            REJOIN_HINT,
        )
    server = WaitingServer(applicant.key_digest, token.id, applicant.facts, since=now, asked_at=now)
    repositories.waiting.put(server)
    message = (
        f"Server {server.name} at {server.facts.address or 'an unknown IP address'} is waiting for approval to join."
    )
    repositories.events.append(Event("server-waits", message, token.cluster, server.name), now)
    return server


def _poll_approval(
    repositories: Repositories, token: TokenRecord, applicant: Applicant, pending: WaitingServer, now: float
) -> Node | WaitingServer:
    """Enroll a waiting server if it has been approved, or else record that it is still waiting."""
    if token.revoked_at:
        raise Refused(f"Join token {token.id} was revoked.", REJOIN_HINT)
    if pending.refused_at:
        raise Refused("An admin rejected this server's request to join.", REJOIN_HINT)
    check_hostname(applicant.facts.hostname)
    if pending.accepted_at:
        _check_name_is_free(repositories, token, applicant.facts)
        repositories.waiting.remove(pending.key_digest)
        return _enroll_node(repositories, token, applicant, now, asked_at=pending.since)
    server = replace(pending, facts=applicant.facts, asked_at=now)
    repositories.waiting.put(server)
    return server


def _check_token(token: TokenRecord, now: float) -> None:
    """Raise `Refused` if the join token is revoked, used up or expired."""
    if token.revoked_at:
        raise Refused(f"Join token {token.id} was revoked.", REJOIN_HINT)
    if token.is_used_up:
        detail = "it is valid for 1 server" if token.count == 1 else f"it is valid for {token.count} servers"
        raise Refused(f"Join token {token.id} has been used up ({detail}).", REJOIN_HINT)
    if now >= token.expires_at:
        raise Refused(f"Join token {token.id} has expired.", REJOIN_HINT)


def _check_pool_has_room(
    repositories: Repositories, token: TokenRecord, hostname: str, now: float, last_seen: Mapping[str, float]
) -> None:
    """Raise `Unreachable`, which makes the agent retry, until the pool has room for another node.

    A node that has vanished but is not forgotten does not count, up to a total of twice the token's limit.
    """
    nodes = [node for node in repositories.nodes.all() if node.token_id == token.id]
    seen_at = {**repositories.nodes.get_last_seen(), **last_seen}
    recent = [node for node in nodes if now - (seen_at.get(node.id) or node.enrolled_at) < GRACE_SECONDS]
    next_step = "Wait until Fairlead forgets the deleted server, or run `fairlead node forget NAME`."
    if any(node.name == hostname for node in nodes):
        raise Unreachable(f"Pool {token.pool} still has an earlier node named {hostname}.", next_step)
    if len(recent) >= token.count or len(nodes) >= 2 * token.count:
        raise Unreachable(f"Join token {token.id} has reached its limit of {token.count} nodes.", next_step)


def _check_name_is_free(repositories: Repositories, token: TokenRecord, facts: Facts) -> None:
    """Raise `Exists` if another node has the hostname and the applicant cannot take over that node."""
    name = facts.hostname
    existing = repositories.nodes.get_by_name(name)
    if existing is not None and not _can_replace_node(repositories, token, facts, existing):
        raise Exists(
            f"A node named {name!r} (ID {existing.id}) is already enrolled with a different key.",
            f"If this server was reinstalled or replaces that node, run `fairlead node forget {name}`, then run "
            f"`docker restart fairlead-agent` on the server. Otherwise, {RENAME_HINT}.",
        )


def _can_replace_node(repositories: Repositories, token: TokenRecord, facts: Facts, existing: Node) -> bool:
    """Return whether the applicant may replace a node of the same name in a restored database.

    The applicant may be the server that has used this name since the backup. Until the restore is confirmed, the stored
    address may belong to an earlier server with this name.
    """
    if existing.recovery not in (NodeRecovery.UNSEEN, NodeRecovery.UNKNOWN):
        return False
    fleet = repositories.fleets.get()
    claim = repositories.claims.get(existing.id)
    if claim is not None and token.cluster not in ("", claim.cluster):
        return False
    return facts.address == existing.address or (fleet is not None and fleet.restored_at > 0)


def _replace_node(repositories: Repositories, existing: Node, node: Node) -> Node:
    """Delete the existing node and move its claim to the new node.

    The node ID changes, so the old node's certificate stops working.
    """
    claim = repositories.claims.get(existing.id)
    repositories.claims.remove(existing.id)
    repositories.assignments.remove(existing.id)
    repositories.observations.clear(existing.id)
    repositories.nodes.remove(existing.id)
    if claim is None:
        return node
    node = replace(node, labels=node.labels or existing.labels, recovery=NodeRecovery.REENROLLED)
    repositories.nodes.put(node)
    repositories.claims.add(replace(claim, node_id=node.id))
    return node


def _enroll_node(
    repositories: Repositories, token: TokenRecord, applicant: Applicant, now: float, asked_at: float = 0.0
) -> Node:
    """Build the applicant's node, consume the token and record the enrollment events.

    `asked_at` is the time at which the token had to be valid, if not now. The token may have expired while the server
    waited for approval.
    """
    node = Node(
        applicant.node_id,
        applicant.facts.hostname,
        applicant.facts,
        labels=compute_labels(token.labels, token.label_rules, applicant.facts),
        wanted_cluster=token.cluster,
        enrolled_at=now,
        key_digest=applicant.key_digest,
        token_id=token.id,
    )
    if (existing := repositories.nodes.get_by_name(node.name)) is not None:
        node = _replace_node(repositories, existing, node)
    repositories.tokens.use(token.id, node.id, asked_at or now)
    _record_enrollment_events(repositories, token, node, now)
    return node


def _record_enrollment_events(repositories: Repositories, token: TokenRecord, node: Node, now: float) -> None:
    token_message = f"{node.name} used join token {token.id}, created by {token.creator}."
    cause_id = repositories.events.append(Event("token-used", token_message, token.cluster, node.name), now).id
    node_message = f"Enrolled node {node.name} (ID {node.id}) at {node.address or 'an unknown IP address'}."
    repositories.events.append(Event("node-enrolled", node_message, token.cluster, node.name, cause_id=cause_id), now)
