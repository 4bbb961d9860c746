"""Completes a merge patch for a Node from the live object, so that other tools keep their labels and taints. No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from fairlead_wire.kubernetes.managed_keys import MANAGED_KEYS, read_managed_keys


def needs_live_node(patch: Mapping[str, Any]) -> bool:
    """Return whether a patch would overwrite the Node's taints or its record of managed keys if sent unchanged."""
    return "taints" in patch.get("spec", {}) or MANAGED_KEYS in patch.get("metadata", {}).get("annotations", {})


def complete_node_patch(patch: Mapping[str, Any], live: Mapping[str, Any]) -> dict[str, Any]:
    """Return a Node patch that also removes the labels and taints that Fairlead set earlier and no longer lists.

    A merge patch can only replace the whole list of taints. If the list or the record changes, the resource version
    makes the patch fail after a concurrent change. Otherwise the patch cannot conflict with the kubelet's updates.
    """
    previous, desired = read_managed_keys(live), read_managed_keys(patch)
    metadata, spec = dict(patch.get("metadata", {})), dict(patch.get("spec", {}))
    live_taints = list(live.get("spec", {}).get("taints") or ())
    taints = _merge_taints(live_taints, spec.pop("taints", ()), previous.taints)
    if taints != live_taints:
        spec["taints"] = taints
    if previous != desired:
        metadata["labels"] = {**dict.fromkeys(previous.labels), **metadata.get("labels", {})}
        metadata["annotations"] = {**metadata.get("annotations", {}), MANAGED_KEYS: desired.to_annotation() or None}
    if previous != desired or taints != live_taints:
        metadata["resourceVersion"] = live["metadata"]["resourceVersion"]
    return {**patch, "metadata": metadata, "spec": spec}


def _merge_taints(
    live: list[dict[str, str]], desired: list[dict[str, str]], previous: frozenset[tuple[str, str]]
) -> list[dict[str, str]]:
    """Return the full list of a Node's taints. A desired taint with "$patch": "delete" is removed.

    An unchanged taint keeps its position and its `timeAdded`.
    """
    managed = previous | {(taint["key"], taint["effect"]) for taint in desired}
    to_set = {_identify_taint(taint): taint for taint in desired if "$patch" not in taint}
    retained = [
        taint for taint in live if (taint["key"], taint["effect"]) not in managed or _identify_taint(taint) in to_set
    ]
    existing = set(map(_identify_taint, retained))
    return [*retained, *(taint for identity, taint in to_set.items() if identity not in existing)]


def _identify_taint(taint: Mapping[str, str]) -> tuple[str, str, str]:
    return taint["key"], taint.get("value", ""), taint["effect"]
