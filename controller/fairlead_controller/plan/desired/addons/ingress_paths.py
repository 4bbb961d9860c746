"""Finds the Ingress paths that behave differently once Traefik matches prefixes by whole path elements.

A route's priority in Traefik is the length of its rule, and the rule of a strict prefix is longer.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from itertools import islice, product
from typing import NamedTuple

from fairlead_controller.model.impact import Impact, ImpactKind
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.impact_check import Objects, format_name
from fairlead_wire.kubernetes.ingress_keys import is_served
from fairlead_wire.kubernetes.object_fields import get_annotations, get_list
from fairlead_wire.protocol.acme import NAMESPACE as ACME_NAMESPACE

_ROUTER = "traefik.ingress.kubernetes.io/router"
_MAX_PATH_ELEMENTS = 32
_MAX_SHARED_REQUESTS = 10_000
"""Limits the combinations of hostnames with the paths of wildcard rules and rules without a host."""


class _Route(NamedTuple):
    ingress: str
    host: str
    path: str
    is_exact: bool
    annotations: Mapping[str, str]

    @property
    def is_changed(self) -> bool:
        return not self.is_exact and bool(self.path.strip("/"))

    def compute_priority(self, is_strict: bool) -> int:
        if (explicit := self.annotations.get(f"{_ROUTER}.priority", "")).isdecimal() and int(explicit[:19]):
            return int(explicit[:19])
        prefix = self.path.removesuffix("/")
        if is_strict and self.is_changed:
            rule = f'(Path("{prefix}") || PathPrefix("{prefix}/"))'
        else:
            rule = f'{"Path" if self.is_exact else "PathPrefix"}("{self.path}")'
        return len(f'Host("{self.host}") && {rule}' if self.host else rule)


def find_changed_routes(objects: Objects) -> Iterator[Impact]:
    """Yield one impact for all Ingresses with prefixes, and one for each path that loses middlewares or requests."""
    routes = list(_list_routes(objects))
    changed = [route for route in routes if route.is_changed]
    if not changed:
        return
    names = sorted({route.ingress for route in changed})
    message = (
        "Prefixes now match whole path elements, as Kubernetes specifies: /api matches /api/users, but no longer "
        f"/apiary. Check the paths of these Ingresses: {join_names(names)}."
    )
    yield Impact(ImpactKind.INGRESS_ROUTING_CHANGED, f"ingress/{names[0]}", message)
    for route in changed:
        if f"{_ROUTER}.middlewares" in route.annotations and not route.path.endswith("/"):
            message = (
                f"The middlewares of Ingress {route.ingress} no longer apply to paths such as {route.path}.php. If "
                "they restrict access to such a path, first add it to that Ingress."
            )
            yield Impact(ImpactKind.INGRESS_UNPROTECTED, f"ingress/{route.ingress}", message)
    yield from _find_moved_requests(routes)


def _find_moved_requests(routes: Sequence[_Route]) -> Iterator[Impact]:
    index: dict[tuple[str, str], list[_Route]] = {}
    for route in routes:
        index.setdefault((route.host, route.path.removesuffix("/")), []).append(route)
    hosts = sorted({route.host for route in routes})
    shared_paths = sorted({route.path for route in routes if route.is_changed and route.host[:1] in ("", "*")})
    requests = {(route.host, route.path) for route in routes}
    requests.update(islice(product(hosts, shared_paths), _MAX_SHARED_REQUESTS))
    for host, path in sorted(requests):
        elements = path.split("/")[:_MAX_PATH_ELEMENTS]
        parents = ["/".join(elements[:count]) for count in range(1, len(elements) + 1)]
        keys = product(dict.fromkeys((host, f"*.{host.partition('.')[2]}", "")), parents)
        matching = [route for key in keys for route in index.get(key, ()) if not route.is_exact or route.path == path]
        before = max(matching, key=lambda route: route.compute_priority(is_strict=False), default=None)
        after = max(matching, key=lambda route: route.compute_priority(is_strict=True), default=None)
        if before and after and before != after:
            message = (
                f"Requests for {host}{path} will go to the prefix {after.path} of Ingress {after.ingress}, because "
                f"Traefik prefers the longer rule. To keep them, add {path} to Ingress {before.ingress} with the "
                "pathType Prefix."
            )
            yield Impact(ImpactKind.INGRESS_ROUTING_CHANGED, f"ingress/{before.ingress}", message, outage=True)


def _list_routes(objects: Objects) -> Iterator[_Route]:
    for ingress in objects["ingresses"]:
        if not is_served(ingress) or ingress["metadata"]["namespace"] == ACME_NAMESPACE:
            continue
        for rule in get_list(ingress, "spec", "rules"):
            for item in get_list(rule, "http", "paths"):
                is_exact = item.get("pathType") == "Exact"
                host = rule.get("host") or ""
                yield _Route(format_name(ingress), host, item.get("path") or "/", is_exact, get_annotations(ingress))
