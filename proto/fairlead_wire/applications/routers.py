"""Relates Traefik's request counters to sites. No I/O.

Traefik counts by router. An Ingress has one router for each hostname, path and entry point. The routers of an HTTPRoute
serve all of its hostnames, so each of those hostnames is credited with all of the route's requests.
"""

from __future__ import annotations

import re
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator

from fairlead_wire.applications.objects import Route, Rule
from fairlead_wire.protocol.applications import ANY_HOST, RouterCounter, SiteRouters

MAX_ROUTERS = 10_000
"""The most routers that one pod reports."""
MAX_ROUTER_NAME_LENGTH = 1000
_COUNTER = b"traefik_router_requests_total{"
_SAMPLE = re.compile(r'code="(\d+)".*,router="([^"@]+)@kubernetes(?:gateway)?".*\} (\d[\d.]*(?:e\+\d\d)?)$')
_WORD = re.compile(r"[^\W_]+")
_DIGEST = re.compile(r"-[0-9a-f]{20}$")
_DEFAULT_ENTRY_POINTS = ("web", "websecure")
_DEFAULT_BACKEND_ROUTER = "default-router"


def parse_counters(lines: Iterable[bytes]) -> list[RouterCounter]:
    """Return each router's requests and 5xx responses, from the lines of Prometheus' text format."""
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
    return [RouterCounter(router, requests[router], errors[router]) for router in routers[:MAX_ROUTERS]]


def list_site_routers(routes: Iterable[Route]) -> list[SiteRouters]:
    """Return the names of each site's routers."""
    names: dict[tuple[str, str], set[str]] = defaultdict(set)
    for route in routes:
        for rule in route.rules:
            names[rule.host, route.key[0]].update(_list_router_names(route, rule))
    return [SiteRouters(*site, tuple(sorted(routers))) for site, routers in sorted(names.items())]


def _list_router_names(route: Route, rule: Rule) -> Iterator[str]:
    if route.kind == "HTTPRoute":
        yield _join_words("httproute", *route.key, "gw")  # The names of the Gateway and the rule follow.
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
