"""Traefik's configuration. A changed command replaces the pods, and the dynamic configuration reloads in place."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model import addons
from fairlead_controller.model.cluster_state import Cluster, ImagePins
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.spec_sections.addons import Ingress
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.image_pins import ImageLookup
from fairlead_controller.plan.k8s_objects import Document
from fairlead_wire.protocol.cni import INGRESS_METRICS_PORT, INGRESS_NAMESPACE
from fairlead_wire.protocol.holding import HOLD, HOLD_SECONDS
from fairlead_wire.protocol.task import compute_digest, to_canonical_json
from fairlead_wire.protocol.visitors import HEALTH_PATH

NAMESPACE = INGRESS_NAMESPACE
TRAEFIK = "traefik"
GATE = "ingress-gate"
PORTS = {"web": 80, "websecure": 443}
PING_PORT = 8080
HEALTH_PORT = 8081
"""The port at which the gate serves the health URL."""
METRICS = "metrics"
"""The name of the entry point and of the container port with the metrics."""
CONFIG_DIRECTORY, CONFIG_FILE = "/etc/middlewares", "middlewares.yaml"
REDIRECT_MIDDLEWARE = "redirect-https"
IS_PLAIN_HTTP = "!HeaderRegexp(`X-Forwarded-Proto`, `^(https|wss)$`)"
"""The rule for a request on port 80 that needs a redirect. Only a trusted proxy can set this header."""
ACME_REDIRECTS = "acme-redirects"
"""The ConfigMap to which the ACME issuer writes its redirects in a cluster with trusted proxies."""
_RETRY_MIDDLEWARE = "retry"
_RETRY = {"retry": {"attempts": 12, "initialInterval": "20ms"}}
"""Traefik retries only until it has sent a part of the request.

Concurrent requests share the round robin, so with two replicas, each attempt has an even chance of the failed one.
"""
_DIAL_TIMEOUT = "500ms"
_IDLE_FLAG = "--serverstransport.forwardingtimeouts.idleconntimeout=1s"
"""A POST fails with status 502 if its application closes the idle connection just then. Gunicorn does after 2 s."""
_HOLD_RETRY = {"retry": {"attempts": 1000, "initialInterval": "250ms", "timeout": f"{HOLD_SECONDS}s"}}
"""The timeout ends a request before its last attempt. After that attempt, `_RETRY` would start the wait again."""
_HOLD_TRANSPORT = {"maxIdleConnsPerHost": -1, "forwardingTimeouts": {"dialTimeout": _DIAL_TIMEOUT}}
"""A connection that is kept open would carry requests to the old pod until the moment when it stops."""
_HTTPS_REDIRECT = {"redirectScheme": {"scheme": "https", "permanent": False}}
"""Browsers would keep a permanent redirect after the user disables it."""
_REDIRECT_PRIORITY = 2**62
"""Above the routes of users, and below those of the ACME issuer."""
_HEALTH_ROUTER = {
    "rule": f"Path(`{HEALTH_PATH}`)",
    "priority": 2**63 - 1001,  # Traefik's maximum, so that the path is never redirected
    "service": "health",
    "observability": {"accessLogs": False, "metrics": False},
}
_HEALTH_SERVICE = {"loadBalancer": {"servers": [{"url": f"http://127.0.0.1:{HEALTH_PORT}"}]}}
_IS_NO_CHALLENGE = "!PathPrefix(`/.well-known/acme-challenge/`)"
_ENTRY_POINT_FLAGS = (
    *(f"--entrypoints.{name}.address=:{port}" for name, port in {**PORTS, TRAEFIK: PING_PORT}.items()),
    *(f"--entrypoints.{name}.asdefault" for name in PORTS),
)
_COMMON_FLAGS = (
    "--entrypoints.websecure.http.tls",
    "--ping",
    "--global.checknewversion=false",
    "--global.sendanonymoususage=false",
)
_SERVICE_STATUS_FLAGS = (
    f"--providers.kubernetesingress.ingressendpoint.publishedservice={NAMESPACE}/{TRAEFIK}",
    f"--providers.kubernetesgateway.statusaddress.service.namespace={NAMESPACE}",
    f"--providers.kubernetesgateway.statusaddress.service.name={TRAEFIK}",
)
_NODE_STATUS_FLAGS = ("--providers.kubernetesingress.reportnodeinternalips", "--providers.kubernetesgateway")
"""Traefik lists all nodes in the status of an Ingress. It has no such option for a Gateway."""
_GATE_FLAGS = (
    # Traefik misses the updates of a single file from a ConfigMap.
    f"--providers.file.directory={CONFIG_DIRECTORY}",
    # With the default of 2 s, a rolling update stops the old pod before Traefik knows the new one.
    "--providers.providersthrottleduration=0s",
    "--providers.kubernetesingress.allowemptyservices",
    # The gate binds the same ports.
    *(f"--entrypoints.{name}.reuseport" for name in PORTS),
)
_UPTIME_FLAGS = (
    "--providers.kubernetesingress.strictprefixmatching",
    *(f"--entrypoints.{name}.http.middlewares={_RETRY_MIDDLEWARE}@file" for name in PORTS),
)
_METRICS_FLAGS = (
    f"--entrypoints.{METRICS}.address=:{INGRESS_METRICS_PORT}",
    f"--metrics.prometheus.entrypoint={METRICS}",
    # A router identifies the hostname and the Service. The other two sets of labels would triple the series.
    # A label for the Host header would let visitors create any number of series.
    "--metrics.prometheus.addrouterslabels=true",
    "--metrics.prometheus.addserviceslabels=false",
    "--metrics.prometheus.addentrypointslabels=false",
)
_ACCESS_LOG_FLAGS = (
    "--accesslog.format=json",
    "--accesslog.fields.queryparameters.defaultmode=drop",  # Queries often contain tokens.
    f"--entrypoints.{TRAEFIK}.observability.accesslogs=false",
)


def has_gate(cluster: Cluster) -> bool:
    """Return whether a revision's Traefik pods block their ports until they have loaded the routes and certificates."""
    if cluster.edition >= Edition.APPLICATION_UPTIME:
        return True
    return catalog.get_cluster_release(cluster).get_image(GATE) in cluster.image_pins


def has_metrics(cluster: Cluster) -> bool:
    """Return whether a revision's Traefik pods count requests, and serve the counters at `INGRESS_METRICS_PORT`."""
    return cluster.edition >= Edition.VERSION_0_6


def has_health_url(cluster: Cluster) -> bool:
    """Return whether each node of a revision reports at `HEALTH_PATH` whether it can serve visitors."""
    return cluster.edition >= Edition.VERSION_0_6 and addons.has_ingress_host_ports(cluster.spec.spec)


def can_hold_requests(cluster: Cluster) -> bool:
    """Return whether a Service can use the annotations of `fairlead_wire.protocol.holding`."""
    return cluster.edition >= Edition.VERSION_0_7


def mounts_acme_redirects(cluster: Cluster) -> bool:
    """Return whether the ACME issuer redirects through `ACME_REDIRECTS`, which exempts the HTTPS of trusted proxies."""
    settings = cluster.spec.spec.addons.ingress or Ingress()
    has_redirects = settings.acme is not None and settings.acme.redirect
    return has_redirects and bool(settings.trusted_proxies) and cluster.edition >= Edition.VERSION_0_6


def add_gate_pin(pins: ImagePins, previous: Cluster, lookup: ImageLookup) -> ImagePins:
    """Return the pins of an update or an undo to an edition without the gate.

    A pod without the gate starts with status 404 and a self-signed certificate. The gate is therefore added when the
    pods are replaced anyway, and stays in an undo.
    """
    release = catalog.get_cluster_release(previous)
    gate = release.get_image(GATE)
    traefik = release.get_image(TRAEFIK)
    if gate in pins or not addons.has_ingress_host_ports(previous.spec.spec):
        return pins
    if gate in previous.image_pins:
        return {**pins, gate: previous.image_pins[gate]}
    old_builds = previous.image_pins.get(traefik, {})
    gate_builds = {platform: image.image_id for platform, image in lookup(gate).items()}
    is_replaced = pins.get(traefik, {}) != old_builds
    is_available = bool(gate_builds) and old_builds.keys() <= gate_builds.keys()
    return {**pins, gate: gate_builds} if is_replaced and is_available else pins


def build_command(cluster: Cluster) -> list[str]:
    """Return the command of a revision's Traefik container."""
    settings = cluster.spec.spec.addons.ingress or Ingress()
    has_load_balancer = addons.LOAD_BALANCER in addons.get_enabled_addons(cluster)
    # Nodes learn of a terminating pod with a delay. The gate blocks new clients after 2 s, and the last ones need time.
    grace_period = "2500ms" if has_gate(cluster) else "2s"
    command = [
        TRAEFIK,
        *_ENTRY_POINT_FLAGS,
        *(f"--entrypoints.{name}.transport.lifecycle.requestacceptgracetimeout={grace_period}" for name in PORTS),
        *_COMMON_FLAGS,
        *(_SERVICE_STATUS_FLAGS if has_load_balancer else _NODE_STATUS_FLAGS),
    ]
    if cluster.edition >= Edition.STRICTER_ADDONS:
        command += _build_user_flags(settings)
    if cluster.edition >= Edition.APPLICATION_UPTIME:
        # A pod responds within milliseconds. An ExternalName needs a DNS query, and can be on another continent.
        dial_timeout = "2s" if settings.allow_external_names else _DIAL_TIMEOUT
        command += (*_UPTIME_FLAGS, f"--serverstransport.forwardingtimeouts.dialtimeout={dial_timeout}")
    if cluster.edition >= Edition.VERSION_0_7:
        command.append(_IDLE_FLAG)
    if has_metrics(cluster):
        command += _METRICS_FLAGS
    if has_gate(cluster):
        command += _GATE_FLAGS
    elif build_user_middlewares(settings):
        command.append(f"--providers.file.filename={CONFIG_DIRECTORY}/{CONFIG_FILE}")
    return command


def _build_user_flags(settings: Ingress) -> Iterator[str]:
    trusted_cidrs = {"forwardedheaders": settings.trusted_proxies, "proxyprotocol": settings.proxy_protocol}
    for entry_point in PORTS:
        for name, duration in settings.timeouts:
            yield f"--entrypoints.{entry_point}.transport.respondingtimeouts.{name}timeout={duration}"
        for source, cidrs in trusted_cidrs.items():
            if cidrs:
                yield f"--entrypoints.{entry_point}.{source}.trustedips={','.join(sorted(map(str, cidrs)))}"
    if settings.allow_external_names:
        yield "--providers.kubernetesingress.allowexternalnameservices"
    if settings.access_log:
        yield from _ACCESS_LOG_FLAGS


def build_user_middlewares(settings: Ingress) -> Document:
    """Return the middlewares for the user's allow lists, forward auth URLs and ACME redirect, by name."""
    # The strategy selects the last address in X-Forwarded-For that is not a proxy. A client controls the earlier ones.
    strategy = (
        {"ipStrategy": {"excludedIPs": [*map(str, settings.trusted_proxies)]}} if settings.trusted_proxies else {}
    )
    allow_lists = {
        f"allow-{name}": {"ipAllowList": {"sourceRange": [*map(str, cidrs)], **strategy}}
        for name, cidrs in settings.allow_lists.items()
    }
    forward_auth = {f"auth-{name}": {"forwardAuth": {"address": url}} for name, url in settings.forward_auth.items()}
    middlewares: Document = {**allow_lists, **forward_auth}
    if settings.acme is not None and settings.acme.redirect:
        middlewares[REDIRECT_MIDDLEWARE] = _HTTPS_REDIRECT
    return middlewares


def build_dynamic_config(settings: Ingress, has_health: bool = False, can_hold: bool = False) -> tuple[Document, str]:
    """Return the dynamic configuration, and a path on `PING_PORT` that only this configuration serves."""
    middlewares = {**build_user_middlewares(settings), REDIRECT_MIDDLEWARE: _HTTPS_REDIRECT, _RETRY_MIDDLEWARE: _RETRY}
    routers: Document = {"health": _HEALTH_ROUTER} if has_health else {}
    sections: Document = {"services": {"health": _HEALTH_SERVICE}} if has_health else {}
    if can_hold:
        middlewares[HOLD] = _HOLD_RETRY
        sections["serversTransports"] = {HOLD: _HOLD_TRANSPORT}
    for source, target in settings.redirects.items():
        name = f"redirect-{compute_digest(source.encode())[:16]}"  # Traefik reads dots in a name as nesting.
        redirect = {"regex": "^(https?)://[^/]+(.*)$", "replacement": f"${{1}}://{target}${{2}}", "permanent": True}
        middlewares[name] = {"redirectRegex": redirect}
        # This outranks the redirect to HTTPS, because the hostname may have no certificate.
        routers[name] = _build_redirect_router(f"Host(`{source}`)", name, _REDIRECT_PRIORITY + 1)
    if settings.redirect_to_https:
        router = _build_redirect_router(IS_PLAIN_HTTP, REDIRECT_MIDDLEWARE, _REDIRECT_PRIORITY)
        routers[REDIRECT_MIDDLEWARE] = {**router, "entryPoints": ["web"]}
    path = f"/loaded/{compute_digest(to_canonical_json([middlewares, routers]).encode())[:16]}"
    routers["loaded"] = {"entryPoints": [TRAEFIK], "rule": f"Path(`{path}`)", "service": "ping@internal"}
    return {"http": {"middlewares": middlewares, "routers": routers, **sections}}, path


def _build_redirect_router(rule: str, middleware: str, priority: int) -> Document:
    return {
        "rule": f"{rule} && {_IS_NO_CHALLENGE}",
        "priority": priority,
        "middlewares": [middleware],
        "service": "noop@internal",
    }
