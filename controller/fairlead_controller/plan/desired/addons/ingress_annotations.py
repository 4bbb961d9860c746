"""The admission policies for fields that Traefik ignores: other controllers' annotations, and `appProtocol`.

An Ingress that relies on such annotations for access control would be open to everyone, so the API server rejects it.
The patterns are valid in both Python and CEL (RE2).
"""

from __future__ import annotations

import re
from collections.abc import Iterator

from fairlead_controller.plan.desired.addons import admission
from fairlead_controller.plan.k8s_objects import Document
from fairlead_wire.kubernetes.ingress_keys import CLASS_ANNOTATION, INGRESS_CLASS, is_served

_CONTROLLERS = (
    "(.*[.])?ingress[.]kubernetes[.]io",
    "(.*[.])?nginx[.](org|com)",
    "(.*[.])?haproxy[.](org|com)",
    "haproxy-ingress[.]github[.]io",
    "haproxy[.]router[.]openshift[.]io",
    "konghq[.]com",
    "k8s[.]apisix[.]apache[.]org",
    "ingress[.](pomerium|cilium)[.]io",
    "projectcontour[.]io",
    "higress[.]io",
    "zalando[.]org",
)
_FOREIGN = f"(?i)^(({'|'.join(_CONTROLLERS)})/|traefik[.](frontend|backend)[.])"
_TRAEFIK = "^traefik[.]ingress[.]kubernetes[.]io/(router|service)[.]"
_ACCESS_CONTROL = (
    "(?i)^(traefik[.]|.*/).*(auth|(white|black|allow|deny|block)-?list|source-?range|cidr|satisfy|jwt|oidc|client-ca|"
    "tls-verify-client|snippet|modsecurity|owasp|waf|app-protect|polic(y|ies)$|plugins|skipper-filter|allowed_)"
)
"""Snippets, plugins and policies count because they often contain the access rules."""

_ANNOTATIONS = "object.metadata.?annotations.orValue({})"
_IS_IGNORED = f"a.matches('{_FOREIGN}') && !a.matches('{_TRAEFIK}')"
_UNENFORCED = f"{_ANNOTATIONS}.filter(a, {_IS_IGNORED} && a.matches('{_ACCESS_CONTROL}'))"
_IGNORED = f"{_ANNOTATIONS}.filter(a, {_IS_IGNORED} && !a.matches('{_ACCESS_CONTROL}'))"
_IS_SERVED = (
    "!has(object.metadata.deletionTimestamp) && "
    f"object.spec.?ingressClassName.orValue({_ANNOTATIONS}[?'{CLASS_ANNOTATION}'].orValue('')) "
    f"in ['', '{INGRESS_CLASS}']"
)
_SCHEME = "traefik.ingress.kubernetes.io/service.serversscheme"
_ADDED_SCHEME = "fairlead.dev/added-serversscheme"
_IS_H2C = (
    "size(object.?spec.?ports.orValue([])) > 0 && object.spec.ports.all(p, "
    "p.?appProtocol.orValue('') == 'kubernetes.io/h2c' || (p.?appProtocol.orValue('') in ['grpc', 'h2c'] && "
    # Traefik connects to these ports with TLS.
    "p.?port.orValue(0) != 443 && !p.?name.orValue('').startsWith('https')))"
)
_UNPROTECTED_MESSAGE = (
    "Traefik does not enforce these annotations, so the Ingress would be open to everyone. Remove them, and use "
    "allowLists or forwardAuth of spec.addons.ingress in the cluster spec"
)


def build_policies() -> Iterator[Document]:
    """Yield admission policies that reject ignored access control annotations and warn about other ignored ones."""
    ingresses = admission.build_match_constraints("ingresses", "networking.k8s.io")
    yield from admission.build_forbidden_items_policy(
        "fairlead-ingress-access-control", ingresses, _IS_SERVED, _UNENFORCED, _UNPROTECTED_MESSAGE
    )
    warning = "Traefik ignores these annotations"
    yield from admission.build_forbidden_items_policy(
        "fairlead-ingress-annotations", ingresses, _IS_SERVED, _IGNORED, warning, "Warn"
    )


def build_protocol_policy() -> Iterator[Document]:
    """Yield the admission policy that translates a Service's `appProtocol` for gRPC into Traefik's annotation.

    The annotation applies to every port, so a Service with other protocols does not get it. A second annotation
    distinguishes it from the user's own.
    """
    needs_annotation = f"{_IS_H2C} && !('{_SCHEME}' in {_ANNOTATIONS})"
    is_added = f"{_ANNOTATIONS}[?'{_ADDED_SCHEME}'].orValue('-') == {_ANNOTATIONS}[?'{_SCHEME}'].orValue('')"
    is_outdated = f"!({_IS_H2C}) && {is_added}"
    paths = [f"/metadata/annotations/{name.replace('/', '~1')}" for name in (_SCHEME, _ADDED_SCHEME)]
    removals = ", ".join(f"JSONPatch{{op: 'remove', path: '{path}'}}" for path in paths)
    additions = ", ".join(f"JSONPatch{{op: 'add', path: '{path}', value: 'h2c'}}" for path in paths)
    annotations = f"{{'{_SCHEME}': 'h2c', '{_ADDED_SCHEME}': 'h2c'}}"
    patches = (
        f"!({_IS_H2C}) ? [{removals}] : has(object.metadata.annotations) ? [{additions}] : "
        f"[JSONPatch{{op: 'add', path: '/metadata/annotations', value: {annotations}}}]"
    )
    services = admission.build_match_constraints("services")
    return admission.build_patching_policy(
        "fairlead-ingress-app-protocol", services, f"({needs_annotation}) || ({is_outdated})", patches
    )


def find_unenforced_annotations(ingress: Document) -> list[str]:
    """Return the access control annotations of an existing Ingress that Traefik serves without enforcing them."""
    if not is_served(ingress):
        return []
    annotations = ingress["metadata"].get("annotations") or {}
    ignored = (name for name in annotations if re.search(_FOREIGN, name) and not re.search(_TRAEFIK, name))
    return sorted(name for name in ignored if re.search(_ACCESS_CONTROL, name))
