"""Formats etcd snapshots as text."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence

from fairlead.api.v1 import snapshots_pb2
from fairlead_cli.render.tables import format_table
from fairlead_wire.display.formatting import format_size, format_time_ago, get_short_name

NO_SNAPSHOTS = "No etcd snapshots found. Run `fairlead backup snapshot create CLUSTER` to create one."
_HEADERS = ("NAME", "NODE", "CREATED", "KIND", "COPIES", "VERIFIED", "OBJECTS", "REVISION", "SIZE")
_WIDE_HEADERS = ("KEYS", "KUBERNETES", "ETCD", "HASH", "SHA-256")
_PLACES = {"controller": "on the controller", "s3": "in S3"}


def format_snapshots_table(
    snapshots: Sequence[snapshots_pb2.Snapshot], now: float, wide: bool = False, unreachable_nodes: Collection[str] = ()
) -> str:
    """Format the table of etcd snapshots, or a hint if there is no snapshot."""
    if not snapshots:
        return NO_SNAPSHOTS
    headers = (*_HEADERS, *_WIDE_HEADERS) if wide else _HEADERS
    return format_table(
        headers, [_format_row(snapshot, now, unreachable_nodes)[: len(headers)] for snapshot in snapshots]
    )


def format_places(copies: Iterable[snapshots_pb2.SnapshotCopy]) -> str:
    """Format where copies are stored, such as "on node web-1, on the controller and in S3"."""
    places = [
        f"on node {get_short_name(copy.node)}" if copy.node else _PLACES.get(copy.location, f"in {copy.location}")
        for copy in copies
    ]
    return " and ".join(filter(None, (", ".join(places[:-1]), *places[-1:])))


def _format_row(snapshot: snapshots_pb2.Snapshot, now: float, unreachable_nodes: Collection[str]) -> tuple[str, ...]:
    locations = [copy.location for copy in snapshot.copies if copy.node not in unreachable_nodes]
    if snapshot.copies and not locations:
        locations = ["unreachable"]
    verification = snapshot.verification
    has_passed = snapshot.HasField("verification") and not verification.failure
    return (
        get_short_name(snapshot.name),
        get_short_name(snapshot.node),
        format_time_ago(snapshot.create_time, now),
        snapshot.kind,
        ",".join(dict.fromkeys(locations)),
        "failed" if verification.failure else format_time_ago(verification.time, now) or "never",
        str(verification.objects) if has_passed else "",
        str(snapshot.revision or ""),
        format_size(snapshot.size_bytes),
        str(snapshot.keys or ""),
        snapshot.kubernetes_version,
        snapshot.etcd_version,
        f"{snapshot.hash:08x}" if snapshot.hash else "",
        snapshot.sha256[:12],
    )
