"""Finds the Ingress paths that behave differently once Traefik matches prefixes by whole path elements."""

from __future__ import annotations

from collections.abc import Iterator
from typing import NamedTuple

from fairlead_controller.model.impact import Impact, ImpactKind
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.impact_check import Objects, format_name
from fairlead_wire.kubernetes.ingress_keys import is_served
from fairlead_wire.kubernetes.object_fields import get_annotations, get_list
from fairlead_wire.protocol.acme import NAMESPACE as ACME_NAMESPACE

_PRIORITY = "traefik.ingress.kubernetes.io/router.priority"
_MAX_PATH_ELEMENTS = 32


class _Path(NamedTuple):
    ingress: str
    host: str
    path: str
    is_exact: bool


def find_changed_routes(objects: Objects) -> Iterator[Impact]:
    """Yield one impact for all Ingresses with prefixes, and one for each Ingress that loses an exact path."""
    paths = list(_list_paths(objects))
    prefixes = {
        (item.host, item.path.rstrip("/")): item for item in paths if not item.is_exact and item.path.strip("/")
    }
    if names := sorted({item.ingress for item in prefixes.values()}):
        message = (
            "Prefixes now match whole path elements, as Kubernetes specifies: /api matches /api/users, but no longer "
            f"/apiary. Check the paths of these Ingresses: {join_names(names)}."
        )
        yield Impact(ImpactKind.INGRESS_ROUTING_CHANGED, f"ingress/{names[0]}", message)
    prioritized = {format_name(ingress) for ingress in objects["ingresses"] if _PRIORITY in get_annotations(ingress)}
    for exact in (item for item in paths if item.is_exact):
        elements = exact.path.split("/")[:_MAX_PATH_ELEMENTS]
        parents = ("/".join(elements[:count]) for count in range(2, len(elements) + 1))
        winners = (prefixes.get((exact.host, parent)) for parent in parents if _takes_over(parent, exact.path))
        if (winner := next(filter(None, winners), None)) and not prioritized & {exact.ingress, winner.ingress}:
            message = (
                f"Requests for {exact.host}{exact.path} will go to the prefix {winner.path} of Ingress "
                f"{winner.ingress}, because Traefik prefers the longer rule. In Ingress {exact.ingress}, change that "
                "path's pathType from Exact to Prefix."
            )
            yield Impact(ImpactKind.INGRESS_ROUTING_CHANGED, f"ingress/{exact.ingress}", message, outage=True)


def _takes_over(prefix: str, exact: str) -> bool:
    """Return whether a prefix outranks an exact path only with its strict rule. A rule's priority is its length."""
    strict_rule = f'(Path("{prefix}") || PathPrefix("{prefix}/"))'
    return len(f'PathPrefix("{prefix}")') < len(f'Path("{exact}")') <= len(strict_rule)


def _list_paths(objects: Objects) -> Iterator[_Path]:
    for ingress in objects["ingresses"]:
        if not is_served(ingress) or ingress["metadata"]["namespace"] == ACME_NAMESPACE:
            continue
        for rule in get_list(ingress, "spec", "rules"):
            for item in get_list(rule, "http", "paths"):
                is_exact = item.get("pathType") == "Exact"
                yield _Path(format_name(ingress), rule.get("host") or "", item.get("path") or "", is_exact)
