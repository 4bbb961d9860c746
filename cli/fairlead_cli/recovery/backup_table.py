"""Formats the coverage that `fairlead backup` shows. `now` is a Unix time."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import asdict
from typing import Any

from google.protobuf.timestamp_pb2 import Timestamp

from fairlead_cli.recovery.backup_coverage import Coverage, Gap
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.tables import format_table
from fairlead_wire.display.applications import describe_off_site_backup
from fairlead_wire.display.formatting import format_time_ago, get_short_name

_DATA_NAMES = {
    "controller": "Controller",
    "etcd": "Kubernetes objects",
    "volumes": "Volumes",
    "images": "Pushed images",
    "key": "Encryption key",
}
_NEVER_VERIFIED = ("controller", "images", "key")
_PLACES = {"s3": "S3", "this-machine": "this machine"}


def format_coverage(items: Sequence[Coverage], now: float) -> str:
    """Format a table with one row for each kind of data."""
    rows = [
        (
            _DATA_NAMES[item.kind],
            item.cluster,
            _describe_age(item, now),
            ", ".join(_PLACES.get(place) or get_short_name(place) for place in item.locations),
            _describe_verification(item, now),
            describe_off_site_backup(item.off_site, now) if item.off_site else "unknown",
        )
        for item in items
    ]
    return format_table(("DATA", "CLUSTER", "NEWEST BACKUP", "STORED", "VERIFIED", "OFF-SITE"), rows)


def format_gaps(gaps: Iterable[Gap]) -> str:
    """Format each distinct gap with its next step, or return "" if there is none."""
    lines = [f"  {gap.problem}\n    → {gap.next_step}" for gap in dict.fromkeys(gaps)]
    return "\n".join(("Not covered:", *lines)) if lines else ""


def convert_coverage(item: Coverage) -> dict[str, Any]:
    """Return the coverage as plain data for JSON or YAML output."""
    return {
        "kind": item.kind,
        "cluster": item.cluster,
        "backup_time": _convert_time(item.backup_time),
        "locations": [*item.locations],
        "verified": item.is_verified,
        "verified_backup_time": _convert_time(item.verified_backup_time),
        "off_site": to_plain(item.off_site) if item.off_site else None,
        "gaps": [*map(asdict, item.gaps)],
    }


def _convert_time(time: Timestamp | None) -> str | None:
    return time.ToJsonString() if time and time.seconds else None


def _describe_age(item: Coverage, now: float) -> str:
    if item.backup_time is None:
        return "manual" if item.kind == "key" else "unknown"
    return format_time_ago(item.backup_time, now) or "none"


def _describe_verification(item: Coverage, now: float) -> str:
    if item.kind in _NEVER_VERIFIED:
        return ""
    if item.is_verified:
        return "yes"
    if item.off_site and 0 < item.off_site.backed_up_items < item.off_site.total_items:
        return f"{item.off_site.backed_up_items} of {item.off_site.total_items}"
    if age := format_time_ago(item.verified_backup_time, now):
        return f"backup of {age}"
    return "no" if item.backup_time and item.backup_time.seconds else ""
