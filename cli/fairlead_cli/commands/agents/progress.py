"""Formats the plan, progress and result of an agent upgrade."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterator

from fairlead.api.v1 import agents_pb2
from fairlead_cli.render.tables import format_table
from fairlead_wire.display.formatting import format_enum_value, get_short_name

_FAILED_STATES = (agents_pb2.NODE_UPGRADE_STATE_FAILED, agents_pb2.NODE_UPGRADE_STATE_ROLLED_BACK)


def format_node_state(node: agents_pb2.NodeUpgrade) -> str:
    """Return a node's state as words, such as "rolled back"."""
    name = format_enum_value(agents_pb2.NodeUpgradeState.Name(node.state), "NodeUpgradeState")
    return name.replace("_", " ").replace("-", " ")


def format_progress_line(node: agents_pb2.NodeUpgrade) -> str:
    """Return the line that shows a node's latest step. The summary has the reason for a final state."""
    is_unfinished = node.state in (agents_pb2.NODE_UPGRADE_STATE_PENDING, agents_pb2.NODE_UPGRADE_STATE_UPGRADING)
    step = node.message if is_unfinished and node.message else f"{format_node_state(node).capitalize()}."
    return f"{get_short_name(node.node)}: {step}"


def format_upgrade(upgrade: agents_pb2.AgentUpgrade) -> str:
    """Return a table of the nodes, followed by the summary."""
    rows = [(get_short_name(node.node), str(node.wave or "-"), format_node_state(node)) for node in upgrade.nodes]
    return f"{format_table(('NODE', 'WAVE', 'STATE'), rows)}\n\n{format_summary(upgrade)}"


def format_summary(upgrade: agents_pb2.AgentUpgrade) -> str:
    """Return the nodes that need attention with their reasons, and the state of the upgrade."""
    state = format_enum_value(agents_pb2.AgentUpgradeState.Name(upgrade.state), "AgentUpgradeState")
    if upgrade.cancel_requested and upgrade.state == agents_pb2.AGENT_UPGRADE_STATE_RUNNING:
        state = "stopping after the current wave"
    counts = Counter(map(format_node_state, upgrade.nodes))
    totals = ", ".join(f"{count} {name}" for name, count in counts.items()) or "no nodes"
    lines = [*_list_details(upgrade), f"Agent upgrade to {upgrade.image}: {state} ({totals})."]
    if upgrade.state == agents_pb2.AGENT_UPGRADE_STATE_FAILED:
        lines.append("  → Fix the cause, then run `fairlead agents upgrade` again. Upgraded nodes are not repeated.")
    return "\n".join(lines)


def _list_details(upgrade: agents_pb2.AgentUpgrade) -> Iterator[str]:
    """Yield each message once with all nodes that have it, and the log of each failed agent."""
    names: dict[tuple[str, str, str], list[str]] = defaultdict(list)
    for node in upgrade.nodes:
        if node.message:
            log = node.log if node.state in _FAILED_STATES else ""
            names[format_node_state(node), node.message, log].append(get_short_name(node.node))
    for (state, message, log), nodes in names.items():
        yield f"{', '.join(nodes)} ({state}): {message}"
        if log:
            yield "  Last log lines of the new agent:"
            yield from (f"    {line}" for line in log.splitlines())
