"""The disk space that the controller and the agent leave free in addition to a kubelet's eviction threshold."""

EVICTION_MARGIN_PERCENT = 2
MIN_MARGIN_BYTES = 128 << 20
MAX_MARGIN_BYTES = 2 << 30
OUT_OF_INODES = -1
"""The usable bytes of a disk that has too few free inodes."""


def compute_margin_bytes(total_bytes: int) -> int:
    """Return the margin for the writes of databases and pods on a disk of this size."""
    margin = total_bytes * EVICTION_MARGIN_PERCENT // 100
    return min(max(margin, MIN_MARGIN_BYTES), MAX_MARGIN_BYTES)
