"""Formats the preview of a rotation, and the dependents of the keys that it drops."""

from __future__ import annotations

from collections.abc import Iterator
from itertools import pairwise

from fairlead.api.v1 import certificates_pb2
from fairlead_cli.render.console import colorize
from fairlead_cli.render.tables import format_table
from fairlead_wire.display.fleet_summary import format_count
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.display.rolling import describe_keys

MAX_LISTED_DEPENDENTS = 10


def format_preview(preview: certificates_pb2.RotationPreview) -> str:
    """Format the phases, restarts and dependents of a rotation or its undo."""
    if preview.dependents.undoing:
        action = "return to the old"
    elif preview.keys:
        action = "replace the"
    else:
        action = "reissue the"
    restarts = [(item.component, str(item.nodes), str(item.times)) for item in preview.restarts]
    sections = (
        f"This will {action} {describe_keys(preview.keys)} of cluster {get_short_name(preview.cluster)}.",
        "\n".join(_list_phase_lines(preview)),
        format_table(("COMPONENT", "NODES", "RESTARTS PER NODE"), restarts) if restarts else "",
        "\n".join(_list_consequences(preview)),
        format_dependents(preview.dependents) if preview.keys else "",
    )
    return "\n\n".join(filter(None, sections))


def format_dependents(dependents: certificates_pb2.KeyDependents, limit: int | None = MAX_LISTED_DEPENDENTS) -> str:
    """Format up to `limit` dependents of each type."""
    lines = [line for group in dependents.groups for line in _list_group_lines(group, limit)]
    lines += (f"Warning: {warning}" for warning in dependents.warnings)
    age = "new" if dependents.undoing else "old"
    heading = colorize(f"Dependents of the {age} {describe_keys(dependents.keys)}:", "bold")
    return "\n  ".join((heading, *lines)) if lines else ""


def _list_phase_lines(preview: certificates_pb2.RotationPreview) -> Iterator[str]:
    final = {new.name for old, new in pairwise(preview.phases) if old.can_roll_back and not new.can_roll_back}
    width = max((len(phase.name) for phase in preview.phases), default=0)
    yield "Phases:"
    for number, phase in enumerate(preview.phases, start=1):
        note = " (point of no return)" if phase.name in final else ""
        yield f"  {number}. {phase.name:<{width}}  {phase.title}{note}"


def _list_consequences(preview: certificates_pb2.RotationPreview) -> Iterator[str]:
    if preview.certificates:
        yield f"The nodes get {format_count(preview.certificates, 'new certificate')}."
    if not preview.restarts:
        yield "No component restarts."
    if preview.restarted_addons:
        yield f"The pods of these add-ons are replaced: {', '.join(preview.restarted_addons)}."
    if preview.ingress_outage:
        yield "Warning: ports 80 and 443 of each node are closed for several seconds while its ingress pod is replaced."
    if preview.outage:
        yield (
            "Warning: the cluster has fewer than three control plane nodes, so restarts interrupt the Kubernetes API. "
            "Pods keep running."
        )


def _list_group_lines(group: certificates_pb2.KeyDependentGroup, limit: int | None) -> Iterator[str]:
    if group.error:
        yield f"{group.title}: {colorize('unknown', 'yellow')}. {group.error}"
    else:
        yield f"{group.title}: {group.count or 'none'}"
    listed = group.dependents[:limit]
    yield from (f"  {item.name} ({item.detail})" if item.detail else f"  {item.name}" for item in listed)
    if group.count > len(listed):
        yield f"  and {group.count - len(listed)} more"
    if group.count or group.error:
        yield f"  → {group.advice}"
