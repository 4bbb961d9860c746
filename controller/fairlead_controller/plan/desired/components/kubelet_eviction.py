"""Builds the kubelet's settings for the upper bound of its default disk thresholds."""

from __future__ import annotations

import math
from typing import Any

from fairlead_controller.plan.desired.context import NodeContext
from fairlead_controller.plan.desired.eviction import (
    compute_threshold_bytes,
    find_eviction_thresholds,
    has_bounded_thresholds,
)
from fairlead_controller.plan.desired.pool_settings import merge_kubelet_options
from fairlead_wire.protocol.disk_margin import MAX_COUNTED_BYTES

_IMAGE_GC_TARGET = "20%"
"""The kubelet deletes unused images until this much is free (imageGCLowThresholdPercent)."""
_IMAGE_GC_OPTIONS = frozenset(
    {"imageGCHighThresholdPercent", "imageGCLowThresholdPercent", "image-gc-high-threshold", "image-gc-low-threshold"}
)


def build_eviction_config(node: NodeContext) -> dict[str, Any]:
    """Return the kubelet's settings that bound the default thresholds. A node with small disks needs none."""
    config = node.cluster.spec.spec
    facts = node.facts
    thresholds = find_eviction_thresholds(config, node.pool, has_bounded_thresholds(node.edition, facts))
    image_bytes = (facts.docker_disk_gib if node.runtime == "docker" else facts.containerd_disk_gib) << 30
    hard = {
        f"{name}.available": getattr(thresholds.fit_disk(total_bytes), name)
        for name, total_bytes in (("nodefs", facts.kubelet_disk_gib << 30), ("imagefs", image_bytes))
        if name in thresholds.bounded and total_bytes > MAX_COUNTED_BYTES
    }
    settings: dict[str, Any] = {"evictionHard": hard} if hard else {}
    options = merge_kubelet_options(config, node.pool)
    given = {*options.config, *(flag.replace("_", "-") for flag in options.args)}
    if "imagefs.available" in hard and _IMAGE_GC_OPTIONS.isdisjoint(given):
        settings |= _build_image_gc_config(thresholds.imagefs, image_bytes)
    return settings


def _build_image_gc_config(threshold: str, total_bytes: int) -> dict[str, int]:
    """Return the whole percentages with which the kubelet deletes unused images before it evicts pods.

    The kubelet rounds the usage up, and 100 would disable the garbage collection.
    """
    start_percent = max(100 * compute_threshold_bytes(threshold, MAX_COUNTED_BYTES) // total_bytes, 1)
    target_percent = math.ceil(100 * compute_threshold_bytes(_IMAGE_GC_TARGET, MAX_COUNTED_BYTES) / total_bytes)
    return {
        "imageGCHighThresholdPercent": 100 - start_percent,
        "imageGCLowThresholdPercent": 100 - max(target_percent, start_percent + 1),
    }
