"""The transactions that start, pause, undo and finish a fleet CA rotation."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import replace

from fairlead_controller.api.access import get_caller
from fairlead_controller.api.mutations import record_event
from fairlead_controller.fleet_state.activities import check_effects, read_activities
from fairlead_controller.model.fleet import FLEET
from fairlead_controller.model.security.fleet_ca import FleetCaPhase, FleetCaRotation
from fairlead_controller.pki.fleet_ca import generate_fleet_ca
from fairlead_controller.pki.fleet_trust import NEXT_CA, read_members, read_trust
from fairlead_controller.pki.signing import IssueStamp, read_key_identifier
from fairlead_controller.pki.users import read_issuer
from fairlead_controller.plan.operations.conflicts import Request, check_conflicts
from fairlead_controller.plan.operations.effects import Effect
from fairlead_controller.plan.rollout.fleet_ca import (
    Dependency,
    Dependent,
    enter_phase,
    list_dependents,
    track_all_holders,
)
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

MAX_NAMED_DEPENDENTS = 10
_RESUME_HINT = "Run `fairlead fleet rotate-ca --resume` to continue it."
_STATUS_HINT = "Run `fairlead fleet rotate-ca --status` to see the latest rotation."


def preview_rotation(
    repositories: Repositories, connected: frozenset[str], now: float, force: bool = False
) -> list[Dependent]:
    """Return the dependents of the current CA. Raises `Refused` if a rotation cannot start."""
    _check_can_start(repositories, force)
    ca_id, members = (
        read_key_identifier(read_issuer(repositories)[1].certificate),
        read_members(repositories, connected),
    )
    rotation = FleetCaRotation("", ca_id, "new", "", now, now)
    return list_dependents(rotation, replace(members, holders=track_all_holders(members, ca_id, now)), now)


def start_rotation(repositories: Repositories, request_id: str, stamp: IssueStamp, force: bool = False) -> None:
    """Create the new CA and start to track all certificates. Raises `Refused` if a rotation cannot start."""
    latest = repositories.fleet_ca.get_rotation()
    if request_id and latest is not None and latest.request_id == request_id:
        return
    _check_can_start(repositories, force)
    fleet, old = read_issuer(repositories)
    new = replace(generate_fleet_ca(fleet.id, stamp), name=NEXT_CA)
    old_id, new_id, now = read_key_identifier(old.certificate), read_key_identifier(new.certificate), stamp.now
    members = read_members(repositories, frozenset())
    repositories.cas.put(new)
    repositories.fleet_ca.remove_holders(members.holders or ())
    repositories.fleet_ca.put_holders(track_all_holders(members, old_id, now).values())
    repositories.fleet_ca.put_rotation(FleetCaRotation(request_id, old_id, new_id, get_caller().name, now, now))
    record_event(repositories, now, "fleet-ca-rotation-started", f"Started to rotate fleet CA {old_id} to {new_id}.")


def _check_can_start(repositories: Repositories, force: bool) -> None:
    check_effects(repositories, None, Effect(Request.ROTATE_FLEET_CA))
    _check_agents_may_reconnect(repositories, force)


def _check_agents_may_reconnect(repositories: Repositories, force: bool) -> None:
    """Raise `Refused` if the next phase would interrupt an activity. After a key compromise, `force` accepts that."""
    if not force:
        activities = read_activities(repositories, repositories.clusters.all())
        note = " After a key compromise, add --force to `fairlead fleet rotate-ca` instead."
        check_conflicts(Request.RECONNECT_AGENTS, activities, note=note)


def pause_rotation(repositories: Repositories, now: float) -> None:
    """Pause the rotation. Raises `Refused` if none is running or if it has dropped a CA."""
    rotation = _require_reversible(repositories, "pause")
    if not rotation.is_paused:
        repositories.fleet_ca.put_rotation(replace(rotation, is_paused=True))
        record_event(repositories, now, "fleet-ca-rotation-paused", "Paused the fleet CA rotation.")


def resume_rotation(repositories: Repositories, now: float, force: bool = False) -> None:
    """Resume the rotation if it is paused. Raises `Refused` if none is running."""
    rotation = _require_running(repositories, "resume")
    if rotation.is_paused:
        _check_agents_may_reconnect(repositories, force)
        repositories.fleet_ca.put_rotation(enter_phase(rotation, rotation.phase, now))
        record_event(repositories, now, "fleet-ca-rotation-resumed", "Resumed the fleet CA rotation.")


def undo_rotation(repositories: Repositories, now: float, force: bool = False) -> None:
    """Reverse the rotation, so that it keeps the old CA. Raises `Refused` if none is running or after the drop."""
    rotation = _require_reversible(repositories, "undo")
    if not rotation.is_undo:
        _check_agents_may_reconnect(repositories, force)
        repositories.fleet_ca.put_rotation(enter_phase(replace(rotation, is_undo=True), FleetCaPhase.REISSUE, now))
        record_event(repositories, now, "fleet-ca-undo-started", "Started to undo the fleet CA rotation.")
    else:
        resume_rotation(repositories, now, force)


def drop_ca(repositories: Repositories, ca_id: str, caller_issuer_id: str, force: bool, now: float) -> None:
    """Delete the CA `ca_id` and its key, and cancel the join tokens and invitations that pin it.

    Raises `Refused` if the caller would lose access, and without `force` for dependents and conflicts.
    """
    trust = read_trust(repositories)
    if trust.rotation is not None and trust.rotation.is_dropped and trust.rotation.dropped_id == ca_id:
        return
    rotation = _require_reversible(repositories, "finish")
    _check_can_drop(rotation, ca_id, caller_issuer_id)
    _check_agents_may_reconnect(repositories, force)
    dependents = list_dependents(rotation, read_members(repositories, frozenset()), now)
    if dependents and not force:
        raise Refused(
            f"Cannot drop the fleet CA, because it still has dependents: {_format_names(dependents)}.",
            "Run `fairlead fleet rotate-ca --status` for the next steps, or add --force to lock them out.",
            reason=Reason.CA_IN_USE,
        )
    for dependent in dependents:
        if dependent.dependency is Dependency.TOKEN_UNUSED:
            repositories.tokens.revoke(dependent.name, now)
        elif dependent.dependency is Dependency.INVITATION_UNUSED and (user := repositories.users.get(dependent.name)):
            repositories.users.put(replace(user, invitation=""))
    repositories.cas.put(replace(trust.cas[rotation.kept_id], name=FLEET))
    repositories.cas.remove(FLEET, NEXT_CA)
    repositories.fleet_ca.put_rotation(enter_phase(rotation, FleetCaPhase.DROP, now))
    losses = f" These dependents lost access: {_format_names(dependents)}." if dependents else ""
    record_event(repositories, now, "fleet-ca-dropped", f"Dropped fleet CA {ca_id}.{losses}")


def _check_can_drop(rotation: FleetCaRotation, ca_id: str, caller_issuer_id: str) -> None:
    if ca_id != rotation.dropped_id:
        raise Refused(f"The fleet CA rotation drops CA {rotation.dropped_id}, not {ca_id[:64]!r}.", _STATUS_HINT)
    if rotation.is_paused:
        raise Refused("The fleet CA rotation is paused.", _RESUME_HINT, reason=Reason.ROLLOUT_PAUSED)
    if caller_issuer_id != rotation.kept_id:
        raise Refused(
            "Cannot drop the fleet CA: it has signed your own certificate, so you would lose access.",
            "Make your context file writable, then run `fairlead fleet rotate-ca --resume`.",
            reason=Reason.CONTEXT_OUTDATED,
        )


def _require_running(repositories: Repositories, verb: str) -> FleetCaRotation:
    rotation = repositories.fleet_ca.get_rotation()
    if rotation is None or rotation.phase is FleetCaPhase.DONE:
        raise Refused(f"There is no fleet CA rotation to {verb}.", _STATUS_HINT, reason=Reason.NO_ROTATION)
    return rotation


def _require_reversible(repositories: Repositories, verb: str) -> FleetCaRotation:
    rotation = _require_running(repositories, verb)
    if rotation.is_dropped:
        raise Refused(
            f"Cannot {verb} the fleet CA rotation: it has already dropped a CA.",
            "Run `fairlead fleet rotate-ca --resume` to wait until it completes.",
            reason=Reason.ROTATION_IRREVERSIBLE,
        )
    return rotation


def _format_names(dependents: Sequence[Dependent]) -> str:
    names = ", ".join(f"{item.name} ({item.dependency})" for item in dependents[:MAX_NAMED_DEPENDENTS])
    others = len(dependents) - MAX_NAMED_DEPENDENTS
    return f"{names} and {others} more" if others > 0 else names
