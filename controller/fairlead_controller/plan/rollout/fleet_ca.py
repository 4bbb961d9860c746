"""Decides how a fleet CA rotation advances, and lists the dependents of the CA that it drops."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from enum import StrEnum

from fairlead_controller.model.fleet import TokenRecord
from fairlead_controller.model.node import Node, NodeRecovery
from fairlead_controller.model.pending_node import WaitingServer
from fairlead_controller.model.security.fleet_ca import (
    CaHolder,
    FleetCaPhase,
    FleetCaRotation,
    format_node_holder,
    format_user_holder,
)
from fairlead_controller.model.user import User
from fairlead_wire.protocol.facts import Capability

PHASE_TIMEOUT_SECONDS = 300.0
"""How long a phase waits for connected agents. A slower agent still catches up, and blocks the drop until then."""
_NEXT_PHASES = {
    FleetCaPhase.TRUST: FleetCaPhase.REISSUE,
    FleetCaPhase.REISSUE: FleetCaPhase.AWAIT_DROP,
    FleetCaPhase.DROP: FleetCaPhase.DONE,
}
"""The phases that end automatically."""


class Dependency(StrEnum):
    """The reason that something depends on the dropped CA. `FleetCaDependency` in the API describes the values."""

    NODE_PENDING = "node-pending"
    NODE_OFFLINE = "node-offline"
    AGENT_TOO_OLD = "agent-too-old"
    CONTEXT_OUTDATED = "context-outdated"
    TOKEN_UNUSED = "token-unused"  # noqa: S105
    INVITATION_UNUSED = "invitation-unused"
    NODE_LOCKED_OUT = "node-locked-out"
    USER_LOCKED_OUT = "user-locked-out"
    NODE_STILL_TRUSTS = "node-still-trusts"


@dataclass(frozen=True)
class Dependent:
    """A node, user or join token that depends on the dropped CA. `name` is its name, or the ID of a token."""

    dependency: Dependency
    name: str


@dataclass(frozen=True)
class FleetMembers:
    """Everything that can depend on a fleet CA. `holders` is keyed by name, and `connected` has node IDs."""

    nodes: Sequence[Node] = ()
    users: Sequence[User] = ()
    tokens: Sequence[TokenRecord] = ()
    waiting: Sequence[WaitingServer] = ()
    holders: Mapping[str, CaHolder] | None = None
    connected: frozenset[str] = frozenset()

    def get_holder(self, name: str) -> CaHolder | None:
        """Return the tracked certificate of a node or user, or None."""
        return (self.holders or {}).get(name)


def track_all_holders(members: FleetMembers, ca_id: str, now: float) -> dict[str, CaHolder]:
    """Return the holders at the start of a rotation away from `ca_id`: every node and user with a certificate."""
    names = [format_node_holder(node.id) for node in _list_enrolled_nodes(members)]
    names += [format_user_holder(user.name) for user in members.users if user.ends_at > now]
    return {name: members.get_holder(name) or CaHolder(name, ca_id) for name in names}


def choose_node_issuer(rotation: FleetCaRotation, holder: CaHolder | None) -> str:
    """Return the CA that signs a node's next certificate while both CAs exist.

    A node gets a certificate from the new CA only if it trusts that CA. The use of such a certificate therefore proves
    that the node does not need the old CA.
    """
    return rotation.issuer_id if holder is not None and rotation.issuer_id in holder.trusted_ids else rotation.old_id


def is_reissue_due(rotation: FleetCaRotation | None, issuer_id: str) -> bool:
    """Return whether a client certificate from the CA `issuer_id` should be replaced now."""
    if rotation is None or rotation.is_paused or rotation.is_dropped:
        return False
    return issuer_id != rotation.issuer_id


def is_settled(rotation: FleetCaRotation, holder: CaHolder) -> bool:
    """Return whether a node or user neither uses nor trusts the dropped CA."""
    return holder.issuer_id == rotation.kept_id and rotation.dropped_id not in holder.trusted_ids


def enter_phase(rotation: FleetCaRotation, phase: FleetCaPhase, now: float) -> FleetCaRotation:
    """Return the rotation at the start of a phase."""
    return replace(rotation, phase=phase, phase_started_at=now, is_paused=False)


def advance_rotation(rotation: FleetCaRotation, members: FleetMembers, now: float) -> FleetCaRotation:
    """Return the rotation in its next phase if all connected agents have completed the current phase."""
    if rotation.is_paused or rotation.phase not in _NEXT_PHASES:
        return rotation
    is_overdue = abs(now - rotation.phase_started_at) > PHASE_TIMEOUT_SECONDS
    if not is_overdue and any(_blocks_phase(rotation, members, node) for node in _list_enrolled_nodes(members)):
        return rotation
    return enter_phase(rotation, _NEXT_PHASES[rotation.phase], now)


def _blocks_phase(rotation: FleetCaRotation, members: FleetMembers, node: Node) -> bool:
    holder = members.get_holder(format_node_holder(node.id))
    if holder is None or node.id not in members.connected or not _supports_rotation(node):
        return False
    if rotation.phase is FleetCaPhase.TRUST:
        return rotation.new_id not in holder.trusted_ids
    if rotation.phase is FleetCaPhase.REISSUE:
        return holder.issuer_id != rotation.kept_id
    return holder.issuer_id == rotation.kept_id and not is_settled(rotation, holder)


def list_dependents(rotation: FleetCaRotation, members: FleetMembers, now: float) -> list[Dependent]:
    """Return everything that the drop would lock out. After the drop, return everything that has not caught up."""
    dependents = [*_list_node_dependents(rotation, members), *_list_user_dependents(rotation, members, now)]
    if not rotation.is_dropped and not rotation.is_undo:  # Tokens and invitations always pin the old CA.
        dependents += (Dependent(Dependency.TOKEN_UNUSED, token.id) for token in _list_open_tokens(members, now))
        dependents += (
            Dependent(Dependency.INVITATION_UNUSED, user.name) for user in members.users if user.is_invited(now)
        )
    order = list(Dependency)
    return sorted(dependents, key=lambda dependent: (order.index(dependent.dependency), dependent.name))


def _list_node_dependents(rotation: FleetCaRotation, members: FleetMembers) -> Iterator[Dependent]:
    for node in _list_enrolled_nodes(members):
        holder = members.get_holder(format_node_holder(node.id))
        if holder is None:
            continue
        if holder.issuer_id == rotation.kept_id:
            if rotation.is_dropped and not is_settled(rotation, holder):
                yield Dependent(Dependency.NODE_STILL_TRUSTS, node.name)
        elif rotation.is_dropped:
            yield Dependent(Dependency.NODE_LOCKED_OUT, node.name)
        elif not _supports_rotation(node):
            yield Dependent(Dependency.AGENT_TOO_OLD, node.name)
        else:
            is_connected = node.id in members.connected
            yield Dependent(Dependency.NODE_PENDING if is_connected else Dependency.NODE_OFFLINE, node.name)


def _list_user_dependents(rotation: FleetCaRotation, members: FleetMembers, now: float) -> Iterator[Dependent]:
    dependency = Dependency.USER_LOCKED_OUT if rotation.is_dropped else Dependency.CONTEXT_OUTDATED
    for user in members.users:
        holder = members.get_holder(format_user_holder(user.name))
        if user.ends_at > now and holder is not None and holder.issuer_id != rotation.kept_id:
            yield Dependent(dependency, user.name)


def _list_open_tokens(members: FleetMembers, now: float) -> Iterator[TokenRecord]:
    """Yield the tokens that can still enroll a server. A server that awaits approval may use an expired token."""
    awaited = {server.token_id for server in members.waiting if not server.refused_at}
    for token in members.tokens:
        if not token.revoked_at and not token.is_used_up and (token.expires_at > now or token.id in awaited):
            yield token


def _list_enrolled_nodes(members: FleetMembers) -> Iterator[Node]:
    return (node for node in members.nodes if not node.revoked and node.recovery is not NodeRecovery.UNKNOWN)


def _supports_rotation(node: Node) -> bool:
    return Capability.FLEET_CA_ROTATION in node.facts.capabilities
