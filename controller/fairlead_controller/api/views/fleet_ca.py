"""Builds the API message for the fleet CA, its rotation, and the dependents of the CA that is dropped."""

from __future__ import annotations

from collections.abc import Iterable

from fairlead.api.v1 import fleet_ca_pb2 as pb
from fairlead_controller.api.resource_names import NODES, TOKENS, USERS, format_resource_name
from fairlead_controller.api.views.messages import to_timestamp
from fairlead_controller.model.fleet import CaRecord
from fairlead_controller.pki.fleet_trust import read_members, read_trust
from fairlead_controller.pki.signing import read_expiry, read_key_identifier
from fairlead_controller.plan.rollout.fleet_ca import Dependency, Dependent, list_dependents
from fairlead_controller.store.port import Repositories

_COLLECTIONS_AND_STEPS = {
    Dependency.NODE_PENDING: (NODES, "The agent updates automatically. If it does not, check its log."),
    Dependency.NODE_OFFLINE: (
        NODES,
        "Start the node, which then updates automatically, or delete it with `fairlead node forget`.",
    ),
    Dependency.AGENT_TOO_OLD: (NODES, "Upgrade the agent with `fairlead fleet agents upgrade`."),
    Dependency.CONTEXT_OUTDATED: (
        USERS,
        "Have the user run `fairlead status` with the current CLI and a writable context file.",
    ),
    Dependency.TOKEN_UNUSED: (TOKENS, "Use the join token, or revoke it with `fairlead node token revoke`."),
    Dependency.INVITATION_UNUSED: (USERS, "Have the user run `fairlead login`, or invite the user again afterward."),
    Dependency.NODE_LOCKED_OUT: (NODES, "Run `fairlead fleet rejoin NODE` for each node."),
    Dependency.USER_LOCKED_OUT: (USERS, "Invite the user again with `fairlead user invite`."),
    Dependency.NODE_STILL_TRUSTS: (NODES, "The agent deletes the CA certificate when it connects."),
}


def read_fleet_ca(repositories: Repositories, connected: frozenset[str], now: float) -> pb.FleetCa:
    """Return the fleet CA with its latest rotation and the dependents. `connected` has node IDs."""
    trust = read_trust(repositories)
    if (rotation := trust.rotation) is None:
        return build_ca_message(trust.serving, ())
    message = build_ca_message(trust.serving, list_dependents(rotation, read_members(repositories, connected), now))
    message.rotation.CopyFrom(
        pb.FleetCaRotation(
            phase=pb.FleetCaPhase.Value(f"FLEET_CA_PHASE_{rotation.phase.name}"),
            undo=rotation.is_undo,
            paused=rotation.is_paused,
            kept_ca_id=rotation.kept_id,
            dropped_ca_id=rotation.dropped_id,
            creator=rotation.creator,
            create_time=to_timestamp(rotation.started_at),
            phase_time=to_timestamp(rotation.phase_started_at),
            dependent_count=len(message.dependents),
        )
    )
    return message


def read_fleet_ca_summary(repositories: Repositories, now: float) -> pb.FleetCa:
    """Return the fleet CA and its latest rotation without the names of the dependents, which only admins may see."""
    message = read_fleet_ca(repositories, frozenset(), now)
    message.ClearField("dependents")
    return message


def build_ca_message(ca: CaRecord, dependents: Iterable[Dependent]) -> pb.FleetCa:
    """Return the API message for a fleet CA, without a rotation."""
    return pb.FleetCa(
        id=read_key_identifier(ca.certificate),
        expire_time=to_timestamp(read_expiry(ca.certificate)),
        dependents=map(_build_dependent_message, dependents),
    )


def _build_dependent_message(dependent: Dependent) -> pb.FleetCaDependent:
    collection, next_step = _COLLECTIONS_AND_STEPS[dependent.dependency]
    return pb.FleetCaDependent(
        name=format_resource_name(collection, dependent.name),
        dependency=pb.FleetCaDependency.Value(f"FLEET_CA_DEPENDENCY_{dependent.dependency.name}"),
        next_step=next_step,
    )
