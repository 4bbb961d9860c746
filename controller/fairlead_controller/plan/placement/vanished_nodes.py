"""Selects the autoscaled nodes whose servers have probably been deleted."""

from __future__ import annotations

from bisect import bisect_left, bisect_right
from collections.abc import Mapping, Sequence

from fairlead_controller.model.labels import AUTOSCALED_LABEL
from fairlead_controller.model.node import Node

GRACE_SECONDS = 1800.0
TOGETHER_SECONDS = 300.0
"""Nodes that were last seen within this time of each other have vanished together."""


def select_vanished(nodes: Sequence[Node], silent_since: Mapping[str, float], now: float) -> list[Node]:
    """Return the autoscaled nodes to forget. `silent_since` has the time at which each offline node was last seen.

    If most of the fleet has vanished with a node, a network failure is more likely than an autoscaler.
    """
    permanent = [node for node in nodes if not node.get_label(AUTOSCALED_LABEL)]
    if 2 * sum(node.id in silent_since for node in permanent) > len(permanent):
        return []
    times = sorted(silent_since.values())

    def has_vanished_alone(since: float) -> bool:
        together = bisect_right(times, since + TOGETHER_SECONDS) - bisect_left(times, since - TOGETHER_SECONDS)
        return now - since >= GRACE_SECONDS and 2 * together <= len(nodes)

    offline = (node for node in nodes if node.get_label(AUTOSCALED_LABEL) and node.id in silent_since)
    return [node for node in offline if has_vanished_alone(silent_since[node.id])]
