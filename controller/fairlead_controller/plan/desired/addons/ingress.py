"""The ingress add-on: Traefik on host ports or behind a LoadBalancer Service, for Ingresses and Gateway API routes."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from dataclasses import replace

from fairlead_controller.model import addons
from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.spec_sections.addons import Ingress
from fairlead_controller.model.spec_sections.nodes import Workers
from fairlead_controller.plan.addresses import get_load_balancer_ranges, join_families
from fairlead_controller.plan.desired.addons import (
    admission,
    ingress_annotations,
    ingress_checks,
    ingress_health,
    monitoring,
    traefik_config,
)
from fairlead_controller.plan.desired.addons.definition import AddonDefinition
from fairlead_controller.plan.desired.addons.traefik_config import (
    CONFIG_DIRECTORY,
    CONFIG_FILE,
    GATE,
    NAMESPACE,
    PING_PORT,
    PORTS,
    REDIRECT_MIDDLEWARE,
    TRAEFIK,
)
from fairlead_controller.plan.desired.addons.workload import (
    NAME_LABEL,
    Workload,
    build_http_probes,
    build_namespace,
    mark_awaited,
)
from fairlead_controller.plan.desired.context import ClusterContext, NodeContext
from fairlead_controller.plan.k8s_objects import (
    READ_VERBS,
    Document,
    add_annotations,
    build_document,
    build_rule,
)
from fairlead_wire.kubernetes.annotations import LOADED_AT
from fairlead_wire.protocol import holding, node_exclusion
from fairlead_wire.protocol.cni import INGRESS_METRICS_PORT
from fairlead_wire.protocol.task import compute_digest, to_canonical_json

GATEWAY_GROUP = "gateway.networking.k8s.io"
GATEWAY_CRDS = "gateway-api"
_READY = "traefik-ready"
_INGRESS_PROBE, _GATEWAY_PROBE = "/ready/ingress", "/ready/gateway"
"""The paths that the gate waits for. Each redirects once Traefik has loaded that API's objects."""
_POD = {
    "terminationGracePeriodSeconds": 15,
    "securityContext": {"sysctls": [{"name": "net.ipv4.ip_unprivileged_port_start", "value": "0"}]},
    "topologySpreadConstraints": [
        {
            "topologyKey": "kubernetes.io/hostname",
            "maxSkew": 1,
            "whenUnsatisfiable": "ScheduleAnyway",
            "labelSelector": {"matchLabels": {NAME_LABEL: TRAEFIK}},
        }
    ],
}
_GATEWAY_RESOURCES = (
    "gatewayclasses",
    "gateways",
    "httproutes",
    "grpcroutes",
    "tlsroutes",
    "tcproutes",
    "backendtlspolicies",
)
_TRAEFIK_3_8_RULES = (
    build_rule("update", "listenersets/status", GATEWAY_GROUP),
    build_rule("list watch", "clustertrustbundles", "certificates.k8s.io"),
)


def build(cluster: ClusterContext, nodes: Sequence[NodeContext]) -> Iterator[Document]:
    """Yield the Kubernetes objects of the ingress add-on."""
    settings = cluster.spec.spec.addons.ingress or Ingress()
    edition = cluster.cluster.edition
    yield build_namespace(NAMESPACE, "privileged" if settings.host_ports else "baseline")  # baseline forbids hostPort
    if edition >= Edition.STRICTER_ADDONS:
        yield from ingress_annotations.build_policies()
    if edition >= Edition.APPLICATION_UPTIME:
        yield from ingress_annotations.build_protocol_policy()
    yield from _build_traefik_objects(cluster, settings, len(nodes))
    ingress_class = build_document(
        "networking.k8s.io/v1", "IngressClass", TRAEFIK, spec={"controller": "traefik.io/ingress-controller"}
    )
    class_annotations = {"ingressclass.kubernetes.io/is-default-class": "true"}
    if traefik_config.can_hold_requests(cluster.cluster):
        class_annotations[holding.CAPABILITY_ANNOTATION] = "true"
    yield add_annotations(ingress_class, class_annotations)
    yield from _build_gateway_objects(cluster)
    if traefik_config.has_gate(cluster.cluster):
        yield from _build_probe_routes()
    if settings.redirects and settings.acme is not None:
        # The issuer obtains certificates for the hostnames of Ingresses. The ConfigMap has the routes.
        rules = [{"host": host} for host in sorted(settings.redirects)]
        yield _build_ingress("redirects", rules)


def _build_traefik_objects(cluster: ClusterContext, settings: Ingress, node_count: int) -> Iterator[Document]:
    """Yield Traefik's ConfigMap, RBAC objects, DaemonSet or Deployment, and Service."""
    edition = cluster.cluster.edition
    has_gate = traefik_config.has_gate(cluster.cluster)
    container: Document = {
        "command": traefik_config.build_command(cluster.cluster),
        "resources": {"requests": {"cpu": "100m", "memory": "64Mi"}},
        **build_http_probes(PING_PORT, "/ping", "/ping"),
    }
    has_metrics = traefik_config.has_metrics(cluster.cluster)
    if has_metrics:
        container["ports"] = [{"name": traefik_config.METRICS, "containerPort": INGRESS_METRICS_PORT}]
    traefik = Workload(NAMESPACE, TRAEFIK, cluster.get_addon_image(TRAEFIK), container, _POD)
    if has_gate:
        traefik = _add_gate(traefik, cluster.get_addon_image(GATE))
    if config_map := _build_config_map(settings, cluster.cluster):
        yield config_map
        traefik = _mount_config_map(traefik, config_map["metadata"]["name"], cluster.cluster)
    if traefik_config.has_health_url(cluster.cluster):
        yield from ingress_health.build_node_role()
        traefik = ingress_health.add_health_url(traefik)
    yield from traefik.build_rbac(
        (
            build_rule(READ_VERBS, "services secrets configmaps namespaces nodes"),
            build_rule(READ_VERBS, "endpointslices", "discovery.k8s.io"),
            build_rule(READ_VERBS, "ingresses ingressclasses", "networking.k8s.io"),
            build_rule("update", "ingresses/status", "networking.k8s.io"),
            build_rule(READ_VERBS, "*", GATEWAY_GROUP),
            build_rule("update", " ".join(f"{resource}/status" for resource in _GATEWAY_RESOURCES), GATEWAY_GROUP),
            *(_TRAEFIK_3_8_RULES if edition >= Edition.REAL_HOSTS else ()),
        )
    )
    if settings.host_ports and edition >= Edition.APPLICATION_UPTIME:
        traefik = replace(traefik, pod={**traefik.pod, "affinity": node_exclusion.AFFINITY})
    if settings.host_ports:
        max_unavailable = (cluster.spec.spec.workers or Workers()).max_unavailable
        if traefik_config.has_health_url(cluster.cluster):
            max_unavailable = ingress_health.limit_unavailable(max_unavailable, node_count)
        yield _build_daemon_set(traefik, max_unavailable)
    else:
        yield traefik.build_deployment(replicas=min(2, node_count))
    yield _build_service(cluster, settings, traefik)
    if has_metrics and cluster.spec.spec.monitoring.expose_components:
        yield _build_metrics_service(traefik)


def _build_metrics_service(traefik: Workload) -> Document:
    """Build the headless Service through which Prometheus discovers the Traefik pods."""
    ports = [{"name": monitoring.PORT_NAME, "port": INGRESS_METRICS_PORT, "protocol": "TCP"}]
    spec = {"clusterIP": "None", "selector": traefik.labels, "ports": ports}
    labels = {monitoring.COMPONENT_LABEL: TRAEFIK}
    return build_document("v1", "Service", f"{NAMESPACE}/fairlead-{TRAEFIK}-metrics", labels, spec=spec)


def _build_service(cluster: ClusterContext, settings: Ingress, traefik: Workload) -> Document:
    """Build Traefik's Service, which has an external IP address if the cluster has the load balancer add-on."""
    has_load_balancer = addons.LOAD_BALANCER in cluster.addons
    service = {
        # The Local policy preserves client IP addresses.
        **({"type": "LoadBalancer", "externalTrafficPolicy": "Local"} if has_load_balancer else {"type": "ClusterIP"}),
        **_build_family_policy(cluster.spec.spec, settings),
        "selector": traefik.labels,
        "ports": [{"name": name, "port": port} for name, port in PORTS.items()],
    }
    fixed_address = {"metallb.io/loadBalancerIPs": join_families(settings.fixed_addresses)} if settings.address else {}
    document = build_document("v1", "Service", traefik.full_name, spec=service)
    return mark_awaited(add_annotations(document, fixed_address))


def _build_family_policy(spec: ClusterConfig, settings: Ingress) -> Document:
    """Return the `ipFamilyPolicy` of Traefik's Service in a dual-stack cluster.

    MetalLB assigns nothing unless fixed addresses match the Service's families. PreferDualStack also works with an
    IPv6-only pool. SingleStack is explicit, because Kubernetes removes a family only on request.
    """
    if not spec.network.is_dual_stack:
        return {}
    versions: set[int] = {address.version for address in settings.fixed_addresses}
    versions = versions or {span.version for span in get_load_balancer_ranges(spec)}
    return {"ipFamilyPolicy": "SingleStack" if versions == {4} else "PreferDualStack"}


def _build_daemon_set(traefik: Workload, max_unavailable: str) -> Document:
    """Build the DaemonSet that serves the HTTP and HTTPS ports of every node.

    An update must not surge, because a new pod cannot be scheduled while the old one has the ports. The pods do not use
    the host's network, so that the NetworkPolicies of tenants can select them by namespace.
    """
    ports = [{"name": name, "containerPort": port, "hostPort": port} for name, port in PORTS.items()]
    ports += traefik.container.get("ports", ())
    return replace(traefik, container={**traefik.container, "ports": ports}).build_daemon_set(max_unavailable)


def _build_config_map(settings: Ingress, cluster: Cluster) -> Document | None:
    """Build the ConfigMap with Traefik's middlewares and redirects. `apply` waits until every pod enforces it."""
    if traefik_config.has_gate(cluster):
        config, loaded_path = traefik_config.build_dynamic_config(
            settings, traefik_config.has_health_url(cluster), traefik_config.can_hold_requests(cluster)
        )
        data = {CONFIG_FILE: to_canonical_json(config)}
        config_map = build_document("v1", "ConfigMap", f"{NAMESPACE}/{TRAEFIK}", data=data)
        return mark_awaited(add_annotations(config_map, {LOADED_AT: f"{PING_PORT}{loaded_path}"}))
    if not (middlewares := traefik_config.build_user_middlewares(settings)):
        return None
    content = to_canonical_json({"http": {"middlewares": middlewares}})
    name = f"middlewares-{compute_digest(content.encode())[:8]}"
    return build_document("v1", "ConfigMap", f"{NAMESPACE}/{name}", data={CONFIG_FILE: content})


def _mount_config_map(traefik: Workload, name: str, cluster: Cluster) -> Workload:
    source: Document = {"configMap": {"name": name}}
    if traefik_config.mounts_acme_redirects(cluster):
        redirects = {"configMap": {"name": traefik_config.ACME_REDIRECTS, "optional": True}}
        source = {"projected": {"sources": [source, redirects]}}
    return replace(
        traefik,
        container={**traefik.container, "volumeMounts": [{"name": "middlewares", "mountPath": CONFIG_DIRECTORY}]},
        pod={**traefik.pod, "volumes": [{"name": "middlewares", **source}]},
    )


def _add_gate(traefik: Workload, image: str) -> Workload:
    """Return the Traefik workload with the container that blocks its ports until it has its routes and certificates.

    A probe of port 80 passes the gate, so the pod is ready exactly when clients can connect.
    """
    gate = {"name": "gate", "image": image, "resources": {"requests": {"cpu": "5m", "memory": "8Mi"}}}
    startup_probe = {"tcpSocket": {"port": PORTS["web"]}, "periodSeconds": 1, "failureThreshold": 300}
    return replace(traefik, sidecars=(gate,), container={**traefik.container, "startupProbe": startup_probe})


def _build_ingress(name: str, rules: Sequence[Document]) -> Document:
    spec = {"ingressClassName": TRAEFIK, "rules": rules}
    return build_document("networking.k8s.io/v1", "Ingress", f"{NAMESPACE}/{name}", spec=spec)


def _build_probe_routes() -> Iterator[Document]:
    """Yield the routes that the gate waits for. They are on Traefik's internal port, and reach no backend."""
    backend = {"service": {"name": TRAEFIK, "port": {"name": "web"}}}
    rule = {"http": {"paths": [{"path": _INGRESS_PROBE, "pathType": "Exact", "backend": backend}]}}
    annotations = {
        "traefik.ingress.kubernetes.io/router.entrypoints": TRAEFIK,
        "traefik.ingress.kubernetes.io/router.middlewares": f"{REDIRECT_MIDDLEWARE}@file",
    }
    yield add_annotations(_build_ingress(_READY, [rule]), annotations)
    gateway = {"gatewayClassName": TRAEFIK, "listeners": [{"name": TRAEFIK, "protocol": "HTTP", "port": PING_PORT}]}
    yield build_document(f"{GATEWAY_GROUP}/v1", "Gateway", f"{NAMESPACE}/{_READY}", spec=gateway)
    redirect = {
        "matches": [{"path": {"type": "Exact", "value": _GATEWAY_PROBE}}],
        "filters": [{"type": "RequestRedirect", "requestRedirect": {"scheme": "https"}}],
    }
    route = {"parentRefs": [{"name": _READY}], "rules": [redirect]}
    yield build_document(f"{GATEWAY_GROUP}/v1", "HTTPRoute", f"{NAMESPACE}/{_READY}", spec=route)


def _build_gateway_objects(cluster: ClusterContext) -> Iterator[Document]:
    """Yield the Job that installs the Gateway API CRDs from an image, and the default GatewayClass and Gateway.

    The CRDs are never removed, because that would delete the users' routes.
    """
    container = {"args": ["apply", "--server-side", "--field-manager=fairlead", "--filename=/definitions"]}
    installer = Workload(NAMESPACE, GATEWAY_CRDS, cluster.get_addon_image(GATEWAY_CRDS), container)
    crd_rule = build_rule("get create patch", "customresourcedefinitions", "apiextensions.k8s.io")
    policy_rule = build_rule(
        "get create patch", "validatingadmissionpolicies validatingadmissionpolicybindings", admission.GROUP
    )
    yield from installer.build_rbac((crd_rule, {**policy_rule, "resourceNames": [f"safe-upgrades.{GATEWAY_GROUP}"]}))
    yield installer.build_job()
    yield build_document(
        f"{GATEWAY_GROUP}/v1", "GatewayClass", TRAEFIK, spec={"controllerName": "traefik.io/gateway-controller"}
    )
    web = {"name": "web", "protocol": "HTTP", "port": PORTS["web"], "allowedRoutes": {"namespaces": {"from": "All"}}}
    yield build_document(
        f"{GATEWAY_GROUP}/v1",
        "Gateway",
        f"{NAMESPACE}/{TRAEFIK}",
        spec={"gatewayClassName": TRAEFIK, "listeners": [web]},
    )


DEFINITION = AddonDefinition(
    name=addons.INGRESS,
    build=build,
    namespace=NAMESPACE,
    images=(TRAEFIK, GATEWAY_CRDS, GATE),
    image_conditions={GATE: traefik_config.has_gate},
    idle_memory_mib={TRAEFIK: 21},
    keeps_default_gogc=True,  # it would slow user requests to save only 1 MiB
    description=(
        "Installs the Traefik ingress controller for Ingresses and Gateway API routes, on ports 80 and 443. "
        "Requires `hostPorts: true` or `loadBalancer`. Disabled by default."
    ),
    setting_descriptions={
        "Ingress": {
            "acme": (
                "Obtains and renews TLS certificates for the hostnames of Ingresses from Let's Encrypt or another ACME "
                "server. Set an email address, or a map of settings."
            ),
            "hostPorts": (
                "Whether Traefik runs as a DaemonSet on ports 80 and 443 of every node. This needs no load balancer "
                "and no additional IP address."
            ),
            "address": (
                "Static IP address of the ingress controller, from `loadBalancer.addresses`. If omitted, any free "
                "address is assigned. For dual stack, list one IPv4 and one IPv6 address."
            ),
            "timeouts": (
                "Timeouts for client connections. Each is a duration such as `90s`, `30m` or `2h`, or `0` for no limit."
            ),
            "allowLists": (
                "IP allow lists, as a map from a name to IPv4 or IPv6 client CIDRs. Each list becomes the Traefik "
                "middleware `allow-NAME@file`, which an Ingress can use to restrict access."
            ),
            "forwardAuth": (
                "External authentication (forward auth) services, such as oauth2-proxy, as a map from a name to a URL. "
                "Each becomes the Traefik middleware `auth-NAME@file`, which an Ingress can use to require sign-in."
            ),
            "allowExternalNames": (
                "Whether an Ingress can route to an ExternalName Service. If `false`, such a route returns 404. Cannot "
                "be enabled in a cluster with tenants."
            ),
            "trustedProxies": (
                "CIDRs of a CDN or HTTP load balancer whose `X-Forwarded-*` headers reach the applications. Traefik "
                "replaces these headers from all other clients. Allow lists then check the forwarded address."
            ),
            "proxyProtocol": (
                "CIDRs of a TCP load balancer that sends the client's address with the PROXY protocol, version 1 or 2. "
                "Traefik ignores that address from all other clients."
            ),
            "redirects": (
                "Permanent redirects, as a map from one hostname to another, such as `example.com: www.example.com`. "
                "The path and the query are kept. With `acme`, the first hostname also gets a certificate."
            ),
            "redirectToHttps": (
                "Whether HTTP requests for every hostname are redirected to HTTPS, except ACME challenges. This "
                "includes the hostnames of HTTPRoutes, which then need a Gateway with an HTTPS listener."
            ),
            "accessLog": (
                "Whether Traefik logs each request as a line of JSON. The log has the client's address and the path, "
                "but no query and no headers."
            ),
        },
        "IngressTimeouts": {
            "read": "Timeout for receiving a request, including an upload. `0` means no limit.",
            "write": "Timeout for sending a response. `0` means no limit.",
            "idle": "How long an idle keep-alive connection stays open. `0` means no limit.",
        },
    },
    setting_advice={
        "spec.addons.ingress.address*": (
            "Use one IPv4 address from loadBalancer.addresses, or a list of one per family."
        ),
        "spec.addons.ingress.hostPorts": "Use true or false.",
        "spec.addons.ingress.timeouts.*": "Use a duration such as 90s, 30m or 2h, or 0 for no limit.",
        "spec.addons.ingress.timeouts": "Use a map of timeouts, such as {read: 1h}.",
        "spec.addons.ingress.allowLists*": "Use a name with at least one CIDR, such as `office: [198.51.100.0/24]`.",
        "spec.addons.ingress.forwardAuth*": (
            "Use a name with a URL that contains no credentials, such as `sso: http://sso.auth/`."
        ),
        "spec.addons.ingress.allowExternalNames": "Use true or false.",
        "spec.addons.ingress.trustedProxies*": "Use a list of up to 200 CIDRs, such as [198.51.100.0/24].",
        "spec.addons.ingress.proxyProtocol*": "Use a list of up to 200 CIDRs, such as [10.0.0.2/32].",
        "spec.addons.ingress.redirects*": (
            "Use up to 200 pairs of lowercase hostnames without a scheme or a path, such as "
            "`example.com: www.example.com`."
        ),
        "spec.addons.ingress.redirectToHttps": "Use true or false.",
        "spec.addons.ingress.accessLog": "Use true or false.",
    },
    rules=(ingress_checks.check_settings, ingress_checks.check_requirements),
    notes=(ingress_checks.list_notes,),
    impacts=(ingress_checks.list_outages,),
    impact_checks=(ingress_checks.plan_checks,),
)
