"""Parses a host's routes for the agent's inspection and for `fairlead install`. No I/O."""

from __future__ import annotations

import json
from collections.abc import Iterator
from ipaddress import ip_network
from typing import Any

from fairlead_wire.protocol.inspection import Route


def parse_routes(routes_json: str, addresses_json: str) -> tuple[Route, ...]:
    """Return the host's non-default routes, plus a host route for each host address that none of them covers.

    The inputs are the output of `ip -j route show table all` and `ip -j address`, for one address family.
    """
    table_routes = tuple(dict.fromkeys(_iter_table_routes(json.loads(routes_json or "[]"))))
    unrouted = (
        address
        for address in _iter_address_routes(json.loads(addresses_json or "[]"))
        if not _is_covered(address, table_routes)
    )
    return table_routes + tuple(dict.fromkeys(unrouted))


def _iter_table_routes(entries: list[dict[str, Any]]) -> Iterator[Route]:
    """Yield the routes in `ip route` output, except default, local and throw routes."""
    for route in entries:
        destination = str(route.get("dst", "default"))
        if (
            destination not in ("default", "0.0.0.0/0")
            and route.get("table") != "local"
            and route.get("type") != "throw"
        ):
            yield Route(_to_cidr(destination), str(route.get("dev", route.get("type", ""))))


def _iter_address_routes(links: list[dict[str, Any]]) -> Iterator[Route]:
    """Yield a host route for each address in `ip address` output."""
    for link in links:
        for address in link.get("addr_info", ()):
            yield Route(_to_cidr(str(address["local"])), str(link["ifname"]))


def _is_covered(address: Route, table_routes: tuple[Route, ...]) -> bool:
    """Return whether a host address lies within one of the routes of its network interface."""
    host = ip_network(address.destination).network_address
    return any(route.device == address.device and host in ip_network(route.destination) for route in table_routes)


def _to_cidr(destination: str) -> str:
    """Append /32 or /128 to a destination that has no prefix length."""
    return destination if "/" in destination else str(ip_network(destination))
