"""The upper bound of disk reserves, and the space that stays free in addition to a kubelet's eviction threshold."""

MAX_COUNTED_BYTES = 100 << 30
EVICTION_MARGIN_PERCENT = 2
MIN_MARGIN_BYTES = 128 << 20
OUT_OF_INODES = -1
"""The usable bytes of a disk that has too few free inodes."""


def bound_disk_bytes(total_bytes: int) -> int:
    """Return the size to which a default percentage refers. Pods do not write faster on a larger disk."""
    return min(total_bytes, MAX_COUNTED_BYTES)


def compute_margin_bytes(total_bytes: int) -> int:
    """Return the margin for the writes of databases and pods on a disk of this size."""
    return max(bound_disk_bytes(total_bytes) * EVICTION_MARGIN_PERCENT // 100, MIN_MARGIN_BYTES)
