"""Formats nodes, servers waiting for approval, and join tokens as text. `now` is always a Unix timestamp."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from fairlead.api.v1 import nodes_pb2
from fairlead_cli.render.concerns import add_concerns_heading, format_concerns
from fairlead_cli.render.plain_values import format_enum_field
from fairlead_cli.render.tables import Row, format_fields, format_table
from fairlead_cli.render.volumes import format_largest_volumes
from fairlead_wire.display.formatting import (
    format_local_time,
    format_size,
    format_time_ago,
    format_time_until,
    get_short_name,
    to_epoch_seconds,
)
from fairlead_wire.protocol.usage import Disk, group_disks

KEY_DIGITS = 16  # hex digits of a fingerprint (64 bits)
NO_NODES = "No nodes found. Run `fairlead node token create` to get a join command, then run that command on a server."


def format_nodes_table(nodes: Sequence[nodes_pb2.Node], now: float, wide: bool = False) -> str:
    """Format the table of nodes, or a hint if there is no node."""
    if not nodes:
        return NO_NODES
    headers: Row = ("NAME", "STATE", "CLUSTER", "ADDRESS", "ROLE", "OS", "DOCKER", "AGENT", "LAST SEEN")
    rows: list[Row] = [
        (
            get_short_name(node.name) if node.name else "",
            _format_node_state(node),
            get_short_name(node.cluster),
            node.address,
            node.role,
            node.os,
            node.docker_version,
            node.agent_version,
            format_time_ago(node.last_seen_time, now),
        )
        for node in nodes
    ]
    if wide:
        headers = (*headers, "KERNEL", "ARCHITECTURE", "CPUS", "MEMORY", "POOL", "LABELS")
        rows = [(*row, *_format_wide_columns(node)) for row, node in zip(rows, nodes, strict=True)]
    return format_table(headers, rows)


def _format_node_state(node: nodes_pb2.Node) -> str:
    """Format a node's state, followed by "lost", "leaving" or "cordoned" and by "reboot required" if they apply."""
    if node.lost:
        detail = "lost"
    elif node.leaving:  # a node that leaves is cordoned as part of its removal
        detail = "leaving"
    elif node.cordoned:
        detail = "cordoned"
    else:
        detail = ""
    reboot = "reboot required" if node.reboot_required else ""
    return ", ".join(filter(None, (format_enum_field(node, "state"), detail, reboot)))


def _format_wide_columns(node: nodes_pb2.Node) -> tuple[str, ...]:
    """Return the cells that `-o wide` adds to a node's row."""
    memory = format_size(node.memory_bytes)
    return node.kernel, node.architecture, str(node.cpus), memory, node.pool, format_labels(node.labels)


def format_waiting_servers_table(servers: Sequence[nodes_pb2.WaitingServer], now: float, wide: bool = False) -> str:
    """Format the table of servers that are waiting for approval to join."""
    if not servers:
        return "No servers are waiting for approval."
    headers: Row = ("NAME", "KEY", "ADDRESS", "CLUSTER", "CPUS", "MEMORY", "APPROVAL", "LAST SEEN")
    rows: list[Row] = [
        (
            server.hostname,
            get_short_name(server.name)[:KEY_DIGITS],
            server.address,
            server.cluster,
            str(server.cpus),
            format_size(server.memory_bytes),
            "approved" if server.HasField("accept_time") else f"pending since {format_local_time(server.create_time)}",
            format_time_ago(server.last_seen_time, now),
        )
        for server in servers
    ]
    if wide:
        headers = (*headers, "OS", "ARCHITECTURE", "DOCKER", "TOKEN", "LABELS")
        rows = [
            (
                *row,
                server.os,
                server.architecture,
                server.docker_version,
                get_short_name(server.token),
                format_labels(server.labels),
            )
            for row, server in zip(rows, servers, strict=True)
        ]
    return format_table(headers, rows)


def format_node(node: nodes_pb2.Node, now: float) -> str:
    """Format the details of one node, followed by its concerns."""
    last_seen = format_time_ago(node.last_seen_time, now)
    expiry = format_time_until(node.certificate_expire_time, now)
    summary = format_fields(
        [
            ("Node", get_short_name(node.name)),
            ("ID", node.id),
            ("State", _format_node_state(node)),
            ("Last seen", last_seen),
            ("Cluster", get_short_name(node.cluster)),
            ("Role", node.role),
            ("Pool", node.pool),
            ("Intended cluster", node.wanted_cluster),
            ("Labels", format_labels(node.labels)),
            ("Address", node.address),
            ("System", f"{node.os}, kernel {node.kernel}, {node.architecture}"),
            ("Hardware", f"{node.cpus} CPU{'' if node.cpus == 1 else 's'}, {format_size(node.memory_bytes)}"),
            ("Usage", _format_usage(node)),
            ("Free disk", _format_free_space(node.usage)),
            ("Docker", node.docker_version),
            ("Agent", node.agent_version),
            ("Enrolled", format_local_time(node.create_time)),
            ("Certificate", f"expires {expiry}" if to_epoch_seconds(node.certificate_expire_time) > now else expiry),
            ("Orphaned containers", ", ".join(node.orphans)),
        ]
    )
    concerns = "\n".join(add_concerns_heading(format_concerns(node.concerns)))
    return "\n\n".join(filter(None, (summary, format_largest_volumes(node.largest_volumes, now), concerns)))


def _format_free_space(usage: nodes_pb2.Usage) -> str:
    """Format the free space of each file system, such as "9 GiB for docker and kubelet; 2 GiB for etcd"."""
    parts = []
    for group in group_disks(Disk(disk.purpose, disk.free_bytes, disk.total_bytes) for disk in usage.disks):
        *others, last = (disk.purpose for disk in group)
        purposes = f"{', '.join(others)} and {last}" if others else last
        parts.append(f"{format_size(min(disk.free_bytes for disk in group)) or 'none'} for {purposes}")
    return "; ".join(parts)


def format_tokens_table(tokens: Sequence[nodes_pb2.Token], now: float) -> str:
    """Format the table of join tokens, or a hint if there is no token."""
    if not tokens:
        return "No join tokens found. Run `fairlead node token create` to create one."
    headers = ("ID", "CLUSTER", "LABELS", "CREATED", "EXPIRES", "USES LEFT", "USED BY", "CREATOR")
    rows = [
        (
            get_short_name(token.name),
            token.cluster,
            ",".join(filter(None, (format_labels(token.labels), *token.label_rules))),
            format_time_ago(token.create_time, now),
            format_time_until(token.expire_time, now),
            _format_remaining_uses(token),
            _format_used_by(token),
            token.creator,
        )
        for token in tokens
    ]
    return format_table(headers, rows)


def _format_remaining_uses(token: nodes_pb2.Token) -> str:
    """Format how many more servers may join with a token, such as "2 of 3".

    The oldest controllers send no count, because their tokens are single-use.
    """
    count, joined = (token.count, token.joined) if token.count else (1, int(token.HasField("use_time")))
    return f"{count - joined} of {count}"


def _format_used_by(token: nodes_pb2.Token) -> str:
    """Format which servers joined with a token. The last one is named unless its node was deleted since."""
    last = get_short_name(token.node)
    if token.joined > 1:
        return f"{last} and {token.joined - 1} more" if last else f"{token.joined} servers"
    return last or ("used" if token.HasField("use_time") else "")


def format_labels(labels: Mapping[str, str]) -> str:
    """Format labels as sorted, comma-separated `key=value` pairs."""
    return ",".join(f"{key}={value}" for key, value in sorted(labels.items()))


def _format_usage(node: nodes_pb2.Node) -> str:
    """Format a node's CPU and memory usage, or return "" if the node has reported none."""
    memory = format_size(node.usage.memory_bytes)
    return f"{node.usage.cpu * 100:.0f}% CPU, {memory} memory" if memory else ""
