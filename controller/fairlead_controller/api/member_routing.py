"""Sends the calls of tenants' members to a servicer of their own, so that no handler branches on the caller."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from copy import copy
from typing import Any, TypeVar

from fairlead_controller.api.access import MEMBERS, RULES, get_caller

Servicer = TypeVar("Servicer")
Handler = Callable[[Any, Any], Awaitable[Any]]


def route_members(service: str, for_fleet: Servicer, for_members: object) -> Servicer:
    """Return a servicer that is `for_members` in the calls of members, and `for_fleet` in all others.

    `service` is the service's full name. The access rules decide which methods are routed, so a member never reaches a
    handler of `for_fleet`. Raises `AttributeError` if `for_members` lacks one. Each must return a single response.
    """
    router = copy(for_fleet)
    prefix = f"/{service}/"
    for method, rule in RULES.items():
        if method.startswith(prefix) and rule.roles & MEMBERS:
            name = method.removeprefix(prefix)
            setattr(router, name, _route_method(getattr(for_fleet, name), getattr(for_members, name)))
    return router


def _route_method(fleet_handler: Handler, member_handler: Handler) -> Handler:
    async def handle(request: Any, context: Any) -> Any:
        handler = member_handler if get_caller().tenant else fleet_handler
        return await handler(request, context)

    return handle
