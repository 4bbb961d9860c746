"""What all tenants may do in their namespaces, and what the apiserver refuses them there beside Pod Security."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.plan.addons import metrics
from fairlead_controller.plan.addons.admission import Rule, amend, demand, match
from fairlead_controller.plan.addons.ingress import GATEWAYS
from fairlead_controller.plan.kinds import (
    RBAC,
    READ,
    WRITE,
    Document,
    allow,
    make_role,
)
from fairlead_controller.plan.objects import CONTROL_PLANE_LABEL

ROLE = "fairlead:tenant"
TENANT, RUNTIME = "fairlead.dev/tenant", "fairlead.dev/runtime"
"""Labels of a tenant's namespace, which the tenant can't change."""
DOMAINS = "fairlead.dev/domains"
"""An annotation of it, with commas."""

_RIGHTS = (
    allow(WRITE, "pods services configmaps secrets serviceaccounts persistentvolumeclaims replicationcontrollers"),
    allow("get create", "pods/exec pods/attach pods/portforward pods/eviction serviceaccounts/token"),
    allow("get patch", "pods/ephemeralcontainers"),
    allow(READ, "pods/log events endpoints resourcequotas limitranges namespaces"),
    allow(WRITE, "deployments statefulsets daemonsets replicasets deployments/scale statefulsets/scale", "apps"),
    allow(READ, "controllerrevisions", "apps"),
    allow(WRITE, "jobs cronjobs", "batch"),
    allow(WRITE, "horizontalpodautoscalers", "autoscaling"),
    allow(WRITE, "poddisruptionbudgets", "policy"),
    allow(WRITE, "leases", "coordination.k8s.io"),
    allow(WRITE, "roles rolebindings", RBAC),  # nobody can give away more than they have
    allow(WRITE, "ingresses", "networking.k8s.io"),
    allow(WRITE, "httproutes grpcroutes", GATEWAYS),
    allow(READ, "networkpolicies", "networking.k8s.io"),  # policies add up: any further one could open the fence
    allow(READ, "endpointslices", "discovery.k8s.io"),  # own ones could lead the ingress to others' pods
    allow(READ, "events", "events.k8s.io"),
    allow(READ, "pods", metrics.GROUP),
)

_RUNTIME = f"namespaceObject.metadata.labels[?'{RUNTIME}'].orValue('')"
_VOLUMES = ("persistentVolumeClaim", "ephemeral", "emptyDir", "configMap", "secret", "projected", "downwardAPI")
_NEW_PODS: tuple[Rule, ...] = (
    ("!has(object.spec.nodeName)", "a tenant's pods are placed by the scheduler; write nodeSelector, not nodeName"),
    (
        "!object.spec.?priorityClassName.orValue('').startsWith('system-')",
        "a tenant's pods push no others aside; leave priorityClassName out",
    ),
    (
        f"object.spec.?volumes.orValue([]).all(v, {' || '.join(f'has(v.{kind})' for kind in _VOLUMES)})",
        "a tenant's pods mount nothing of servers by themselves; write a persistentVolumeClaim",
    ),
    (
        f"object.spec.?runtimeClassName.orValue('') == {_RUNTIME}",
        "a tenant's runtime is chosen in the cluster's spec; leave runtimeClassName out",
    ),
)
_PODS: tuple[Rule, ...] = (
    (
        f"object.spec.?tolerations.orValue([]).all(t, !(t.?key.orValue('') in ['', '{CONTROL_PLANE_LABEL}']))"
        " || (oldObject != null && object.spec.tolerations == oldObject.spec.?tolerations.orValue([]))",
        "a tenant's pods stay off the control planes; leave that toleration out",
    ),
)
_SERVICES: tuple[Rule, ...] = (
    ("object.spec.type != 'NodePort'", "a tenant takes no ports of the nodes; write an Ingress or a LoadBalancer"),
    ("!has(object.spec.externalIPs)", "a tenant takes no addresses by itself; write a LoadBalancer"),
)


def _is_own(host: str) -> str:
    domains = f"namespaceObject.metadata.annotations['{DOMAINS}'].split(',')"
    return f"{domains}.exists(d, d != '' && ('.' + {host}).endsWith('.' + d))"


_FOREIGN = "a tenant serves only names in its `domains` of the cluster's spec; write such a host in each rule"
_PLAIN = "['traefik.ingress.kubernetes.io/router.entrypoints', 'traefik.ingress.kubernetes.io/router.tls']"
_INGRESSES: tuple[Rule, ...] = (
    (
        "!has(object.spec.defaultBackend) && "
        f"object.spec.?rules.orValue([]).all(r, has(r.host) && {_is_own('r.host')})",
        _FOREIGN,
    ),
    (
        f"object.metadata.?annotations.orValue({{}}).all(a, !a.startsWith('traefik.') || a in {_PLAIN})",
        "of Traefik's annotations a tenant has router.entrypoints and router.tls",
    ),
)
_ROUTES: tuple[Rule, ...] = (
    (f"size(object.spec.?hostnames.orValue([])) > 0 && object.spec.hostnames.all(h, {_is_own('h')})", _FOREIGN),
    (
        "object.spec.?rules.orValue([]).all(r, r.?backendRefs.orValue([]).all(b, b.kind == 'Service'))",
        "a tenant's routes lead to its own Services",
    ),
)


def build() -> Iterator[Document]:
    yield make_role(ROLE, *_RIGHTS)
    yield from demand("fairlead-tenant-new-pods", match("pods", operations="CREATE", label=TENANT), *_NEW_PODS)
    yield from demand("fairlead-tenant-pods", match("pods", label=TENANT), *_PODS)
    yield from demand("fairlead-tenant-services", match("services", label=TENANT), *_SERVICES)
    yield from demand("fairlead-tenant-ingresses", match("ingresses", "networking.k8s.io", label=TENANT), *_INGRESSES)
    yield from demand("fairlead-tenant-routes", match("httproutes grpcroutes", GATEWAYS, label=TENANT), *_ROUTES)
    walled = match("pods", operations="CREATE", label=RUNTIME)
    yield from amend(
        "fairlead-tenant-runtime", walled, "!has(object.spec.runtimeClassName)", "/spec/runtimeClassName", _RUNTIME
    )
