"""Computes a node's disk reserve from a spec. `fairlead install --upgrade` runs this code locally."""

from __future__ import annotations

from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.plan.desired.eviction import compute_threshold_bytes, find_eviction_thresholds
from fairlead_wire.protocol.disk_margin import compute_margin_bytes


def compute_reserve_bytes(spec: ClusterConfig, pool_name: str, total_bytes: int, is_bounded: bool) -> int:
    """Return the space that the controller leaves free on a node, as in `DiskReserve`."""
    thresholds = find_eviction_thresholds(spec, pool_name, is_bounded).fit_disk(total_bytes)
    evicts_below = max(compute_threshold_bytes(item, total_bytes) for item in (thresholds.nodefs, thresholds.imagefs))
    return evicts_below + compute_margin_bytes(total_bytes)
