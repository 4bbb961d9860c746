"""Finds the free disk space below which a node's kubelet evicts pods."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from decimal import Decimal

from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.plan.desired.pool_settings import merge_kubelet_options
from fairlead_controller.plan.desired.rendering import split_flag_list
from fairlead_wire.kubernetes.quantities import PERCENTAGE_PATTERN, QUANTITY_PATTERN, parse_quantity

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
    """The kubelet's hard and soft thresholds for its disks, such as "10%" or "1Gi", with Kubernetes' defaults."""

    nodefs: str = "10%"
    imagefs: str = "15%"
    nodefs_inodes: str = "5%"
    imagefs_inodes: str = "5%"
    soft_nodefs: str = "0"
    soft_imagefs: str = "0"
    soft_nodefs_inodes: str = "0"
    soft_imagefs_inodes: str = "0"


DEFAULT_THRESHOLDS = EvictionThresholds()


def find_eviction_thresholds(config: ClusterConfig, pool_name: str) -> EvictionThresholds:
    """Return the eviction thresholds of a pool's nodes. A flag of the kubelet replaces its whole configured map."""
    options = merge_kubelet_options(config, pool_name)
    hard_flag = _parse_flag(options.args.get("eviction-hard", ""))
    hard = hard_flag or options.config.get("evictionHard")
    soft = _parse_flag(options.args.get("eviction-soft", "")) or options.config.get("evictionSoft")
    values: dict[str, str] = {}
    if isinstance(hard, Mapping):
        omitted = "0" if hard_flag or options.config.get("mergeDefaultEvictionSettings") is False else None
        values |= {name: str(hard.get(signal, omitted)) for name, signal in _SIGNALS.items()}
    if isinstance(soft, Mapping):
        values |= {f"soft_{name}": str(soft.get(signal)) for name, signal in _SIGNALS.items()}
    # Revisions from older versions of Fairlead were stored without validating these values.
    return EvictionThresholds(**{name: value for name, value in values.items() if _THRESHOLD.fullmatch(value)})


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
