"""Formats concerns as text: the problem, its cause and the remedy."""

from __future__ import annotations

from collections.abc import Iterable

from fairlead.api.v1 import clusters_pb2, concerns_pb2
from fairlead_wire.display.backups import is_restoring
from fairlead_wire.display.component_counts import UNKNOWN
from fairlead_wire.display.formatting import format_local_time
from fairlead_wire.display.state_phrases import phrase_state

_HEALTHY_STATES = ("healthy", "completed")


def is_warning(concern: concerns_pb2.Concern) -> bool:
    """Return whether a concern is a warning instead of an error."""
    return concern.severity == concerns_pb2.CONCERN_SEVERITY_WARNING


def add_concerns_heading(lines: Iterable[str]) -> list[str]:
    """Indent lines about current problems (concerns) under a heading, or return an empty list if there are none."""
    indented = [f"  {line}" for line in lines]
    return ["Concerns:", *indented] if indented else []


def format_unsettled_components(cluster: clusters_pb2.Cluster) -> list[str]:
    """Format one line for each component that is not healthy yet and that no concern mentions."""
    if is_restoring(cluster):  # a restore stops components on purpose
        return []
    mentioned = {(node, concern.subject) for concern in cluster.concerns for node in concern.nodes}
    return [
        f"{item.node} {item.component} {phrase_state(item.state)}"
        + (f": {' '.join(item.message.split())}" if item.message else "")
        for item in cluster.components
        if item.state not in (*_HEALTHY_STATES, UNKNOWN) and (item.node, item.component) not in mentioned
    ]


def format_concerns(concerns: Iterable[concerns_pb2.Concern]) -> list[str]:
    """Format each concern as a line with its reason and cause and a line with its remedy."""
    return [line for concern in concerns for line in _format_concern(concern)]


def _format_concern(concern: concerns_pb2.Concern) -> Iterable[str]:
    """Yield a line with a current problem (concern) and its cause, then a line with its remedy if it has one."""
    since = f" (since {format_local_time(concern.since)})" if concern.HasField("since") else ""
    warning = "Warning: " if is_warning(concern) else ""
    yield f"{warning}{concern.reason.removesuffix('.')}{since}. {concern.cause}".rstrip()
    if concern.cure:
        yield f"  → {concern.cure}"
