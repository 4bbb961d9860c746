"""The labels, taints and cordon of a Node, which decide whether the scheduler may place a pod on it."""

from __future__ import annotations

import sys
from collections.abc import Sequence
from dataclasses import dataclass
from typing import NamedTuple

from fairlead_wire.applications.fields import Document, Labels, get_key
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map

AUTOMATIC_TAINT_PREFIX = "node.kubernetes.io/"
"""Kubernetes derives these taints from the node's conditions and its cordon."""
CORDON_TAINT = f"{AUTOMATIC_TAINT_PREFIX}unschedulable"
DISK_PRESSURE_TAINT = f"{AUTOMATIC_TAINT_PREFIX}disk-pressure"


class Taint(NamedTuple):
    """A taint of a Node."""

    key: str
    value: str
    effect: str

    def __str__(self) -> str:
        return f"{self.key}={self.value}:{self.effect}" if self.value else f"{self.key}:{self.effect}"


class Toleration(NamedTuple):
    """A toleration of a pod. An empty key or effect matches every taint, and so does a `value` of None."""

    key: str
    value: str | None
    effect: str

    def matches(self, taint: Taint) -> bool:
        """Return whether the pod tolerates a taint."""
        return self.key in ("", taint.key) and self.value in (None, taint.value) and self.effect in ("", taint.effect)


@dataclass(frozen=True, slots=True)
class NodeState:
    """A Node. `taints` has only the taints that block new pods, including that of a cordon."""

    name: str
    labels: Labels
    taints: tuple[Taint, ...]

    @property
    def is_cordoned(self) -> bool:
        """Whether the node is marked unschedulable."""
        return any(taint.key == CORDON_TAINT for taint in self.taints)

    def list_untolerated(self, tolerations: Sequence[Toleration]) -> list[Taint]:
        """Return the taints that keep a pod with these tolerations off the node."""
        return [taint for taint in self.taints if not any(item.matches(taint) for item in tolerations)]


def read_node(node: Document) -> NodeState:
    """Return the state of a Node."""
    taints = [
        Taint(item["key"], item.get("value", ""), item["effect"])
        for item in get_list(node, "spec", "taints")
        if item["effect"] != "PreferNoSchedule" and item["key"] != CORDON_TAINT
    ]
    if get_field(node, "spec", "unschedulable"):  # Kubernetes adds and removes the taint a moment later.
        taints.append(Taint(CORDON_TAINT, "", "NoSchedule"))
    labels = {sys.intern(key): sys.intern(value) for key, value in get_map(node, "metadata", "labels").items()}
    return NodeState(get_key(node)[1], labels, tuple(taints))


def read_tolerations(pod_spec: Document) -> tuple[Toleration, ...]:
    """Return the tolerations of a pod."""
    return tuple(
        Toleration(
            item.get("key", ""),
            None if item.get("operator") == "Exists" else item.get("value", ""),
            item.get("effect", ""),
        )
        for item in get_list(pod_spec, "tolerations")
    )
