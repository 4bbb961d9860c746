"""Updates a context with the controller addresses that the metadata of a response lists. No I/O."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, NamedTuple

from fairlead.client.contexts import Context
from fairlead_wire.protocol.endpoints import ENDPOINTS_METADATA, ENROLLMENT_METADATA, FORMER_METADATA, parse_addresses


class Announcement(NamedTuple):
    """The fleet's current and former fleet listeners, and all its enrollment listeners."""

    current: tuple[str, ...]
    former: tuple[str, ...] = ()
    enrollment: tuple[str, ...] = ()


def read_announcement(metadata: Any) -> Announcement | None:
    """Return the addresses in the trailing metadata of a call, or None if it has none."""
    keys = (ENDPOINTS_METADATA, FORMER_METADATA, ENROLLMENT_METADATA)
    announcement = Announcement(*(parse_addresses(str(metadata.get(key) or "")) for key in keys))
    return announcement if announcement.current else None


def list_candidates(context: Context) -> tuple[str, ...]:
    """Return the context's addresses in the order in which to try them. An `endpoint` that a user chose comes first."""
    return context.endpoints if context.endpoint in context.endpoints else (context.endpoint, *context.endpoints)


def apply_announcement(context: Context, announcement: Announcement, connected: str = "") -> Context:
    """Return the context with the announced addresses. `connected` is the address in use, or "" for a new context.

    A removed address remains a fallback while it is the one that works. Older clients read only `endpoint`, so a
    removed `endpoint` is replaced with the address in use. An `endpoint` that the fleet never listed is kept.
    """
    current, former, enrollment = announcement
    if not connected:
        endpoints, endpoint = (*current, *former), context.endpoint
    else:
        was_listed = {*context.endpoints, *former}
        endpoints = (*current, connected) if connected not in current and connected in was_listed else current
        endpoint = connected if context.endpoint not in current and context.endpoint in was_listed else context.endpoint
    sso_endpoints = enrollment if context.sso_endpoint else ()
    return replace(context, endpoint=endpoint, endpoints=endpoints, sso_endpoints=sso_endpoints)
