"""Admission policies that keep a tenant's Ingresses from sharing a Traefik key with another namespace.

`fairlead_wire.kubernetes.ingress_keys` describes the keys. Each key starts with its namespace, so two namespaces can
share a key only if the name of one extends the other, as `shop-admin` extends `shop`. Two policies cover both orders:

- The prefix policy reserves the keys that start with `shop-admin-` for that namespace. Its parameters are the live
  Namespaces, because most are not in the spec. It does not depend on other Ingresses, so concurrent writes cannot race.
- The collision policy rejects a key of `shop-admin` that an Ingress in `shop` had before the prefix was reserved. Its
  parameters are those Ingresses. A binding can read only one namespace, so each possible `shop` has a binding.

An update can keep the keys that the Ingress already has, so a new namespace blocks no deployment of its neighbor.

Traefik's `safeNaming` option does not cover Ingresses. The policies are never pruned: after the last policy with
Ingress parameters is deleted, an API server stops watching Ingresses until it restarts.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator

from fairlead_controller.plan.desired.addons import admission
from fairlead_controller.plan.desired.addons.tenant_rules import TENANT_LABEL
from fairlead_controller.plan.k8s_objects import Document
from fairlead_wire.kubernetes.ingress_keys import CLASS_ANNOTATION, DIGEST_PATTERN

PREFIX_POLICY = "fairlead-tenant-ingress-prefixes"
COLLISION_POLICY = "fairlead-tenant-ingress-collisions"
_GROUP = "networking.k8s.io"


def _split_words(text: str) -> str:
    """Return a CEL expression for the words of a string, which Traefik joins with single hyphens."""
    return rf"string({text}).findAll(r'[\pL\pN]+')"


def _list_keys(ingress: str) -> str:
    """Return a CEL expression for the keys of an Ingress, each with the kind and name of the object to rename."""

    def build_entry(kind: str, name: str, suffix: str = "''", more_words: str = "[]") -> str:
        words = _split_words(f"{ingress}.metadata.namespace + '-' + {name} + '-' + {suffix}")
        return f"{{'kind': '{kind}', 'name': string({name}), 'key': ({words} + {more_words}).join('-')}}"

    port = "p.backend.service.port"
    service = build_entry(
        "Service", "p.backend.service.name", f"string({port}.?name.orValue({port}.?number.orValue(0)))"
    )
    path_words = _split_words("p.?path.orValue('')") + f".filter(w, !w.matches('{DIGEST_PATTERN}'))"
    route = build_entry("Ingress", f"{ingress}.metadata.name", "r.?host.orValue('')", path_words)
    secret = build_entry("Secret", "t.secretName")
    return (
        f"({ingress}.spec.?rules.orValue([]).map(r, r.?http.?paths.orValue([]).map(p, has(p.backend.service), "
        f"[{service}, {route}])).flatten(2) + {ingress}.spec.?tls.orValue([]).map(t, has(t.secretName), {secret}))"
    )


def _get_class(ingress: str) -> str:
    return (
        f"{ingress}.spec.?ingressClassName.orValue({ingress}.metadata.?annotations[?'{CLASS_ANNOTATION}'].orValue(''))"
    )


def _get_prefix(namespace: str) -> str:
    return f"{_split_words(namespace)}.join('-') + '-'"


# Every class is checked, because an admin can create more classes for Traefik. A change of class can activate old keys.
_KEPT_KEYS = (
    f"oldObject != null && {_get_class('object')} == {_get_class('oldObject')} ? {_list_keys('oldObject')} : []"
)
_COMMON_VARIABLES = {"keys": _list_keys("object"), "kept": _KEPT_KEYS}
_REJECTED = "variables.conflicts.filter(k, !(k in variables.kept))"
_NO_CONFLICT = "size(variables.rejected) == 0"
_SUBJECT = (
    "'Traefik would identify ' + variables.rejected[0].kind + ' ' + variables.rejected[0].name + ' as ' + "
    "variables.rejected[0].key"
)
_RENAME = "'. Rename the ' + variables.rejected[0].kind"


def build(tenants: Collection[str]) -> Iterator[Document]:
    """Yield both policies with their bindings."""
    yield from _build_prefix_policy()
    yield from _build_collision_policy(tenants)


def _build_prefix_policy() -> Iterator[Document]:
    other = "params.metadata.name"
    # The collision policy covers a namespace that this one extends, except if they differ in repeated hyphens.
    can_own_keys = (
        f"{other}.split('-')[0] == request.namespace.split('-')[0] && "
        f"!(request.namespace + '-').startsWith({other} + '-')"
    )
    variables = {
        **_COMMON_VARIABLES,
        "hasTenant": f"[dyn(namespaceObject), dyn(params)].exists(n, n.metadata.?labels[?'{TENANT_LABEL}'].hasValue())",
        "prefix": _get_prefix(other),
        # After its namespace, the key of a Service has at least two words: a name and a port.
        "conflicts": "variables.keys.filter(k, k.key.startsWith(variables.prefix) && "
        "(k.kind != 'Service' || k.key.substring(size(variables.prefix)).contains('-')))",
        "rejected": _REJECTED,
    }
    message = (
        f"{_SUBJECT} + ', which can also belong to namespace ' + {other} + {_RENAME} + "
        "' so that this key does not start with ' + variables.prefix + ', or use an HTTPRoute'"
    )
    return admission.build_comparing_policy(
        PREFIX_POLICY,
        admission.build_match_constraints("ingresses", _GROUP),
        {"apiVersion": "v1", "kind": "Namespace"},
        when=can_own_keys,
        variables=variables,
        rule=(f"!variables.hasTenant || {_NO_CONFLICT}", message),
    )


def _build_collision_policy(tenants: Collection[str]) -> Iterator[Document]:
    other = "params.metadata.namespace"
    variables = {
        **_COMMON_VARIABLES,
        "prefix": _get_prefix("request.namespace"),
        "taken": f"{_list_keys('params')}.filter(k, k.key.startsWith(variables.prefix))",
        "conflicts": "variables.keys.filter(k, variables.taken.exists(t, t.kind == k.kind && t.key == k.key))",
        "rejected": _REJECTED,
    }
    message = f"{_SUBJECT} + ', which an Ingress in namespace ' + {other} + ' already uses' + {_RENAME}"
    return admission.build_comparing_policy(
        COLLISION_POLICY,
        admission.build_match_constraints("ingresses", _GROUP),
        {"apiVersion": f"{_GROUP}/v1", "kind": "Ingress"},
        when=f"request.namespace.startsWith({other} + '-')",
        variables=variables,
        rule=(f"size(variables.taken) == 0 || {_NO_CONFLICT}", message),
        namespaces=sorted({prefix for tenant in tenants for prefix in _list_name_prefixes(tenant)}),
    )


def _list_name_prefixes(namespace: str) -> Iterator[str]:
    """Yield a namespace's name and every name that it extends, such as `shop` and `shop-admin` for `shop-admin`."""
    words = namespace.split("-")
    for count, word in enumerate(words, start=1):
        if word:
            yield "-".join(words[:count])
