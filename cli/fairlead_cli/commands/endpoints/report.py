"""Formats the controller's addresses and the progress of the nodes toward them."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator

from fairlead.api.v1 import endpoints_pb2 as pb
from fairlead_cli.render.plain_values import format_enum_field
from fairlead_cli.render.tables import format_table
from fairlead_wire.display.formatting import get_short_name

MAX_NAMES = 20
_HEADINGS: dict[int, str] = {
    pb.NODE_ENDPOINT_STATE_CURRENT: "Stored the list and connected to a listed address",
    pb.NODE_ENDPOINT_STATE_STORED: "Stored the list, not connected to a listed address",
    pb.NODE_ENDPOINT_STATE_PENDING: "Not stored yet",
    pb.NODE_ENDPOINT_STATE_OFFLINE: "Offline without the list",
    pb.NODE_ENDPOINT_STATE_AGENT_TOO_OLD: "Agent too old to store a list",
    pb.NODE_ENDPOINT_STATE_OBSERVED_ONLY: "Waiting for the confirmation of a restore",
}


def has_stored(node: pb.NodeEndpointStatus) -> bool:
    """Return whether a node's agent has saved the list, and so finds the controller at any address in it."""
    return node.state in (pb.NODE_ENDPOINT_STATE_CURRENT, pb.NODE_ENDPOINT_STATE_STORED)


def format_endpoints(status: pb.FleetEndpoints, is_preview: bool = False) -> str:
    """Return the addresses, the nodes grouped by their next step, and the notes."""
    rows = [
        (item.address, item.enrollment_address, format_enum_field(item, "source"), str(item.connected_nodes))
        for item in status.endpoints
    ]
    lines = [format_table(("ADDRESS", "ENROLLMENT", "SOURCE", "NODES"), rows), *_list_node_lines(status, is_preview)]
    notes = [*status.notes, *([] if is_preview else _advise_on_former(status))]
    return "\n".join([*lines, *([""] if notes else []), *notes])


def _list_node_lines(status: pb.FleetEndpoints, is_preview: bool) -> Iterator[str]:
    groups: defaultdict[tuple[int, str], list[str]] = defaultdict(list)
    for node in status.nodes:
        groups[node.state, node.next_step].append(get_short_name(node.node))
    for (state, next_step), names in sorted(groups.items()):
        is_automatic = is_preview and state == pb.NODE_ENDPOINT_STATE_PENDING
        heading = "Would store the list at once" if is_automatic else _HEADINGS.get(state, "Others")
        others = f" and {len(names) - MAX_NAMES} more (use -o json to list all)" if len(names) > MAX_NAMES else ""
        yield from ("", f"{heading} ({len(names)}): {', '.join(names[:MAX_NAMES])}{others}")
        if next_step and not is_automatic:
            yield f"  → {next_step}"


def _advise_on_former(status: pb.FleetEndpoints) -> list[str]:
    """Return whether the addresses that a move has removed can be turned off."""
    former = ", ".join(item.address for item in status.endpoints if item.source == pb.ENDPOINT_SOURCE_FORMER)
    if not former:
        return []
    if not all(map(has_stored, status.nodes)):
        return [f"Keep {former} working until every node has stored the list."]
    return [f"Every node has stored the list. You can turn off {former} once a listed address is serving."]
