"""Decides whether a cluster's certificates, CAs or keys may be rotated, and how a rotation proceeds."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.node import Node
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation, RotationSettings
from fairlead_controller.model.security.keys import IDENTITY, KeyName, KeyRing
from fairlead_controller.plan import rolling_tables as tables
from fairlead_controller.plan.formatting import choose_verb, join_names
from fairlead_controller.plan.observations import ObservedStatus, count_unwritten_files, get_action_status
from fairlead_controller.plan.operations.node_keys import find_reached_phase, has_signing_key
from fairlead_controller.plan.operations.node_waves import describe_disconnection, describe_unfinished_component
from fairlead_controller.plan.placement import quorum
from fairlead_controller.plan.rolling_tables import get_phase
from fairlead_controller.plan.rollout.node_diff import NodeDiff, compute_cluster_diff
from fairlead_controller.plan.validation.upgrade.readiness import check_current_revision
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.protocol.actions import ActionKind
from fairlead_wire.protocol.assignment import ObservationReason, Subject
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.reasons import Reason

_ACTIVITIES = {
    ActionKind.REWRITE_SECRETS: "rewrite the Secrets",
    ActionKind.RENEW_TOKEN_SECRETS: "renew the service account token Secrets",
}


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
    check_nodes_reachable(state)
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


def _check_encrypted(state: ClusterState) -> None:
    ring = state.pki.rings.get(KeyName.ENCRYPTION)
    if ring is None or ring.active.id == IDENTITY.id:
        raise Refused(
            f"Fairlead does not encrypt the Secrets of cluster {state.cluster.name}, so there is no key to rotate.",
            "Enable encryption under `spec.security` and run `fairlead apply`. If the spec sets its own "
            "`encryption-provider-config`, rotate the keys in that file instead.",
            reason=Reason.NOT_ENCRYPTED,
        )


def check_nodes_reachable(state: ClusterState) -> None:
    """Raise `Refused` if a node of the cluster is unreachable, because a rotation would wait for that node."""
    nodes = (state.fleet.get_node(claim.node_id) for claim in state.fleet.list_claims(state.cluster.name))
    if names := _sort_names(node for node in nodes if node.id not in state.fleet.reachable):
        raise _refuse(
            state.cluster.name,
            f"{join_names(names)} {choose_verb(names)} unreachable, and every node must take part.",
            f"Run `fairlead why {names[0]}` to find the cause. If a server is lost, remove its node first.",
            Reason.NODE_AWAY,
        )


def _check_agents(state: ClusterState, nodes: Sequence[Node]) -> None:
    if names := _sort_names(node for node in nodes if Capability.ROTATION not in node.facts.capabilities):
        raise _refuse(
            state.cluster.name,
            f"the agent on {join_names(names)} is too old.",
            "Upgrade the agents to the controller's version first. See `fairlead fleet agents upgrade --help`.",
            Reason.AGENT_TOO_OLD,
        )


def _refuse(cluster: str, cause: str, next_step: str, reason: Reason) -> Refused:
    return Refused(f"Cannot start a rotation in cluster {cluster}: {cause}", next_step, reason=reason)


def _sort_names(nodes: Iterable[Node]) -> list[str]:
    return sorted(node.name for node in nodes)


def start_rotation(operation_id: str, settings: RotationSettings, now: float) -> RollingOperation:
    """Return a rotation in its first phase."""
    phase = tables.TRUST if settings.keys else tables.RENEW
    return RollingOperation(operation_id, RollingKind.ROTATION, phase.name, now, now, rotation=settings)


def start_rotation_undo(rolling: RollingOperation, now: float) -> RollingOperation:
    """Return the undo of a rotation that can be rolled back. In the first phase, nothing has used the new keys."""
    phase = tables.UNDO_DROP if rolling.phase == tables.TRUST.name else tables.UNDO_REISSUE
    settings = replace(rolling.rotation, is_undo=True)
    return replace(rolling, phase=phase.name, phase_started_at=now, error="", rotation=settings)


def list_key_waits(state: ClusterState, rolling: RollingOperation) -> Iterator[str]:
    """Yield a message for each node that is not ready for the next phase, and an empty string for the others.

    An unreachable node blocks the rotation, because it could not talk to its cluster after the next phase.
    """
    diff = compute_cluster_diff(state)
    for node in diff.staying:
        yield (
            describe_disconnection(state, node)
            or describe_unfinished_component(state, node, get_phase(rolling).replaces)
            or _describe_unwritten_files(state, node)
        )
        for activity, status in _list_actions(state, node):
            yield "" if status.is_settled else f"waiting for {node.node.name} to {activity} ({status.summary})"
    for removal in diff.leaving:
        if removal.tasks:
            name = removal.node.name
            fix = f" (if the server is permanently lost, run `fairlead node forget {name}`)"
            yield f"waiting for {name} to leave the cluster{'' if removal.node.id in state.fleet.reachable else fix}"


def find_action_failure(state: ClusterState, rolling: RollingOperation) -> str:
    """Return the error of a rotation's action that has failed, or an empty string."""
    nodes = compute_cluster_diff(state).staying if rolling.kind is RollingKind.ROTATION else ()
    failures = (
        f"{node.node.name} failed to {activity}: {status.message}"
        for node in nodes
        for activity, status in _list_actions(state, node)
        if status.failed
    )
    return next(failures, "")


def _describe_unwritten_files(state: ClusterState, node: NodeDiff) -> str:
    observed = state.get_observations(node.node.id)
    reports = (observed.get((Subject.FILE, spec.path)) for spec in node.current.certificates)
    if skewed := next((item for item in reports if item and item.reason is ObservationReason.CLOCK_SKEW), None):
        return f"waiting for {node.node.name} to get valid certificates: {skewed.message}"
    is_pending = node.needs_configuring or node.added_tasks or count_unwritten_files(observed, node.current)
    return f"waiting for {node.node.name} to write its keys and certificates" if is_pending else ""


def _list_actions(state: ClusterState, node: NodeDiff) -> Iterator[tuple[str, ObservedStatus]]:
    for action in node.desired.actions:
        yield _ACTIVITIES[action.kind], get_action_status(state.get_observations(node.node.id), action)


def rewind_rotation(rolling: RollingOperation) -> RollingOperation:
    """Return the rotation that continues on restored data, which may depend on the old keys again."""
    has_rewritten = rolling.phase in (tables.AWAIT_DROP.name, tables.SWITCH.name)
    return replace(rolling, phase=tables.REFRESH.name) if has_rewritten else rolling


def catch_up_rotation(state: ClusterState, rolling: RollingOperation) -> RollingOperation:
    """Return a rotation in the phase that the control plane has reached. A stopped one needs a user to resume it."""
    witnesses = (item for item in state.assignments.values() if has_signing_key(item, state.pki))
    phase = find_reached_phase(state.cluster, state.pki, witnesses)
    return replace(rolling, phase=phase.name) if phase else rolling


def find_lost_rotation(rings: Mapping[KeyName, KeyRing], now: float) -> RollingOperation | None:
    """Return a stopped rotation for half-rotated keys. Version 0.2.0 left such keys after an aborted restore."""
    keys = tuple(name for name, ring in rings.items() if ring.next or ring.previous)
    phase = tables.REISSUE if any(ring.previous for ring in rings.values()) else tables.TRUST
    rolling = start_rotation(f"lost-{int(now)}", RotationSettings(keys, pauses=True), now)
    return replace(rolling, phase=phase.name, error="interrupted by a restore") if keys else None
