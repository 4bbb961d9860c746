"""Decides whether this node is to blame for failed connectivity checks. No I/O.

A node that reaches no other node cannot tell its own fault from a shared fault, or from stopped agents. It therefore
needs a witness: a node that cannot reach it, but reaches another node. A shared fault and a cluster of two nodes have
no witness.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from enum import Enum, auto
from typing import Any

from fairlead_agent.machine.restart_requests import find_settled_process
from fairlead_agent.machine.view import View
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map
from fairlead_wire.protocol import node_exclusion as names
from fairlead_wire.protocol.assignment import CONNECTIVITY_CHECK_PORT
from fairlead_wire.protocol.conditions import NETWORK_UNAVAILABLE, join_items, split_items
from fairlead_wire.protocol.task import TaskState

Object = Mapping[str, Any]
TAINT_KEY = "node.kubernetes.io/network-unavailable"
"""Kubernetes derives this NoSchedule taint from the NetworkUnavailable condition."""
_STAYING_KINDS = ("DaemonSet", "Node", "Job")
"""The pods of a DaemonSet or a Node cannot move. A Job would lose its progress and count a failure."""


@dataclass(frozen=True)
class Report:
    """The values of a Node's `REPORT_LABEL` and `UNREACHABLE_ANNOTATION`, which are empty if all checks pass."""

    label: str = ""
    unreachable: str = ""


class Verdict(Enum):
    """The state that a node should have. `UNDECIDED` keeps the current state."""

    EXCLUDE = auto()
    ADMIT = auto()
    UNDECIDED = auto()


def summarize_checks(view: View) -> Report | None:
    """Return the report about the IPv4 checks of other nodes' pod networks, or None while they have no result."""
    checks = [item for item in view.assignment.questions if item.port == CONNECTIVITY_CHECK_PORT]
    statuses = {item.name: view.check_statuses.get(item.name) for item in checks if ":" not in item.host}
    if not statuses or names.SWITCH_FILE not in view.assignment.files:
        return Report()
    if not view.pod_address:
        return None
    states = {name.partition("/")[2]: status.state for name, status in statuses.items() if status}
    unreachable = [node for node, state in states.items() if state is TaskState.UNHEALTHY]
    if TaskState.HEALTHY in states.values():
        return Report(names.WITNESS, join_items(unreachable)) if unreachable else Report()
    return Report(names.ISOLATED) if len(unreachable) == len(statuses) else None


def summarize_missing_checks(view: View) -> Report:
    """Return the report of a node whose checks have not started in time. They wait for all components."""
    is_flannel_down = find_settled_process(view, "flannel") is None
    # Witnesses also fail to reach an agent that has no pod IP address, which proves nothing about the pods.
    return Report(names.ISOLATED) if is_flannel_down and view.pod_address else Report()


def read_report(node: Object) -> Report:
    """Return the report that a Node's agent has published."""
    label = get_map(node, "metadata", "labels").get(names.REPORT_LABEL, "")
    return Report(label, get_map(node, "metadata", "annotations").get(names.UNREACHABLE_ANNOTATION, ""))


def judge_isolated_node(node: Object, nodes: Sequence[Object]) -> Verdict:
    """Return the verdict for a node that reaches no other node. `nodes` are all Nodes of the cluster."""
    ready = [other for other in nodes if _find_condition(other, "Ready").get("status") == "True"]
    substitutes = [other for other in ready if _can_replace(other, node)]
    if not substitutes or get_field(node, "metadata", "annotations", names.OPT_OUT_ANNOTATION) == "true":
        return Verdict.ADMIT
    name = node["metadata"]["name"]
    is_ready = any(other["metadata"]["name"] == name for other in ready)
    has_witness = any(is_witness(other, name) for other in ready)
    is_minority = 2 * sum(map(_is_isolated, ready)) < len(ready)
    if is_ready and has_witness and is_minority and not all(map(_is_isolated, substitutes)):
        return Verdict.EXCLUDE
    # A witness can be rebooting. That must not send pods back to a node that still reaches no other node.
    return Verdict.UNDECIDED


def is_witness(other: Object, name: str) -> bool:
    """Return whether a Node reports that it cannot reach the named node, although its own pod network works."""
    return name in split_items(read_report(other).unreachable)


def list_network_marks(node: Object) -> frozenset[str]:
    """Return the labels and the condition reason that the agent has put on a Node, and must remove later."""
    present = {*get_map(node, "metadata", "labels"), _find_condition(node, NETWORK_UNAVAILABLE).get("reason")}
    return frozenset((names.REPORT_LABEL, names.EXCLUDED_LABEL, names.CONDITION_REASON)) & present


def has_exclusion_label(node: Object) -> bool:
    """Return whether a Node is excluded. Unlike the condition, the label outlasts a restart of flannel."""
    return names.EXCLUDED_LABEL in get_map(node, "metadata", "labels")


def has_exclusion_condition(node: Object) -> bool:
    """Return whether the agent has set a Node's NetworkUnavailable condition."""
    return _find_condition(node, NETWORK_UNAVAILABLE).get("reason") == names.CONDITION_REASON


def has_network_taint(node: Object) -> bool:
    """Return whether the scheduler avoids a Node because of its NetworkUnavailable condition."""
    return any(taint["key"] == TAINT_KEY for taint in get_list(node, "spec", "taints"))


def must_leave(pod: Object) -> bool:
    """Return whether a pod depends on the pod network, and a controller recreates the pod on another node."""
    owners = [owner["kind"] for owner in get_list(pod, "metadata", "ownerReferences") if owner.get("controller")]
    is_movable = bool(owners) and owners[0] not in _STAYING_KINDS
    is_active = get_field(pod, "status", "phase") not in ("Succeeded", "Failed")
    is_tolerant = any(
        item.get("key", TAINT_KEY) == TAINT_KEY and item.get("effect", "NoSchedule") == "NoSchedule"
        for item in get_list(pod, "spec", "tolerations")
    )
    return is_movable and is_active and not is_tolerant and not get_field(pod, "spec", "hostNetwork")


def _can_replace(other: Object, node: Object) -> bool:
    """Return whether another Node accepts the pods of `node`. Without one, a node at least serves its own clients."""
    is_other = other["metadata"]["name"] != node["metadata"]["name"]
    is_open = not get_field(other, "spec", "unschedulable") and not has_exclusion_label(other)
    return is_other and is_open and _list_taints(other) <= _list_taints(node)


def _list_taints(node: Object) -> set[tuple[str, str]]:
    taints = get_list(node, "spec", "taints")
    return {(taint["key"], taint.get("value", "")) for taint in taints if taint["effect"] != "PreferNoSchedule"}


def _is_isolated(node: Object) -> bool:
    return read_report(node).label == names.ISOLATED


def _find_condition(node: Object, kind: str) -> Object:
    return next((item for item in get_list(node, "status", "conditions") if item["type"] == kind), {})
