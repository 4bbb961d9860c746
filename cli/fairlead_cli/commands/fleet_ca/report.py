"""Formats the plan, progress and dependents of a fleet CA rotation."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import groupby

from fairlead.api.v1 import fleet_ca_pb2 as pb
from fairlead_cli.render.fleet import list_ca_fields
from fairlead_cli.render.tables import format_fields
from fairlead_wire.display.fleet_ca import format_phase, get_dropped_noun
from fairlead_wire.display.formatting import get_short_name

MAX_NAMES = 20
_HEADINGS = {
    pb.FLEET_CA_DEPENDENCY_NODE_PENDING: "Nodes that are not updated yet",
    pb.FLEET_CA_DEPENDENCY_NODE_OFFLINE: "Offline nodes",
    pb.FLEET_CA_DEPENDENCY_AGENT_TOO_OLD: "Nodes whose agent is too old",
    pb.FLEET_CA_DEPENDENCY_CONTEXT_OUTDATED: "Users whose context is not refreshed",
    pb.FLEET_CA_DEPENDENCY_TOKEN_UNUSED: "Unused join tokens",
    pb.FLEET_CA_DEPENDENCY_INVITATION_UNUSED: "Unused invitations",
    pb.FLEET_CA_DEPENDENCY_NODE_LOCKED_OUT: "Nodes that are locked out",
    pb.FLEET_CA_DEPENDENCY_USER_LOCKED_OUT: "Users who are locked out",
    pb.FLEET_CA_DEPENDENCY_NODE_STILL_TRUSTS: "Nodes that still trust the dropped CA",
}
_PHASE_DESCRIPTIONS = {
    pb.FLEET_CA_PHASE_TRUST: "The controller accepts both CAs, and agents receive the new CA certificate.",
    pb.FLEET_CA_PHASE_REISSUE: "Agents and contexts get certificates from the {kept}.",
    pb.FLEET_CA_PHASE_AWAIT_DROP: "The rotation waits until nothing depends on the {dropped}.",
    pb.FLEET_CA_PHASE_DROP: "The controller refuses the {dropped}, and agents delete its certificate.",
}


def format_plan(ca: pb.FleetCa) -> str:
    """Return the phases of a rotation, and the dependents that it cannot update automatically."""
    phases = [
        (format_phase(pb.FleetCaRotation(phase=phase)), text.format(dropped="old CA", kept="new CA"))
        for phase, text in _PHASE_DESCRIPTIONS.items()
    ]
    blockers = [item for item in ca.dependents if item.dependency != pb.FLEET_CA_DEPENDENCY_NODE_PENDING]
    lines = [
        f"Rotate fleet CA {ca.id}. No Kubernetes component restarts. You can undo the rotation until the drop.",
        "",
        format_fields(phases),
        "",
        f"Connected nodes, which update automatically: {len(ca.dependents) - len(blockers)}",
        "Each context is refreshed the next time it is used. This command refreshes yours.",
        "A stolen copy of the controller's disk gives access to the backups in S3, which will contain the new CA. "
        "After such a theft, first set a new S3 access key with `fairlead backup set-s3`, and revoke the old key.",
    ]
    return "\n".join([*lines, *_list_dependent_lines(blockers)])


def format_progress_line(rotation: pb.FleetCaRotation) -> str:
    """Return the line that announces the current phase."""
    kept_noun = "old CA" if rotation.undo else "new CA"
    description = _PHASE_DESCRIPTIONS.get(rotation.phase, "").format(dropped=get_dropped_noun(rotation), kept=kept_noun)
    return f"==> {format_phase(rotation)}: {description}"


def format_status(ca: pb.FleetCa) -> str:
    """Return the fleet CA, the state of its latest rotation, and the dependents with their next steps."""
    return "\n".join([format_fields(list_ca_fields(ca)), *_list_dependent_lines(ca.dependents)])


def _list_dependent_lines(dependents: Sequence[pb.FleetCaDependent]) -> Iterator[str]:
    for dependency, group in groupby(dependents, key=lambda item: item.dependency):
        items = list(group)
        names = ", ".join(get_short_name(item.name) for item in items[:MAX_NAMES])
        others = f" and {len(items) - MAX_NAMES} more (use -o json to list all)" if len(items) > MAX_NAMES else ""
        yield from ("", f"{_HEADINGS.get(dependency, 'Others')}: {names}{others}", f"  → {items[0].next_step}")
