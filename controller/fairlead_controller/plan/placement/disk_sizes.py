"""Decides when the disk sizes that an agent reports become those of its node. No I/O.

The kubelet's task depends on the sizes, and only an apply may replace it. A cluster's node therefore keeps the sizes
with which it joined, and a different report waits in `Node.pending_disks` for the next apply.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import replace
from typing import Any

from fairlead_controller.model.node import Fleet, Node
from fairlead_wire.protocol.facts import DOCKER_FACTS, Facts

_SIZES = ("kubelet_disk_gib", "docker_disk_gib", "containerd_disk_gib")


def defer_disk_sizes(stored: Node, updated: Node, reported: Facts) -> Node:
    """Return a cluster's node with its stored sizes, and the reported ones as pending. An unknown size is ignored."""
    applied = {name: getattr(stored.facts, name) for name in _SIZES}
    names = _SIZES if reported.docker_version else set(_SIZES).difference(DOCKER_FACTS)
    known = {name: size for name in names if (size := getattr(reported, name))}
    pending = {name: size for name, size in (dict(stored.pending_disks) | known).items() if size != applied[name]}
    return replace(updated, facts=replace(updated.facts, **applied), pending_disks=tuple(sorted(pending.items())))


def apply_disk_sizes(node: Node, planned: Node) -> Node:
    """Return the node with the sizes of a plan. A report that has arrived since the plan stays pending."""
    sizes = {name: getattr(planned.facts, name) for name in _SIZES}
    pending = tuple((name, size) for name, size in node.pending_disks if size != sizes[name])
    return replace(node, facts=replace(node.facts, **sizes), pending_disks=pending)


def preview_disk_sizes(fleet: Fleet, node_ids: Collection[str]) -> Fleet:
    """Return the fleet in which these nodes have their pending sizes."""

    def preview(node: Node) -> Node:
        sizes: dict[str, Any] = dict(node.pending_disks)
        return replace(node, facts=replace(node.facts, **sizes), pending_disks=())

    return replace(fleet, nodes=tuple(preview(node) if node.id in node_ids else node for node in fleet.nodes))
