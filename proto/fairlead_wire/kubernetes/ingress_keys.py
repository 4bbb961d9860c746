"""Finds Ingresses of different namespaces that Traefik cannot distinguish. No I/O.

Traefik stores the backends, routes and certificates of all Ingresses under keys that join the namespace and other names
with hyphens. Service `admin-api` in `shop` therefore has the same key as Service `api` in `shop-admin`, and Traefik
uses one of them for both. The admission policies of tenants compute the same keys in CEL.
"""

from __future__ import annotations

import re
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

INGRESS_CLASS = "traefik"
CLASS_ANNOTATION = "kubernetes.io/ingress.class"
DIGEST_PATTERN = "^[0-9a-f]{20}$"
"""Traefik appends a digest to equal route keys within an Ingress. A path can imitate it, so such words are ignored."""
REMEDY = "Rename one of the two objects."
_WORD = re.compile(r"[^\W_]+")
_EFFECTS = {
    "Service": "the hostnames of each can serve the other's application",
    "Ingress": "a route of one replaces a route of the other",
    "Secret": "only one of their certificates is served",
}


@dataclass(frozen=True, order=True)
class KeyUse:
    """The Service, Ingress or Secret from whose name an Ingress derives a key."""

    namespace: str
    ingress: str
    kind: str
    name: str

    def __str__(self) -> str:
        subject = f"{self.kind} {self.namespace}/{self.name}"
        return subject if self.kind == "Ingress" else f"{subject} (Ingress {self.ingress})"


@dataclass(frozen=True, order=True)
class Collision:
    """Two objects in different namespaces that have the same key."""

    first: KeyUse
    second: KeyUse

    def describe(self) -> str:
        """Return a sentence with both objects and the effect on their visitors."""
        return f"Traefik cannot distinguish {self.first} from {self.second}, so {_EFFECTS[self.first.kind]}."


class KeyIndex:
    """Collects the keys of Ingresses, so that a caller need not keep all pages of a list."""

    def __init__(self, ingresses: Iterable[Mapping[str, Any]] = ()) -> None:
        self._uses: dict[tuple[str, str], set[KeyUse]] = defaultdict(set)
        self.add(ingresses)

    def add(self, ingresses: Iterable[Mapping[str, Any]]) -> None:
        """Add Ingresses from the API server. Those of other ingress controllers are ignored."""
        for ingress in filter(is_served, ingresses):
            metadata = ingress["metadata"]
            for kind, name, words in _list_keys(ingress):
                use = KeyUse(metadata["namespace"], metadata["name"], kind, name)
                self._uses[kind, "-".join(words)].add(use)

    def list_collisions(self) -> list[Collision]:
        """Return, for each key, the collisions of its first use with the uses in other namespaces."""
        collisions: set[Collision] = set()
        for uses in self._uses.values():
            first = min(uses)
            collisions.update(Collision(first, use) for use in uses if use.namespace != first.namespace)
        return sorted(collisions)


def find_reserved_keys(ingress: Mapping[str, Any], namespaces: Iterable[str]) -> Iterator[tuple[KeyUse, str]]:
    """Yield each key of an Ingress that can also belong to one of these namespaces, together with that namespace."""
    own = ingress["metadata"]["namespace"]
    for other in namespaces:
        if other.partition("-")[0] != own.partition("-")[0] or f"{own}-".startswith(f"{other}-"):
            continue
        prefix = _WORD.findall(other)
        for kind, name, words in _list_keys(ingress):
            min_own_words = 2 if kind == "Service" else 1  # a Service has a name and a port
            if words[: len(prefix)] == prefix and len(words) >= len(prefix) + min_own_words:
                yield KeyUse(own, ingress["metadata"]["name"], kind, name), other


def is_served(ingress: Mapping[str, Any]) -> bool:
    """Return whether an Ingress has the class of the ingress add-on, or no class."""
    annotations = ingress["metadata"].get("annotations") or {}
    return ingress["spec"].get("ingressClassName", annotations.get(CLASS_ANNOTATION, "")) in ("", INGRESS_CLASS)


def _list_keys(ingress: Mapping[str, Any]) -> Iterator[tuple[str, str, list[str]]]:
    """Yield the kind, the name and the words of each key. Default and resource backends have no such key."""
    namespace = ingress["metadata"]["namespace"]
    name = ingress["metadata"]["name"]
    for rule in ingress["spec"].get("rules") or ():
        for path in rule.get("http", {}).get("paths") or ():
            if service := path["backend"].get("service"):
                port = service["port"].get("name") or service["port"].get("number")
                yield "Service", service["name"], _WORD.findall(f"{namespace}-{service['name']}-{port}")
                words = _WORD.findall(f"{namespace}-{name}-{rule.get('host', '')}")
                words += (word for word in _WORD.findall(path.get("path", "")) if not re.match(DIGEST_PATTERN, word))
                yield "Ingress", name, words
    for entry in ingress["spec"].get("tls") or ():
        if secret := entry.get("secretName"):
            yield "Secret", secret, _WORD.findall(f"{namespace}-{secret}")
