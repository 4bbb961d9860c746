"""The names and metadata of etcd snapshots. Field names match `snapshots.proto`."""

from __future__ import annotations

import re
from dataclasses import dataclass
from datetime import UTC, datetime

RELAY_TARGET = "snapshot/"
"""A relay to "snapshot/NAME" transfers the content of that snapshot file."""
RETAINED_SNAPSHOTS = 10
"""The number of most recent manual snapshots that stay on the nodes after they have been copied."""

# The cluster name, then the UTC date and time. It is used as a file name, so dots and slashes are not allowed.
_NAME_PATTERN = re.compile(r"(?P<cluster>[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?)-\d{8}-\d{6}")


@dataclass(frozen=True)
class Snapshot:
    """The metadata of a verified etcd snapshot.

    `hash` is etcd's hash of the content. `sha256` and `size_bytes` describe the file.
    """

    name: str
    sha256: str
    hash: int
    revision: int
    keys: int
    size_bytes: int
    created_ms: int
    etcd_version: str = ""


def build_snapshot_name(cluster: str, created_at: float) -> str:
    """Return the name of a snapshot of `cluster` that is created at the Unix time `created_at`."""
    return f"{cluster}-{datetime.fromtimestamp(created_at, UTC):%Y%m%d-%H%M%S}"


def parse_cluster_name(name: str) -> str:
    """Return the cluster name in a snapshot name, or an empty string if the name is invalid."""
    match = _NAME_PATTERN.fullmatch(name)
    return match["cluster"] if match else ""


def parse_snapshot_time(name: str) -> float:
    """Return the Unix time in a snapshot name, or 0 if the name has no valid date."""
    try:
        return datetime.fromisoformat(f"{'T'.join(name.split('-')[-2:])}Z").timestamp()
    except ValueError:
        return 0.0
