"""Decides which hostname leads to which port of which service, and builds the routes."""

from __future__ import annotations

import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from fairlead_cli.deploy.translation.findings import Findings
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import (
    PASSWORD_ANNOTATION,
    build_labels,
    build_object,
    get_name,
    get_pod_template,
)
from fairlead_cli.deploy.translation.services import MAX_PORT, Service, ServiceKind, select_tcp
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field, get_list
from fairlead_wire.util.hosts import is_host_name

MAX_HOSTNAME_LENGTH = 240
CHECK_PATH_ANNOTATION = "fairlead.dev/check-path"
CHECK_PATH = re.compile(r"/[!-~]{0,1000}")
_X_PORT = re.compile(r"([^:/]+):([0-9]{1,5})(?:/(https?))?", re.IGNORECASE)
_DESTINATION = re.compile(r"([^:]*)(?::([0-9]{1,5}))?")
_TLS_PROXIES = re.compile(r"traefik|caddy|certbot|nginx-proxy|\bswag\b")
_PORTS_ANNOTATION = "fairlead.dev/site-ports"
_PLAIN_HTTP = {"traefik.ingress.kubernetes.io/router.entrypoints": "web"}


@dataclass(frozen=True)
class Site:
    """A hostname with the service and the port that serve it. A release requests `check_path`."""

    hostname: str
    service: str
    port: int
    scheme: str = "https"
    check_path: str = "/"


def normalize_hostname(text: str) -> str:
    """Return a hostname in lowercase ASCII and without a final period, or "" if the text is not a hostname."""
    try:
        hostname = text.strip().removesuffix(".").encode("idna").decode().lower()
    except UnicodeError:
        return ""
    return hostname if is_host_name(hostname) and len(hostname) <= MAX_HOSTNAME_LENGTH else ""


def choose_sites(services: Sequence[Service], hosts: Mapping[str, str], findings: Findings) -> list[Site]:
    """Return the sites from `--host` and `x-ports`. A service's `--host` replaces its `x-ports`."""
    servers = [service for service in services if service.kind is ServiceKind.SERVER]
    resolved = (_resolve_host(hostname, destination, servers, findings) for hostname, destination in hosts.items())
    sites = {site.hostname: site for site in resolved if site}
    overridden = {site.service for site in sites.values()}
    for service in services:
        if service.name in overridden and service.spec.get("x-ports"):
            findings.add_note("no-effect", service.name, "`x-ports` has no effect, because `--host` replaces it.")
            continue
        for site in _read_x_ports(service, findings):
            if sites.setdefault(site.hostname, site) != site:
                findings.refuse(service.format_key("x-ports"), f"{site.hostname} is used twice. Remove one entry.")
    paths = {service.name: _read_check_path(service, findings) for service in services}
    return [replace(site, check_path=paths[site.service]) for _, site in sorted(sites.items())]


def _read_check_path(service: Service, findings: Findings) -> str:
    path = service.get_extension("check_path") or "/"
    if not CHECK_PATH.fullmatch(path):
        findings.refuse(service.format_key("x-fairlead.check_path"), "Use a path such as /health, with URL encoding.")
    return path


def _read_x_ports(service: Service, findings: Findings) -> Iterator[Site]:
    entries = service.spec.get("x-ports") or []
    for entry in entries if isinstance(entries, list) else [entries]:
        match = _X_PORT.fullmatch(str(entry).strip())
        hostname = normalize_hostname(match[1]) if match else ""
        if service.kind is not ServiceKind.SERVER:
            findings.refuse(service.format_key("x-ports"), "This service exits, so it cannot serve. Remove the key.")
        elif match and hostname and 0 < int(match[2]) <= MAX_PORT:
            yield Site(hostname, service.name, int(match[2]), (match[3] or "https").lower())
        else:
            findings.refuse(
                service.format_key("x-ports"),
                f"{entry!r} is not HOSTNAME:PORT/https or HOSTNAME:PORT/http. For other protocols, create a "
                "NodePort Service with kubectl, and allow its clients in the spec's `network.firewall.nodePorts`.",
            )


def _resolve_host(hostname: str, destination: str, servers: Sequence[Service], findings: Findings) -> Site | None:
    """Return the site of one `--host`. The service and the port can be omitted if there is only one choice."""
    match = _DESTINATION.fullmatch(destination)
    choices = _select_services(match[1], servers) if match else []
    usage = f"Use `--host {hostname}=SERVICE:PORT`, or `--remove-host {hostname}`."
    if match is None or len(choices) != 1:
        names = ", ".join(service.name for service in servers) or "none"
        findings.refuse(f"--host {hostname}", f"It does not select one of the running services ({names}). {usage}")
        return None
    [service] = choices
    ports = [int(match[2])] if match[2] else select_tcp(service.declared_ports or service.image_ports)
    if len(ports) == 1 and 0 < ports[0] <= MAX_PORT:
        return Site(hostname, service.name, ports[0])
    if ports or service.image.key:
        findings.refuse(f"--host {hostname}", f"It does not select one port of {service.name}. {usage}")
    else:
        findings.add_note(
            "image-unknown", service.name, f"{hostname} is omitted, because its port is unknown without the image."
        )
    return None


def _select_services(name: str, servers: Sequence[Service]) -> list[Service]:
    if name:
        return [service for service in servers if name.lower() in (service.name.lower(), service.object_name)]
    return [service for service in servers if service.declared_ports] or list(servers)


@dataclass(frozen=True)
class SitePorts:
    """The sites of one service, and the names of their ports. `names` also has those of an earlier release."""

    sites: Sequence[Site]
    names: Mapping[int, str]

    def to_metadata(self) -> Document:
        """Return the pod's metadata from which `read_port_names` gets the names for the next release."""
        text = ",".join(f"{port}={name}" for port, name in self.names.items())
        return {"annotations": {_PORTS_ANNOTATION: text}} if text else {}


def name_site_ports(sites: Sequence[Site], previous: Mapping[int, str]) -> SitePorts:
    """Name the published ports of one service.

    Routes use these names, and change only after the pods. A name therefore never disappears, so that old and new pods
    both serve during a release. A new port gets the name of a port that is no longer published.
    """
    published = sorted({site.port for site in sites})
    names = dict(previous)
    unused = sorted(names.keys() - set(published))
    for port in (port for port in published if port not in previous):
        fresh = f"http-{len(names) + 1}" if names else "http"
        names[port] = names.pop(unused.pop(0)) if unused else fresh
    return SitePorts(sites, dict(sorted(names.items())))


def read_port_names(objects: Iterable[Document]) -> dict[str, dict[int, str]]:
    """Return the port names of a release, by the Kubernetes name of each service."""
    texts = {
        get_name(item): get_annotations(get_pod_template(item)).get(_PORTS_ANNOTATION)
        for item in objects
        if item["kind"] == "Deployment"
    }
    entries = {name: re.findall("([0-9]{1,5})=([^,]+)", text) for name, text in texts.items() if text}
    return {service: {int(port): name for port, name in pairs} for service, pairs in entries.items()}


def build_site_services(namespace: str, service: Service, ports: SitePorts) -> Iterator[Document]:
    """Yield a Service for each named port. That of an earlier release stays, so that a rollback can use it at once."""
    name = service.object_name
    for port_name in ports.names.values():
        spec = {"selector": build_labels(name), "ports": [{"name": "http", "port": 80, "targetPort": port_name}]}
        yield build_object("Service", namespace, f"{name}-{port_name}", name, spec=spec)


def build_ingresses(namespace: str, service: Service, sites: Sequence[Site], ports: SitePorts) -> Iterator[Document]:
    """Yield an Ingress for each hostname of a service."""
    name = service.object_name
    for site in sites:
        backend = {"service": {"name": f"{name}-{ports.names[site.port]}", "port": {"number": 80}}}
        rule = {"host": site.hostname, "http": {"paths": [{"path": "/", "pathType": "Prefix", "backend": backend}]}}
        ingress = build_object("Ingress", namespace, f"site-{site.hostname}", name, spec={"rules": [rule]})
        annotations = dict(_PLAIN_HTTP) if site.scheme == "http" else {}
        if service.get_extension("password"):
            annotations[PASSWORD_ANNOTATION] = "true"
        if site.check_path != "/":
            annotations[CHECK_PATH_ANNOTATION] = site.check_path
        if annotations:
            ingress["metadata"]["annotations"] = annotations
        yield ingress


def note_exposure(service: Service, sites: Sequence[Site], findings: Findings) -> None:
    """Name the `ports` that stay private, and warn about a proxy that would handle TLS a second time."""
    published = {site.port for site in sites}
    private = sorted({item["target"] for item in service.spec.get("ports") or ()} - published)
    if private:
        ports = ", ".join(map(str, private[:5])) + (" and more" if private[5:] else "")
        findings.add_note(
            "private-port",
            service.name,
            f"Only the cluster's pods can connect to its `ports` ({ports}). To publish a website, add "
            f"`--host HOSTNAME={service.name}:PORT`.",
        )
    if 443 in {*private, *published} or _TLS_PROXIES.search(service.image.source):
        message = (
            "The cluster's ingress handles HTTPS, and sends plain HTTP. Turn off this service's TLS and redirects."
        )
        findings.add_note("own-tls-proxy", service.name, message)


def get_backend(ingress: Document) -> str:
    """Return the name of the Service to which a project's Ingress leads."""
    paths = (path for rule in get_list(ingress, "spec", "rules") for path in get_list(rule, "http", "paths"))
    return str(get_field(next(paths, None), "backend", "service", "name"))


def is_plain_http(ingress: Document) -> bool:
    """Return whether a site is served only without TLS."""
    return _PLAIN_HTTP.items() <= get_annotations(ingress).items()
