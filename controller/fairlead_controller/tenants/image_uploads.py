"""Tracks the blobs that tenants have uploaded and that none of their images references yet. No I/O.

An upload is *running* until its blob is stored, and then *pending* until an image references it. A tenant's running
and pending uploads together never exceed its quota: a new upload displaces the oldest pending ones. The records are
only in memory. After a restart, a push sends those blobs again, and garbage collection deletes the unused ones.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Set
from contextlib import contextmanager

from fairlead_wire.display.formatting import format_size
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.reasons import Reason

MAX_PENDING = 1000
QUOTA_HINT = "ask a fleet admin to raise the tenant's `images` in the cluster spec"


class TenantUploads:
    """The running and pending uploads, by tenant."""

    def __init__(self) -> None:
        self._running: dict[str, list[tuple[str, int]]] = defaultdict(list)
        self._pending: dict[str, dict[str, int]] = defaultdict(dict)

    def get_pending(self, tenant: str) -> Set[str]:
        """Return the digests of a tenant's pending uploads."""
        return self._pending[tenant].keys()

    def list_digests(self) -> set[str]:
        """Return the digests of all tenants' running and pending uploads."""
        running = {digest for uploads in self._running.values() for digest, _ in uploads}
        return running.union(*self._pending.values())

    def forget(self, tenant: str, digests: Iterable[str]) -> None:
        """Stop counting pending uploads, because an image references them."""
        for digest in digests:
            self._pending[tenant].pop(digest, None)

    @contextmanager
    def track(self, tenant: str, digest: str, size: int, quota_bytes: int) -> Iterator[list[str]]:
        """Count an upload that the block stores, and yield the digests that it displaces.

        Raises `Invalid` or `Refused`.
        """
        if size < 0:
            raise Invalid(f"Invalid blob size: {size} bytes.", "Upload the blob again.")
        running = self._running[tenant]
        pending = self._pending[tenant]
        free_bytes = quota_bytes - size - sum(other for _, other in running)
        if free_bytes < 0:
            raise Refused(
                f"The running uploads exceed the image quota of tenant {tenant} ({format_size(quota_bytes) or 0}).",
                f"Push one image at a time, use smaller layers, or {QUOTA_HINT}.",
                reason=Reason.IMAGE_QUOTA_EXCEEDED,
            )
        displaced = []
        while len(pending) >= MAX_PENDING or sum(pending.values()) > free_bytes:
            displaced.append(next(iter(pending)))
            del pending[displaced[-1]]
        running.append((digest, size))
        try:
            yield displaced
            pending[digest] = size
        finally:
            running.remove((digest, size))
