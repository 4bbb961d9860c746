"""Describes a fleet CA rotation in words, for the CLI, the dashboard and metrics."""

from __future__ import annotations

from fairlead.api.v1 import fleet_ca_pb2 as pb
from fairlead_wire.display.formatting import format_enum_value


def is_rotating(ca: pb.FleetCa) -> bool:
    """Return whether a rotation of the fleet CA has started and not completed."""
    return ca.HasField("rotation") and ca.rotation.phase != pb.FLEET_CA_PHASE_DONE


def is_dropped(rotation: pb.FleetCaRotation) -> bool:
    """Return whether the rotation has passed its point of no return."""
    return rotation.phase in (pb.FLEET_CA_PHASE_DROP, pb.FLEET_CA_PHASE_DONE)


def format_phase(rotation: pb.FleetCaRotation) -> str:
    """Return the name of the rotation's phase, such as "await-drop" or "undo-reissue"."""
    name = format_enum_value(pb.FleetCaPhase.Name(rotation.phase), "FleetCaPhase").replace("_", "-")
    return f"undo-{name}" if rotation.undo else name


def describe_rotation(rotation: pb.FleetCaRotation) -> str:
    """Return the state of a rotation as a phrase, such as "phase reissue, paused, 2 dependents on the old CA"."""
    if rotation.phase == pb.FLEET_CA_PHASE_DONE:
        parts = ["undone" if rotation.undo else "completed"]
    else:
        parts = [f"phase {format_phase(rotation)}", *["paused"] * rotation.paused]
    if count := rotation.dependent_count:
        parts.append(f"{count} dependent{'s' * (count != 1)} on the {get_dropped_noun(rotation)}")
    return ", ".join(parts)


def get_dropped_noun(rotation: pb.FleetCaRotation) -> str:
    """Return "old CA" or "new CA", whichever the rotation drops."""
    return "new CA" if rotation.undo else "old CA"
