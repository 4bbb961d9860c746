"""Formats the records of static kubeconfigs."""

from __future__ import annotations

import shlex
from collections.abc import Sequence

from fairlead.api.v1.kubeconfigs_pb2 import IssuedKubeconfig
from fairlead_cli.render.tables import format_table
from fairlead_wire.display.formatting import format_local_time, format_time_ago, format_time_until, get_short_name

_ACCESS_BY_GROUP = {"fairlead:cluster-admins": "admin", "fairlead:readers": "read-only"}
MAX_REPORTED_KUBECONFIGS = 10


def format_kubeconfigs_table(entries: Sequence[IssuedKubeconfig], now: float, wide: bool) -> str:
    """Format the table of static kubeconfigs. The wide table adds the subject, the serial number and the CA."""
    headers = ("CLUSTER", "USER", "ACCESS", "STATE", "ISSUED", "EXPIRES", "REQUESTED BY")
    rows = [
        (
            get_short_name(entry.cluster),
            entry.user,
            _describe_access(entry),
            entry.state + (" (user revoked)" if entry.user_revoked else ""),
            format_time_ago(entry.create_time, now),
            format_time_until(entry.expire_time, now),
            entry.requester,
            *((entry.subject, entry.serial, entry.issuer) if wide else ()),
        )
        for entry in entries
    ]
    return format_table((*headers, "SUBJECT", "SERIAL", "CA KEY ID") if wide else headers, rows)


def format_remaining_kubeconfigs(entries: Sequence[IssuedKubeconfig], name: str, program: str) -> str:
    """Describe the static kubeconfigs that still work after the revocation of a user, the last to expire first."""
    latest = sorted(entries, key=lambda entry: -entry.expire_time.seconds)[:MAX_REPORTED_KUBECONFIGS]
    lines = [
        f"  {get_short_name(entry.cluster)}: {_describe_access(entry)} for {entry.user}, until "
        f"{format_local_time(entry.expire_time)}"
        for entry in latest
    ]
    if omitted := len(entries) - len(latest):
        lines.append(f"  and {omitted} more: run `{program} cluster kubeconfigs --user {shlex.quote(name)}`")
    return "\n".join(("These static kubeconfigs remain valid:", *lines, format_rotation_hint(entries, program)))


def format_rotation_hint(entries: Sequence[IssuedKubeconfig], program: str) -> str:
    """Return the commands that invalidate these kubeconfigs."""
    clusters = sorted({get_short_name(entry.cluster) for entry in entries})
    commands = "".join(f"\n  {program} cluster certs rotate {cluster} --ca cluster" for cluster in clusters)
    return f"To invalidate all static kubeconfigs of a cluster, rotate its CA:{commands}"


def _describe_access(entry: IssuedKubeconfig) -> str:
    """Return "admin", "read-only", "tenant NAME" or "group NAME,NAME"."""
    if not entry.groups:
        return " ".join(entry.subject.split(":")[:2])
    return _ACCESS_BY_GROUP.get(entry.groups[0], f"group {','.join(entry.groups)}")
