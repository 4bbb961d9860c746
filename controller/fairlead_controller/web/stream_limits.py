"""Limits the event streams of tenants' members. Each stream occupies one of a listener's connections."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager

from fairlead_wire.security.identity import TenantScope

MAX_CONNECTIONS = 1000
MAX_TENANT_STREAMS = 25
MAX_MEMBER_STREAMS = MAX_CONNECTIONS // 2
"""The limit for all tenants together. The other connections remain for page loads and the fleet's users."""


class TooManyStreams(Exception):
    """A member's stream would exceed a limit."""


class StreamLimiter:
    """Counts the open streams of each tenant on one listener."""

    def __init__(self) -> None:
        self._counts: Counter[TenantScope] = Counter()

    @contextmanager
    def admit(self, tenant: TenantScope | None) -> Iterator[None]:
        """Count a member's stream while the block runs. Other users have no limit. Raises `TooManyStreams`."""
        if tenant is None:
            yield
            return
        if self._counts[tenant] >= MAX_TENANT_STREAMS or self._counts.total() >= MAX_MEMBER_STREAMS:
            raise TooManyStreams
        self._counts[tenant] += 1
        try:
            yield
        finally:
            self._counts -= Counter([tenant])
