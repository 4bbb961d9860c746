"""Limits the add-ons' memory use per node, with pod anti-affinity and more frequent garbage collection."""

from __future__ import annotations

from collections.abc import Iterable

from fairlead_controller.plan.desired.addons.definition import AddonDefinition
from fairlead_controller.plan.desired.addons.workload import NAME_LABEL
from fairlead_controller.plan.desired.rendering import deep_merge
from fairlead_controller.plan.k8s_objects import Document

_SAME_WORKLOAD_WEIGHT = 100
"""Exceeds all other weights combined, because a second replica must survive the failure of the first one's node."""
_GOGC_VARIABLE = {"name": "GOGC", "value": "25"}


def reduce_memory_use(document: Document, addon: AddonDefinition, all_addons: Iterable[AddonDefinition]) -> Document:
    """Add a GOGC setting and pod anti-affinity to a built-in add-on's workload. Return other objects unchanged."""
    if document["kind"] not in ("Deployment", "DaemonSet"):
        return document
    name = document["metadata"]["name"]
    containers = document["spec"]["template"]["spec"]["containers"]
    pod: dict[str, object] = {}
    if not addon.keeps_default_gogc:
        pod["containers"] = [{**item, "env": [*item.get("env", ()), _GOGC_VARIABLE]} for item in containers]
    if document["kind"] == "Deployment":
        pod["affinity"] = _build_anti_affinity(name, all_addons)
    return deep_merge(document, {"spec": {"template": {"spec": pod}}})


def _build_anti_affinity(workload_name: str, all_addons: Iterable[AddonDefinition]) -> Document:
    """Build a preferred pod anti-affinity, so that all add-on pods can still run on a single node.

    Each pod's weight is its idle memory. The scheduler sums the weights per node and prefers the lowest sum.
    """
    pods = sorted(
        (mebibytes, addon.namespace, name) for addon in all_addons for name, mebibytes in addon.idle_memory_mib.items()
    )
    terms = [
        {
            "weight": _SAME_WORKLOAD_WEIGHT if name == workload_name else mebibytes,
            "podAffinityTerm": {
                "topologyKey": "kubernetes.io/hostname",
                "namespaces": [namespace],
                "labelSelector": {"matchLabels": {NAME_LABEL: name}},
            },
        }
        for mebibytes, namespace, name in pods
    ]
    return {"podAntiAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": terms}}
