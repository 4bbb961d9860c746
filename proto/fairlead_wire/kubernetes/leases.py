"""Decides when a Kubernetes Lease may be taken over. No two clocks are compared, because they can differ."""

from __future__ import annotations

from typing import Any

from fairlead_wire.kubernetes.object_fields import get_field


def get_holder(lease: Any) -> str:
    """Return the identity in a Lease, or "" if the Lease is released or missing."""
    return str(get_field(lease, "spec", "holderIdentity") or "")


class LeaseWatch:
    """Remembers when one process first saw a Lease's resource `version`. `now` is that process's monotonic time."""

    def __init__(self) -> None:
        self.version = ""
        self._changed_at = 0.0

    def observe(self, lease: Any, now: float) -> None:
        """Record a Lease that was just read or written."""
        version = get_field(lease, "metadata", "resourceVersion") or ""
        if version != self.version:
            self.version = version
            self._changed_at = now

    def find_active_holder(self, lease: Any, now: float, seconds: float) -> str:
        """Observe a Lease, and return its holder, or "" if the Lease has not changed for `seconds`."""
        self.observe(lease, now)
        return get_holder(lease) if now - self._changed_at < seconds else ""
