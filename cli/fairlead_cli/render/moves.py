"""Formats a plan's work on the nodes (moves), as a summary or for each node."""

from __future__ import annotations

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from fairlead.api.v1 import clusters_pb2
from fairlead_cli.render.console import colorize

# For each action: its sign, its label in the summary, and the text for a move without a component.
_ACTIONS = {
    clusters_pb2.MOVE_ACTION_CLAIM: ("+", "to join", "node joins the cluster"),
    clusters_pb2.MOVE_ACTION_PLACE: ("+", "to add", ""),
    clusters_pb2.MOVE_ACTION_CONFIGURE: ("~", "to configure", "files, certificates and objects"),
    clusters_pb2.MOVE_ACTION_REPLACE: ("~", "to replace", ""),
    clusters_pb2.MOVE_ACTION_REMOVE: ("-", "to remove", ""),
    clusters_pb2.MOVE_ACTION_RELEASE: ("-", "to leave", "node leaves the cluster"),
}
_SIGN_COLORS = {"+": "green", "-": "red", "~": "yellow"}
_MAX_DETAIL_LINES = 12
_MAX_NAMES = 3
_COLLAPSIBLE_SIGNS = ("+", "~")


@dataclass(frozen=True)
class _MoveGroup:
    """The moves that have the same action and component."""

    action: clusters_pb2.MoveAction.ValueType
    component: str
    nodes: tuple[str, ...]
    has_outage: bool
    details: Sequence[str]

    def can_share_line(self, other: _MoveGroup) -> bool:
        """Return whether both groups add, or both remove, a component on the same nodes with the same outage."""
        is_alike = (self.action, self.nodes, self.has_outage) == (other.action, other.nodes, other.has_outage)
        return is_alike and self.action in (clusters_pb2.MOVE_ACTION_PLACE, clusters_pb2.MOVE_ACTION_REMOVE)


def format_moves_by_node(moves: Iterable[clusters_pb2.Move]) -> Iterator[str]:
    """Yield each node with its moves, ordered by the node's first move."""
    by_node = defaultdict(list)
    for move in moves:
        by_node[move.node].append(move)
    for node, node_moves in by_node.items():
        yield from ("", f"  {colorize(node, 'bold')}")
        for move in node_moves:
            yield from _format_move(move)


def summarize_moves(moves: Sequence[clusters_pb2.Move], has_phases: bool = False) -> Iterator[str]:
    """Yield each kind of move once, with its nodes, and the reason if no move can start.

    With `has_phases`, every move waits for its phase, which is no news.
    """
    groups = _group_moves(moves)
    for group in groups:
        components = [other.component for other in groups if other is group or group.can_share_line(other)]
        if group.component == components[0]:
            yield from _format_group(group, components)
        elif group.details:  # An earlier line has named the component, but not its details.
            yield from _format_group(group, [group.component])
    if moves and not has_phases and all(move.waits_for for move in moves):
        yield f"    {colorize(moves[0].waits_for, 'dim')}"


def format_plan_summary(moves: Iterable[clusters_pb2.Move], waves: int = 0) -> str:
    """Summarize moves in one line: the count of each action, and the rollout waves."""
    counts = Counter(move.action for move in moves)
    counts_text = ", ".join(f"{counts[action]} {label}" for action, (_, label, _) in _ACTIONS.items() if counts[action])
    waves_text = f", rolled out in {waves} waves (batches of nodes)" if waves > 1 else ""
    return f"{counts_text}{waves_text}."


def format_api_outage(moves: Iterable[clusters_pb2.Move], drains: bool = False) -> list[str]:
    """Return a line if a move interrupts the Kubernetes API server."""
    pods_text = "" if drains else " Pods keep running."
    return [f"Outage: The API server will be unavailable for a few seconds.{pods_text}"] if _has_outage(moves) else []


def colorize_by_sign(line: str) -> str:
    """Color a line of a diff according to its leading sign, such as "+" or "-"."""
    return colorize(line, _SIGN_COLORS.get(line[:1], ""))


def join_shortened(names: Sequence[str]) -> str:
    """Join the first names, followed by the number of the others."""
    omitted = len(names) - _MAX_NAMES
    return ", ".join([*names[:_MAX_NAMES], f"{omitted} others"] if omitted > 1 else names)


def _group_moves(moves: Iterable[clusters_pb2.Move]) -> list[_MoveGroup]:
    """Group moves by action and component, ordered by each group's first move."""
    by_kind = defaultdict(list)
    for move in moves:
        by_kind[move.action, move.component].append(move)
    groups = []
    for (action, component), members in by_kind.items():
        nodes = tuple(move.node for move in members)
        # The image of a new component is no news. The details of a removal name its data.
        details = [line for move in members for line in move.details if action != clusters_pb2.MOVE_ACTION_PLACE]
        groups.append(_MoveGroup(action, component, nodes, _has_outage(members), list(dict.fromkeys(details))))
    return groups


def _format_group(group: _MoveGroup, components: Sequence[str]) -> Iterator[str]:
    """Yield a line with the components and the group's nodes, followed by the group's details."""
    head = _format_head(group.action, ", ".join(components))
    where = ", ".join(group.nodes) if group.action == clusters_pb2.MOVE_ACTION_RELEASE else join_shortened(group.nodes)
    yield f"    {head}: {where}{'  (outage)' if group.has_outage else ''}"
    yield from _format_details(group.details)


def _format_head(action: clusters_pb2.MoveAction.ValueType, component: str) -> str:
    sign, _, fallback_label = _ACTIONS[action]
    return colorize_by_sign(f"{sign} {component or fallback_label}")


def _format_move(move: clusters_pb2.Move) -> Iterator[str]:
    """Yield the lines of one move: its action and component, its details, and what it waits for."""
    head = _format_head(move.action, move.component) + ("  (outage)" if move.outage else "")
    if move.action == clusters_pb2.MOVE_ACTION_PLACE and len(move.details) == 1:
        yield f"    {head}  {colorize(move.details[0].removeprefix('+ '), 'dim')}"
    else:
        yield f"    {head}"
        yield from _format_details(move.details)
    if move.waits_for:
        yield f"        {colorize(move.waits_for, 'dim')}"


def _format_details(details: Sequence[str]) -> Iterator[str]:
    # Removals and unsigned notes are never hidden, so that no object is pruned without being shown.
    collapsible = [index for index, line in enumerate(details) if line.startswith(_COLLAPSIBLE_SIGNS)]
    hidden = set(collapsible[_MAX_DETAIL_LINES:])
    yield from (f"        {colorize_by_sign(line)}" for index, line in enumerate(details) if index not in hidden)
    if hidden:
        yield f"        … and {len(hidden)} more (use -o json to show all)"


def _has_outage(moves: Iterable[clusters_pb2.Move]) -> bool:
    return any(move.outage for move in moves)
