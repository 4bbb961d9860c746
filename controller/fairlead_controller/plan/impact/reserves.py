"""Finds the pods that no longer fit on a node whose kubelet reserves more CPU or memory after a change.

A restarted kubelet admits the running pods again, oldest first, and stops those whose requests do not fit. A critical
pod preempts other pods instead.
"""

from __future__ import annotations

import json
import re
from collections import defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from decimal import Decimal
from functools import partial
from math import ceil

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.impact import Impact, ImpactKind
from fairlead_controller.plan.catalog import KUBELET
from fairlead_controller.plan.desired.components.kubelet import CONFIG_PATH
from fairlead_controller.plan.desired.rendering import split_flag_list
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.impact.pod_fit import Pod
from fairlead_controller.plan.impact_check import ImpactCheck, Objects, format_name
from fairlead_controller.plan.k8s_objects import Document
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_wire.kubernetes.object_fields import get_map
from fairlead_wire.kubernetes.quantities import QUANTITY_PATTERN, parse_quantity
from fairlead_wire.protocol.assignment import Assignment

_FLAG_BY_SETTING = {"kubeReserved": "--kube-reserved", "systemReserved": "--system-reserved"}
_RESOURCES = ("cpu", "memory")
_CRITICAL_PRIORITY = 2_000_000_000
_Amounts = Mapping[str, int]
"""Thousandths of a core or of a byte, by resource."""


def plan_checks(state: ClusterState) -> Iterator[ImpactCheck]:
    """Yield an impact check of the running pods if the change raises the reserves of a node."""
    increases = {}
    for node_diff in compute_cluster_diff(state).staying:
        if any(task.component == KUBELET for task in node_diff.replacement_tasks):
            old = _sum_reserves(node_diff.current)
            new = _sum_reserves(node_diff.desired)
            if increase := {name: new[name] - old[name] for name in _RESOURCES if new[name] > old[name]}:
                increases[node_diff.node.name] = increase
    if increases:
        topic = f"which pods are stopped because they no longer fit beside the reserves of {join_names([*increases])}"
        yield ImpactCheck(topic, ("nodes", "pods"), partial(_find_impacts, increases))


def _sum_reserves(assignment: Assignment) -> _Amounts:
    """Return the resources that a node's kubelet reserves. A flag replaces its whole setting."""
    task = assignment.find_task(KUBELET)
    arguments = (argument.partition("=") for argument in (task.args if task else ()))
    flags = {name.replace("_", "-"): value for name, _, value in arguments}
    config: Document = next((json.loads(file.content) for file in assignment.files if file.path == CONFIG_PATH), {})
    total = dict.fromkeys(_RESOURCES, 0)
    for setting, flag in _FLAG_BY_SETTING.items():
        entries = (entry.partition("=") for entry in split_flag_list(flags.get(flag, "")))
        reserved = {name: value for name, _, value in entries} or get_map(config, setting)
        for name in _RESOURCES:
            total[name] += _parse_amount(reserved.get(name))
    return total


def _parse_amount(quantity: object) -> int:
    """Return a quantity in thousandths, or 0. Older versions of Fairlead have stored invalid quantities."""
    with suppress(ArithmeticError):  # the exponent is too large
        if re.fullmatch(QUANTITY_PATTERN, str(quantity)):
            return int(min(parse_quantity(str(quantity)), Decimal(2**63)) * 1000)
    return 0


def _find_impacts(increases: Mapping[str, _Amounts], objects: Objects) -> Iterator[Impact]:
    """Yield an outage for each node that stops pods, and one warning about the memory that pods lose."""
    pods = defaultdict(list)
    for pod in objects["pods"]:
        if get_map(pod, "status").get("phase") not in ("Succeeded", "Failed"):
            pods[pod["spec"].get("nodeName")].append(pod)
    lost_memory = {}
    for node in objects["nodes"]:
        name = node["metadata"]["name"]
        allocatable = get_map(node, "status", "allocatable")
        if name not in increases or not allocatable:
            continue
        left = {key: max(_parse_amount(allocatable.get(key)) - amount, 0) for key, amount in increases[name].items()}
        if stopped := _list_rejected_pods(pods[name], left):
            yield _build_outage(name, left, stopped)
        if "memory" in left:
            lost_memory[name] = ceil(increases[name]["memory"] / 1000 / 2**20)
    if lost_memory:
        message = (
            f"Larger reserves reduce the memory for pods on {join_names([*lost_memory])} by up to "
            f"{max(lost_memory.values())} MiB. If the rest is too little, pods that use more memory than they "
            "request are evicted. Check their use with `kubectl top pods --all-namespaces`."
        )
        yield Impact(ImpactKind.PODS_EVICTED, "", message)


def _list_rejected_pods(pods: Sequence[Document], allocatable: _Amounts) -> list[str]:
    """Return the names of the pods that a restarted kubelet does not admit."""

    def get_rank(pod: Document) -> tuple[bool, str]:
        return pod["spec"].get("priority", 0) < _CRITICAL_PRIORITY, pod["metadata"].get("creationTimestamp", "")

    free = dict(allocatable)
    rejected = []
    for pod in sorted(pods, key=get_rank):
        requests = Pod(pod["metadata"]["namespace"], pod["metadata"]["name"], {}, pod["spec"]).requests
        if any(requests[name] > amount for name, amount in free.items()):
            rejected.append(format_name(pod))
        else:
            free = {name: amount - requests[name] for name, amount in free.items()}
    return rejected


def _build_outage(node: str, allocatable: _Amounts, stopped: Sequence[str]) -> Impact:
    amounts = [
        f"{amount}m of CPU" if name == "cpu" else f"{amount // 1000 // 2**20} MiB of memory"
        for name, amount in allocatable.items()
    ]
    message = (
        f"Larger reserves leave {join_names(amounts)} for the pods on {node}, which request more. The kubelet stops "
        f"the pods that no longer fit, regardless of PodDisruptionBudgets: probably {', '.join(stopped)}. First lower "
        "their requests, move pods to other nodes, or set a smaller `spec.components.kubelet.config.kubeReserved`."
    )
    return Impact(ImpactKind.PODS_EVICTED, f"node/{node}", message, outage=True)
