"""Updates a context with the controller addresses that the metadata of a response lists. No I/O."""

from __future__ import annotations

from dataclasses import replace
from typing import Any, NamedTuple

from fairlead.client.contexts import Context
from fairlead_wire.protocol.endpoints import (
    ENDPOINTS_METADATA,
    ENROLLMENT_METADATA,
    FORMER_METADATA,
    HOLDERS_METADATA,
    TAKEOVER_METADATA,
    parse_addresses,
)
from fairlead_wire.util.hosts import join_address, split_address


class Announcement(NamedTuple):
    """The current and former fleet listeners, all enrollment listeners, and the holders' fleet listeners."""

    current: tuple[str, ...]
    former: tuple[str, ...] = ()
    enrollment: tuple[str, ...] = ()
    holders: tuple[str, ...] = ()


def read_announcement(metadata: Any) -> Announcement | None:
    """Return the addresses in the trailing metadata of a call, or None if it has none."""
    keys = (ENDPOINTS_METADATA, FORMER_METADATA, ENROLLMENT_METADATA, HOLDERS_METADATA)
    announcement = Announcement(*(parse_addresses(str(metadata.get(key) or "")) for key in keys))
    return announcement if announcement.current or announcement.holders or metadata.get(TAKEOVER_METADATA) else None


def list_candidates(context: Context) -> tuple[str, ...]:
    """Return the context's addresses in the order in which to try them. An `endpoint` that a user chose comes first."""
    return context.endpoints if context.endpoint in context.endpoints else (context.endpoint, *context.endpoints)


def list_takeover_candidates(context: Context) -> tuple[str, ...]:
    """Return the further addresses at which the context accepts only a controller that took over."""
    candidates = list_candidates(context)
    return tuple(address for address in context.takeover_endpoints if address not in candidates)


def pin_context(context: Context, endpoint: str) -> Context:
    """Return a context that connects only to this address, so that it cannot return to an old controller."""
    sso_endpoint = context.sso_endpoint
    if sso_endpoint:
        sso_endpoint = join_address(split_address(endpoint)[0], split_address(sso_endpoint)[1])
    return replace(
        context, endpoint=endpoint, endpoints=(), sso_endpoint=sso_endpoint, sso_endpoints=(), takeover_endpoints=()
    )


def apply_announcement(context: Context, announcement: Announcement, connected: str = "") -> Context:
    """Return the context with the announced addresses. `connected` is the address in use, or "" for a new context.

    A removed address remains a fallback while it is the one that works. Older clients read only `endpoint`, so a
    removed `endpoint` is replaced with the address in use. An `endpoint` that the fleet never listed is kept.
    """
    current, former, enrollment, holders = announcement
    holders = holders or context.takeover_endpoints  # a controller that has just started lists none
    if connected in list_takeover_candidates(context):
        context = pin_context(context, connected)
    context = replace(context, takeover_endpoints=holders)
    if not current:
        return context
    if not connected:
        endpoints, endpoint = (*current, *former), context.endpoint
    else:
        was_listed = {*context.endpoints, *former}
        endpoints = (*current, connected) if connected not in current and connected in was_listed else current
        endpoint = connected if context.endpoint not in current and context.endpoint in was_listed else context.endpoint
    sso_endpoints = enrollment if context.sso_endpoint else ()
    return replace(context, endpoint=endpoint, endpoints=endpoints, sso_endpoints=sso_endpoints)
