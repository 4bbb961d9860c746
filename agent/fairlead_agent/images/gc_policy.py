"""Decides which of the images that the agent fetched can be removed. No I/O.

Images that a user loaded are never removed. The index contains only images that the agent fetched, each with the time
at which it was last needed.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from dataclasses import dataclass

RETENTION_SECONDS = 7 * 86_400.0
"""How long an image is kept after its last use. A rollback needs no pull for a week after an upgrade."""
DISK_PRESSURE_RETENTION_SECONDS = 3600.0
"""The retention on a nearly full disk. It is long enough for a prefetched image to last until its rollout starts."""
DISK_PRESSURE_THRESHOLD = 0.85
"""The disk usage at which the kubelet starts to remove images (imageGCHighThresholdPercent).

The agent frees space first. Like the kubelet's threshold, it counts at most `MAX_COUNTED_BYTES` of the disk.
"""

LastUsed = Mapping[str, float]
"""Maps a full image reference to the Unix time of its last use."""


@dataclass(frozen=True)
class ImageUsage:
    """The full references of the images that are needed, and the used fraction of Docker's disk from 0 to 1."""

    needed: Collection[str]
    disk_share: float = 0.0


def refresh_last_used(last_used: LastUsed, needed: Collection[str], now: float) -> dict[str, float]:
    """Return the last-use times by image, with those of the `needed` images set to `now`.

    Untracked images are not added.
    """
    return {
        reference: now if reference in needed else min(timestamp, now) for reference, timestamp in last_used.items()
    }


def list_expired_images(last_used: LastUsed, usage: ImageUsage, now: float) -> tuple[str, ...]:
    """Return the images that can be removed, least recently used first. Setting the clock back expires no image."""
    retention = DISK_PRESSURE_RETENTION_SECONDS if usage.disk_share >= DISK_PRESSURE_THRESHOLD else RETENTION_SECONDS
    expired = [
        (timestamp, reference)
        for reference, timestamp in last_used.items()
        if now - timestamp > retention and reference not in usage.needed
    ]
    return tuple(reference for _, reference in sorted(expired))
