"""Decides whether a cluster's certificates, CAs or keys may be rotated."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.node import Node
from fairlead_controller.model.security.keys import IDENTITY, KeyName
from fairlead_controller.plan.formatting import choose_verb, join_names
from fairlead_controller.plan.placement import quorum
from fairlead_controller.plan.validation.upgrade.readiness import check_current_revision
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.reasons import Reason


def parse_key_names(names: Collection[str]) -> tuple[KeyName, ...]:
    """Return the named keys in a fixed order and without duplicates. Raises `Invalid`."""
    if unknown := sorted(set(names) - set(KeyName)):
        raise Invalid(f"{unknown[0][:80]!r} is not a CA or key of a cluster.", f"Use one of: {', '.join(KeyName)}.")
    return tuple(name for name in KeyName if name in names)


def check_can_rotate(state: ClusterState, keys: Collection[KeyName]) -> None:
    """Raise `Refused` unless the cluster is healthy and up to date, and every node can take part in a rotation."""
    name = state.cluster.name
    nodes = [state.fleet.get_node(claim.node_id) for claim in state.fleet.list_claims(name)]
    if KeyName.ENCRYPTION in keys:
        _check_encrypted(state)
    check_database_confirmed(state)
    _check_agents(state, nodes)
    if unhealthy := quorum.get_member_ids(state) - quorum.get_healthy_member_ids(state):
        raise _refuse(
            name,
            f"the etcd member on {join_names(_sort_names(map(state.fleet.get_node, unhealthy)))} is not healthy.",
            f"Run `fairlead why {name}` to find the cause, and try again when all members are healthy.",
            Reason.MEMBER_UNHEALTHY,
        )
    if pending := next((finding for finding in check_current_revision(state) if finding.is_error), None):
        raise _refuse(name, pending.reason[:1].lower() + pending.reason[1:], pending.cure, Reason.CHANGES_PENDING)


def check_database_confirmed(state: ClusterState) -> None:
    """Raise `Refused` if the controller's database was restored, and may have older keys than the nodes."""
    claims = state.fleet.list_claims(state.cluster.name)
    if state.fleet.unconfirmed or any(claim.node_id in state.fleet.observed_only for claim in claims):
        raise Refused(
            "The controller's database was restored from a backup, so the controller cannot change nodes yet.",
            "Review the fleet with `fairlead fleet show`, run `fairlead fleet confirm`, and try again.",
            reason=Reason.RESTORE_UNCONFIRMED,
        )


def _check_encrypted(state: ClusterState) -> None:
    ring = state.pki.rings.get(KeyName.ENCRYPTION)
    if ring is None or ring.active.id == IDENTITY.id:
        raise Refused(
            f"Fairlead does not encrypt the Secrets of cluster {state.cluster.name}, so there is no key to rotate.",
            "Enable encryption under `spec.security` and run `fairlead apply`. If the spec sets its own "
            "`encryption-provider-config`, rotate the keys in that file instead.",
            reason=Reason.NOT_ENCRYPTED,
        )


def _check_agents(state: ClusterState, nodes: Sequence[Node]) -> None:
    if names := _sort_names(node for node in nodes if node.id not in state.fleet.reachable):
        raise _refuse(
            state.cluster.name,
            f"{join_names(names)} {choose_verb(names)} unreachable, and every node must take part.",
            f"Run `fairlead why {names[0]}` to find the cause. If a server is lost, remove its node first.",
            Reason.NODE_AWAY,
        )
    if names := _sort_names(node for node in nodes if Capability.ROTATION not in node.facts.capabilities):
        raise _refuse(
            state.cluster.name,
            f"the agent on {join_names(names)} is too old.",
            "Upgrade the agents to the controller's version first. See `fairlead agents upgrade --help`.",
            Reason.AGENT_TOO_OLD,
        )


def _refuse(cluster: str, cause: str, next_step: str, reason: Reason) -> Refused:
    return Refused(f"Cannot start a rotation in cluster {cluster}: {cause}", next_step, reason=reason)


def _sort_names(nodes: Iterable[Node]) -> list[str]:
    return sorted(node.name for node in nodes)
