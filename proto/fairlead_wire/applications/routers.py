"""Relates Traefik's request counters to sites. No I/O.

Traefik counts by router. An Ingress has one router for each hostname, path and entry point. The routers of an HTTPRoute
serve all of its hostnames, so each of those hostnames is credited with all of the route's requests.

Traefik joins the parts of a name with hyphens, so routes in different namespaces can have the same router name. The
sites of such routes are not measured.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Mapping

from fairlead_wire.applications.objects import Route, Rule
from fairlead_wire.protocol.applications import ANY_HOST, RouterCounter, SiteRouters, list_router_keys

MAX_COUNTERS_BYTES = 8 * 1024 * 1024
"""The limit for the counters of one pod."""
MAX_SITE_ROUTERS = 2000
MAX_ROUTER_NAME_LENGTH = 1000
_COUNTER_OVERHEAD_BYTES = 30
_COUNTER = b"traefik_router_requests_total{"
_SAMPLE = re.compile(r'code="(\d+)".*,router="([^"@]+)@kubernetes(?:gateway)?".*\} (\d[\d.]*(?:e\+\d\d)?)$')
_WORD = re.compile(r"[^\W_]+")
_DIGEST = re.compile(r"-[0-9a-f]{20}$")
_DEFAULT_ENTRY_POINTS = ("web", "websecure")
_DEFAULT_BACKEND_ROUTER = "default-router"


def parse_counters(lines: Iterable[bytes]) -> list[RouterCounter]:
    """Return each router's requests and 5xx responses, from the lines of Prometheus' text format.

    Raises `ValueError` if there are too many, because an omitted router would seem to have no requests.
    """
    requests: Counter[str] = Counter()
    errors: Counter[str] = Counter()
    for line in lines:
        if line.startswith(_COUNTER) and (match := _SAMPLE.search(line.decode(errors="replace"))):
            code, router, value = match.groups()
            router = _DIGEST.sub("", router)
            count = int(float(value))
            requests[router] += count
            if 500 <= int(code) < 600:
                errors[router] += count
    routers = [router for router in requests if len(router) <= MAX_ROUTER_NAME_LENGTH]
    if sum(len(router.encode()) + _COUNTER_OVERHEAD_BYTES for router in routers) > MAX_COUNTERS_BYTES:
        raise ValueError(f"too many routers ({len(routers)})")
    return [RouterCounter(router, requests[router], errors[router]) for router in routers]


def list_site_routers(routes: Iterable[Route]) -> list[SiteRouters]:
    """Return the names of each site's routers. A site with an ambiguous name or too many names is omitted."""
    names: dict[tuple[str, str], set[str]] = defaultdict(set)
    namespaces: dict[str, set[str]] = defaultdict(set)
    for route in routes:
        namespace = route.key[0]
        if route.kind == "HTTPRoute":  # It also has routers if it has no Service.
            namespaces[_build_http_route_key(route)].add(namespace)
        for rule in route.rules:
            for name in _list_router_names(route, rule):
                names[rule.host, namespace].add(name)
                namespaces[name].add(namespace)
    ambiguous = set(_list_ambiguous_names(namespaces))
    return [
        SiteRouters(*site, tuple(sorted(routers)))
        for site, routers in sorted(names.items())
        if len(routers) <= MAX_SITE_ROUTERS and routers.isdisjoint(ambiguous)
    ]


def _list_ambiguous_names(namespaces: Mapping[str, set[str]]) -> Iterator[str]:
    """Yield the names that can match a router of another namespace. `namespaces` has the users of each name."""
    for name, users in namespaces.items():
        for key in list_router_keys(name):
            if len(users) > 1 or namespaces.get(key, users) != users:
                yield from (name, key)


def _build_http_route_key(route: Route) -> str:
    return _join_words("httproute", *route.key, "gw")


def _list_router_names(route: Route, rule: Rule) -> Iterator[str]:
    if route.kind == "HTTPRoute":
        yield _build_http_route_key(route)
        return
    names = [_DIGEST.sub("", _join_words(*route.key, rule.host, rule.path))]
    if rule.host == ANY_HOST and rule.path == "/":
        names.append(_DEFAULT_BACKEND_ROUTER)
    entry_points = route.entry_points or _DEFAULT_ENTRY_POINTS
    if len(entry_points) == 1:
        yield from names
    else:
        yield from (f"{prefix}-{name}" for prefix in _DEFAULT_ENTRY_POINTS for name in names)


def _join_words(*parts: str) -> str:
    return "-".join(_WORD.findall("-".join(parts)))
