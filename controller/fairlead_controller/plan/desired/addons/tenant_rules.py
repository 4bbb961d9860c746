"""The admission policies that restrict tenants in addition to Pod Security."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.addons import INGRESS, get_enabled_addons
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.edition import Edition
from fairlead_controller.plan.desired.addons.admission import (
    Validation,
    build_match_constraints,
    build_mutating_policy,
    build_validating_policy,
)
from fairlead_controller.plan.desired.addons.ingress import GATEWAY_GROUP
from fairlead_controller.plan.desired.addons.released_tenant_messages import RELEASED_MESSAGES
from fairlead_controller.plan.desired.objects import CONTROL_PLANE_LABEL
from fairlead_controller.plan.k8s_objects import (
    RBAC,
    Document,
)
from fairlead_wire.images.tenant_names import TENANT_DOMAIN

ADMINS_BINDING = "tenant-admins"
TENANT_LABEL, RUNTIME_LABEL = "fairlead.dev/tenant", "fairlead.dev/runtime"
"""Labels of a tenant's namespace, which the tenant cannot change."""
TLS_SECRETS_LABEL = "fairlead.dev/tls-secrets"
"""A label that is "true" on the namespace of a tenant with `tlsSecrets`."""
DOMAINS_ANNOTATION = "fairlead.dev/domains"
"""An annotation of a tenant's namespace, with a comma-separated list of domains."""


_DOMAINS = f"namespaceObject.metadata.annotations['{DOMAINS_ANNOTATION}']"
_RUNTIME = f"namespaceObject.metadata.labels[?'{RUNTIME_LABEL}'].orValue('')"
ALLOWED_VOLUME_TYPES = (
    "persistentVolumeClaim",
    "ephemeral",
    "emptyDir",
    "configMap",
    "secret",
    "projected",
    "downwardAPI",
)
_NEW_PODS: tuple[Validation, ...] = (
    ("!has(object.spec.nodeName)", "tenant pods cannot set nodeName (use nodeSelector)"),
    (
        "!object.spec.?priorityClassName.orValue('').startsWith('system-')",
        "tenant pods cannot use a system PriorityClass (remove priorityClassName)",
    ),
    (
        f"object.spec.?volumes.orValue([]).all(v, {' || '.join(f'has(v.{kind})' for kind in ALLOWED_VOLUME_TYPES)})",
        "tenant pods cannot use this volume type (use a persistentVolumeClaim)",
    ),
    (
        f"object.spec.?runtimeClassName.orValue('') == {_RUNTIME}",
        "the cluster spec sets the RuntimeClass of tenant pods (remove runtimeClassName)",
    ),
)
_PODS: tuple[Validation, ...] = (
    (
        f"object.spec.?tolerations.orValue([]).all(t, !(t.?key.orValue('') in ['', '{CONTROL_PLANE_LABEL}']))"
        " || (oldObject != null && object.spec.tolerations == oldObject.spec.?tolerations.orValue([]))",
        "tenant pods cannot run on control plane nodes (remove the toleration that allows it)",
    ),
)
_SERVICES: tuple[Validation, ...] = (
    ("object.spec.type != 'NodePort'", "tenants cannot create NodePort Services (use an Ingress or a LoadBalancer)"),
    ("!has(object.spec.externalIPs)", "tenants cannot set externalIPs (use a LoadBalancer Service)"),
)


def _build_tenant_host_check(host: str) -> str:
    """Return a CEL expression that checks whether `host` is within one of the tenant's domains."""
    return f"{_DOMAINS}.split(',').exists(d, d != '' && ('.' + {host}).endsWith('.' + d))"


_FOREIGN_HOST_MESSAGE = "each rule must have a host that is within the tenant's `domains` in the cluster spec"
_FOREIGN_TLS_HOST_MESSAGE = "a tenant's TLS hosts must be in its `domains` in the cluster spec"
_ALLOWED_DOMAINS = f"' (allowed: ' + ({_DOMAINS} == '' ? 'none' : {_DOMAINS}.replace(',', ', ')) + ')'"
_DETAILS = dict.fromkeys((_FOREIGN_HOST_MESSAGE, _FOREIGN_TLS_HOST_MESSAGE), _ALLOWED_DOMAINS)
_ALLOWED_TRAEFIK_ANNOTATIONS = (
    "['traefik.ingress.kubernetes.io/router.entrypoints', 'traefik.ingress.kubernetes.io/router.tls']"
)
_TENANT_HOSTS: Validation = (
    "!has(object.spec.defaultBackend) && object.spec.?rules.orValue([]).all(r, "
    f"has(r.host) && {_build_tenant_host_check('r.host')})",
    _FOREIGN_HOST_MESSAGE,
)
_LEGACY_INGRESSES: tuple[Validation, ...] = (
    _TENANT_HOSTS,
    (
        f"object.metadata.?annotations.orValue({{}}).all(a, "
        f"!a.startsWith('traefik.') || a in {_ALLOWED_TRAEFIK_ANNOTATIONS})",
        "tenants can use only the Traefik annotations router.entrypoints and router.tls",
    ),
)
"""For revisions from before `Edition.STRICTER_ADDONS`."""
_INGRESSES: tuple[Validation, ...] = (
    _TENANT_HOSTS,
    (
        f"object.spec.?tls.orValue([]).all(t, t.?hosts.orValue([]).all(h, {_build_tenant_host_check('h')}))",
        _FOREIGN_TLS_HOST_MESSAGE,
    ),
    (
        f"object.metadata.?annotations.orValue({{}}).all(a, "
        f"!a.startsWith('traefik.') || a in {_ALLOWED_TRAEFIK_ANNOTATIONS} || "
        "(a == 'traefik.ingress.kubernetes.io/router.middlewares' && "
        "object.metadata.annotations[a].split(',').all(m, m.trim().matches('^(allow|auth)-[a-z0-9-]+@file$'))))",
        "a tenant can use Traefik's annotations router.entrypoints, router.tls and router.middlewares, the last only "
        "with the allowLists and forwardAuth of the cluster spec",
    ),
)
# Traefik selects among the certificates of all namespaces by the names in them, and ignores `tls[].hosts`. A policy
# cannot read a certificate, so it rejects the reference. Gateways need no rule, because tenants cannot create them.
_NO_NEW_TLS_SECRETS: Validation = (
    f"namespaceObject.metadata.labels[?'{TLS_SECRETS_LABEL}'].orValue('') == 'true' || "
    # Agents apply the manifests of the spec as members of this group. The plan warns about those Ingresses.
    "'system:masters' in request.userInfo.groups || "
    "object.spec.?tls.orValue([]).all(t, t.?secretName.orValue('') == '' || "
    # Rejecting updates of an existing reference would protect nothing, because Traefik already loads that Secret.
    "(oldObject != null && oldObject.spec.?tls.orValue([]).exists(o, o.?secretName.orValue('') == t.secretName)))",
    "a tenant cannot set tls.secretName; remove it to get an automatic certificate from ingress.acme, or ask a cluster "
    "admin to set the tenant's `tlsSecrets: true` in the cluster spec",
)
_ROUTES: tuple[Validation, ...] = (
    (
        "size(object.spec.?hostnames.orValue([])) > 0 && object.spec.hostnames.all(h, "
        f"{_build_tenant_host_check('h')})",
        _FOREIGN_HOST_MESSAGE,
    ),
    (
        "object.spec.?rules.orValue([]).all(r, r.?backendRefs.orValue([]).all(b, b.kind == 'Service'))",
        "the backendRefs of a tenant's route must be Services",
    ),
)
# A TraefikService can name the backend of any Ingress or route, and the mirrored requests would skip its allow list.
_MIRRORS: Validation = (
    "object.spec.?rules.orValue([]).all(r, ([r] + r.?backendRefs.orValue([])).all(o, o.?filters.orValue([]).all(f, "
    "f.?requestMirror.?backendRef.?kind.orValue('Service') == 'Service')))",
    "the backendRef of a tenant's RequestMirror filter must be a Service",
)
# Other providers have the filters and the TLS settings of all namespaces' routes. Traefik ignores the case of the keys.
_SERVICE_REFERENCES: Validation = (
    "object.metadata.?annotations.orValue({}).all(a, value, "
    "!a.matches('(?i)^traefik[.]ingress[.]kubernetes[.]io/service[.](middlewares|serverstransport)') || "
    "value.split(',').all(m, m.trim().endsWith('@file')) || "
    "(oldObject != null && oldObject.metadata.?annotations[?a].orValue('') == value))",
    "Traefik's annotations service.middlewares and service.serverstransport can refer to other namespaces; remove "
    "them, or use only the allowLists and forwardAuth of the cluster spec",
)

_MEMORY_LIMITS: Validation = (
    "(object.spec.containers + object.spec.?initContainers.orValue([])).all(c, "
    "quantity(string(c.?resources.?limits.?memory.orValue('0'))).isGreaterThan(quantity('0')))",
    "a memory limit of 0 means no limit; set a limit above 0, or leave it out for the default",
)
IS_NOT_CLUSTER_ADMIN = (
    "!request.userInfo.username.startsWith('system:serviceaccount:kube-system:') && "
    f"!authorizer.group('{RBAC}').resource('clusterrolebindings').check('create').allowed()"
)
_ROLE_BINDINGS: tuple[Validation, ...] = (
    (
        "object.?subjects.orValue([]).all(s, s.kind == 'ServiceAccount' && "
        "s.?namespace.orValue('') in ['', request.namespace])",
        "a tenant can grant roles only to its own service accounts; list users in `admins` in the cluster spec",
    ),
    # A finalizer on this binding would keep its rights in place after the tenant is removed.
    (f"object.metadata.name != '{ADMINS_BINDING}'", "this RoleBinding is managed by Fairlead; choose another name"),
)
_MAX_TOKEN_SECONDS = 3600
_TOKENS: Validation = (
    f"object.spec.?expirationSeconds.orValue({_MAX_TOKEN_SECONDS}) <= {_MAX_TOKEN_SECONDS}",
    "a tenant's service account tokens are valid for at most one hour; request a shorter duration",
)
_IS_NOT_KUBELET = "!('system:nodes' in request.userInfo.groups)"
_SECRETS: Validation = (
    "object.?type.orValue('') != 'kubernetes.io/service-account-token'",
    "a tenant cannot create tokens that never expire; use `kubectl create token`",
)
# The kubelet would store the pulled image under the name that a privileged component of the node runs.
_NO_FAIRLEAD_IMAGE_PULLS: Validation = (
    "(object.spec.containers + object.spec.?initContainers.orValue([])).all(c, {rule}) && "
    "object.spec.?ephemeralContainers.orValue([]).all(c, {rule})".format(
        rule="!c.image.matches('^((index[.])?docker[.]io/)?fairlead/') || c.imagePullPolicy == 'Never'"
    ),
    "Fairlead's own images never come from a public registry; use another image, or set imagePullPolicy to Never",
)


def has_tenants_behind_traefik(cluster: Cluster) -> bool:
    """Return whether a cluster has both tenants and the ingress add-on."""
    return bool(cluster.spec.spec.tenants) and INGRESS in get_enabled_addons(cluster)


def has_tls_secret_rule(cluster: Cluster) -> bool:
    """Return whether tenants need `tlsSecrets` to name a TLS Secret in an Ingress."""
    return cluster.edition >= Edition.TENANT_TLS_SECRETS and INGRESS in get_enabled_addons(cluster)


def find_tenants_without_tls_secrets(cluster: Cluster) -> set[str]:
    """Return the namespaces of the tenants that cannot name a TLS Secret in an Ingress."""
    if not has_tls_secret_rule(cluster):
        return set()
    spec = cluster.spec.spec
    return {namespace for namespace, name in spec.tenant_namespaces.items() if not spec.tenants[name].tls_secrets}


def build(edition: Edition, *, restricts_tls_secrets: bool = False) -> Iterator[Document]:
    """Yield the admission policies that all tenants share."""
    is_strict = edition >= Edition.STRICTER_ADDONS
    new_pods = (*_NEW_PODS, _MEMORY_LIMITS) if is_strict else _NEW_PODS
    ingresses = _INGRESSES if is_strict else _LEGACY_INGRESSES
    if restricts_tls_secrets:
        ingresses = (*ingresses, _NO_NEW_TLS_SECRETS)
    services = _SERVICES
    routes = _ROUTES
    if edition >= Edition.TENANT_INGRESS_KEYS:
        services = (*services, _SERVICE_REFERENCES)
        routes = (*routes, _MIRRORS)
    details = _DETAILS if edition >= Edition.VERSION_0_6 else {}
    for name, constraints, validations in (
        (
            "fairlead-tenant-new-pods",
            build_match_constraints("pods", operations="CREATE", label=TENANT_LABEL),
            new_pods,
        ),
        ("fairlead-tenant-pods", build_match_constraints("pods", label=TENANT_LABEL), _PODS),
        ("fairlead-tenant-services", build_match_constraints("services", label=TENANT_LABEL), services),
        (
            "fairlead-tenant-ingresses",
            build_match_constraints("ingresses", "networking.k8s.io", label=TENANT_LABEL),
            ingresses,
        ),
        (
            "fairlead-tenant-routes",
            build_match_constraints("httproutes grpcroutes", GATEWAY_GROUP, label=TENANT_LABEL),
            routes,
        ),
    ):
        expressions, messages = zip(*validations, strict=True)
        worded = zip(expressions, messages if is_strict else RELEASED_MESSAGES[name], strict=True)
        yield from build_validating_policy(name, constraints, *worded, details=details)
    pods_with_runtime = build_match_constraints("pods", operations="CREATE", label=RUNTIME_LABEL)
    yield from build_mutating_policy(
        "fairlead-tenant-runtime",
        pods_with_runtime,
        "!has(object.spec.runtimeClassName)",
        "/spec/runtimeClassName",
        _RUNTIME,
    )
    if is_strict:
        yield from _build_access_policies()
        yield from build_validating_policy(
            "fairlead-tenant-images",
            build_match_constraints("pods pods/ephemeralcontainers", label=TENANT_LABEL),
            _NO_FAIRLEAD_IMAGE_PULLS,
        )


def build_private_image_policy(cluster: Cluster) -> Iterator[Document]:
    """Yield the policy that keeps a tenant's pods from running the pushed images of other tenants.

    A node also finds an image by a prefix of its ID, and under the address of the registry or seed that provided it.
    """
    if cluster.edition < Edition.TENANT_MEMBERS:
        return
    tenant = f"namespaceObject.metadata.labels['{TENANT_LABEL}']"
    host = f"{cluster.name}.{TENANT_DOMAIN}"
    own_prefix = f"'^([^/]+/)?{host.replace('.', '[.]')}/' + {tenant} + '/'"
    # An existing pod keeps its images, so that its labels and finalizers can still change.
    is_unchanged = f"(oldObject != null && image in {_list_images('oldObject')})"
    rules = (
        (
            f"!image.lowerAscii().contains('{TENANT_DOMAIN}') || image.matches({own_prefix})",
            f"a tenant can run only its own pushed images; use a name that starts with {host}/TENANT/",
        ),
        (
            "!image.matches('^(sha256:)?[0-9a-f]+$')",
            "a tenant cannot run an image by its ID; use a name with a tag, such as nginx:latest",
        ),
    )
    yield from build_validating_policy(
        "fairlead-tenant-private-images",
        build_match_constraints("pods pods/ephemeralcontainers", label=TENANT_LABEL),
        *((f"{_list_images('object')}.all(image, {rule} || {is_unchanged})", message) for rule, message in rules),
    )


def _list_images(pod: str) -> str:
    """Return a CEL expression for the images of a pod's containers and image volumes."""
    lists = [
        f"{pod}.spec.?{field}.orValue([]).map(c, c.image)"
        for field in ("containers", "initContainers", "ephemeralContainers")
    ]
    lists.append(f"{pod}.spec.?volumes.orValue([]).map(v, v.?image.?reference.orValue(''))")
    return f"({' + '.join(lists)})"


def _build_access_policies() -> Iterator[Document]:
    """Yield the policies that keep a tenant admin from creating access that outlasts their entry in `admins`."""
    bindings = build_match_constraints("rolebindings", RBAC, label=TENANT_LABEL)
    yield from build_validating_policy(
        "fairlead-tenant-role-bindings", bindings, *_ROLE_BINDINGS, when=IS_NOT_CLUSTER_ADMIN
    )
    tokens = build_match_constraints("serviceaccounts/token", operations="CREATE", label=TENANT_LABEL)
    yield from build_validating_policy(
        "fairlead-tenant-tokens", tokens, _TOKENS, when=f"{_IS_NOT_KUBELET} && {IS_NOT_CLUSTER_ADMIN}"
    )
    secrets = build_match_constraints("secrets", operations="CREATE", label=TENANT_LABEL)
    yield from build_validating_policy("fairlead-tenant-secrets", secrets, _SECRETS, when=IS_NOT_CLUSTER_ADMIN)
