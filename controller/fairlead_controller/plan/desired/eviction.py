"""Finds the free disk space below which a node's kubelet evicts pods."""

from __future__ import annotations

import re
from collections.abc import Mapping
from dataclasses import dataclass
from decimal import Decimal

from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.plan.desired.pool_settings import merge_kubelet_options
from fairlead_controller.plan.desired.rendering import split_flag_list
from fairlead_controller.plan.quantities import PERCENTAGE_PATTERN, QUANTITY_PATTERN, parse_quantity

_THRESHOLD = re.compile(f"{QUANTITY_PATTERN}|{PERCENTAGE_PATTERN}")
_DISABLED = "100%"  # the kubelet ignores this threshold, like 0%


@dataclass(frozen=True)
class EvictionThresholds:
    """The kubelet's `nodefs.available` and `imagefs.available`, such as "10%" or "1Gi", with Kubernetes' defaults."""

    nodefs: str = "10%"
    imagefs: str = "15%"


DEFAULT_THRESHOLDS = EvictionThresholds()


def find_eviction_thresholds(config: ClusterConfig, pool_name: str) -> EvictionThresholds:
    """Return the hard eviction thresholds of a pool's nodes. The kubelet's flag replaces its whole configured map."""
    options = merge_kubelet_options(config, pool_name)
    flag_entries = [entry.partition("<") for entry in split_flag_list(options.args.get("eviction-hard", ""))]
    configured = {signal: value for signal, _, value in flag_entries} or options.config.get("evictionHard")
    if not isinstance(configured, Mapping):
        return DEFAULT_THRESHOLDS
    omitted = "0" if flag_entries or options.config.get("mergeDefaultEvictionSettings") is False else None
    values = {name: str(configured.get(f"{name}.available", omitted)) for name in ("nodefs", "imagefs")}
    # Revisions from older versions of Fairlead were stored without validating these values.
    return EvictionThresholds(**{name: value for name, value in values.items() if _THRESHOLD.fullmatch(value)})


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
