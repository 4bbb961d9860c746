"""Finds the free disk space below which a node's kubelet evicts pods.

Kubernetes' default thresholds are percentages, which would reserve hundreds of GiB on a large disk. Fairlead applies
them to at most `MAX_COUNTED_BYTES`. The kubelet has no such setting, so it gets sizes that depend on its node's disks.
"""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass, replace
from decimal import Decimal
from typing import Any

from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.node import Node
from fairlead_controller.plan.desired.pool_settings import merge_kubelet_options
from fairlead_controller.plan.desired.rendering import split_flag_list
from fairlead_wire.kubernetes.quantities import PERCENTAGE_PATTERN, QUANTITY_PATTERN, parse_quantity
from fairlead_wire.protocol.disk_margin import MAX_COUNTED_BYTES
from fairlead_wire.protocol.facts import Facts

BOUNDED_EDITION = Edition.VERSION_0_7
_BOUNDED_NAMES = frozenset({"nodefs", "imagefs"})
_THRESHOLD = re.compile(f"{QUANTITY_PATTERN}|{PERCENTAGE_PATTERN}")
_DISABLED = "100%"  # the kubelet ignores this threshold, like 0%
_SIGNALS = {
    "nodefs": "nodefs.available",
    "imagefs": "imagefs.available",
    "nodefs_inodes": "nodefs.inodesFree",
    "imagefs_inodes": "imagefs.inodesFree",
}


@dataclass(frozen=True)
class EvictionThresholds:
    """The kubelet's hard and soft thresholds for its disks, such as "10%" or "1Gi", with Kubernetes' defaults.

    `bounded` names the default percentages that have an upper bound. Read those through `fit_disk`.
    """

    nodefs: str = "10%"
    imagefs: str = "15%"
    nodefs_inodes: str = "5%"
    imagefs_inodes: str = "5%"
    soft_nodefs: str = "0"
    soft_imagefs: str = "0"
    soft_nodefs_inodes: str = "0"
    soft_imagefs_inodes: str = "0"
    bounded: frozenset[str] = frozenset()

    def fit_disk(self, total_bytes: int) -> EvictionThresholds:
        """Return the thresholds for a disk of this size."""
        if total_bytes <= MAX_COUNTED_BYTES:
            return self
        sizes = {name: compute_threshold_bytes(getattr(self, name), MAX_COUNTED_BYTES) for name in self.bounded}
        values: dict[str, Any] = {name: f"{size >> 30}Gi" for name, size in sizes.items()}
        return replace(self, bounded=frozenset(), **values)


DEFAULT_THRESHOLDS = EvictionThresholds(bounded=_BOUNDED_NAMES)


def has_bounded_thresholds(edition: Edition, facts: Facts) -> bool:
    """Return whether a node's kubelet has bounded default thresholds. Older agents do not report their disks' sizes."""
    return edition >= BOUNDED_EDITION and facts.kubelet_disk_gib > 0


def has_bounded_reserve(edition: Edition, node: Node) -> bool:
    """Return whether the bound holds for a node's current disks. An enlarged one has percentages until an apply."""
    has_outgrown_percentages = any(
        getattr(node.facts, name) << 30 <= MAX_COUNTED_BYTES < size << 30 for name, size in node.pending_disks
    )
    return has_bounded_thresholds(edition, node.facts) and not has_outgrown_percentages


def find_eviction_thresholds(config: ClusterConfig, pool_name: str, is_bounded: bool) -> EvictionThresholds:
    """Return the eviction thresholds of a pool's nodes. A flag of the kubelet replaces its whole configured map."""
    options = merge_kubelet_options(config, pool_name)
    hard_flag = _parse_flag(options.args.get("eviction-hard", ""))
    hard = hard_flag or options.config.get("evictionHard")
    soft = _parse_flag(options.args.get("eviction-soft", "")) or options.config.get("evictionSoft")
    merges_defaults = not hard_flag and options.config.get("mergeDefaultEvictionSettings") is not False
    values: dict[str, str] = {}
    if isinstance(hard, Mapping):
        omitted = None if merges_defaults else "0"
        values |= {name: str(hard.get(signal, omitted)) for name, signal in _SIGNALS.items()}
    if isinstance(soft, Mapping):
        values |= {f"soft_{name}": str(soft.get(signal)) for name, signal in _SIGNALS.items()}
    # Revisions from older versions of Fairlead were stored without validating these values.
    values = {name: value for name, value in values.items() if _THRESHOLD.fullmatch(value)}
    bounded = _BOUNDED_NAMES.difference(values) if is_bounded and merges_defaults else frozenset()
    return EvictionThresholds(**values, bounded=bounded)


def _parse_flag(value: str) -> dict[str, str]:
    entries = (entry.partition("<") for entry in split_flag_list(value))
    return {signal: threshold for signal, _, threshold in entries}


def compute_threshold_bytes(threshold: str, total_bytes: int) -> int:
    """Convert an eviction threshold to bytes on a disk of the given size. The result is at most that size."""
    if threshold == _DISABLED:
        return 0
    if threshold.endswith("%"):
        return int(total_bytes * min(float(threshold.removesuffix("%")), 100) / 100)
    try:
        return int(min(parse_quantity(threshold), Decimal(total_bytes)))
    except ArithmeticError:  # the exponent is too large
        return total_bytes
