"""Checks what a visitor needs once the pods are ready: the ingress's route, a DNS record and a certificate."""

from __future__ import annotations

import socket
import ssl
import time
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass
from http.client import HTTPConnection, HTTPException
from urllib.parse import urlsplit

from cryptography import x509

from fairlead_cli.deploy.planning import list_hostnames
from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import get_name
from fairlead_cli.deploy.translation.sites import is_plain_http
from fairlead_cli.render.console import print_err
from fairlead_wire.kubernetes.object_fields import get_field, get_list
from fairlead_wire.util.happy_eyeballs import create_connection

CONNECT_SECONDS = 1.0
RESPONSE_SECONDS = 10.0
ROUTE_SECONDS = 10.0
CERTIFICATE_SECONDS = 45.0
POLL_SECONDS = 0.5
MAX_ADDRESSES = 8
_NO_ROUTE = b"404 page not found\n"
"""Traefik's response for an unknown hostname. Go's web server has the same one, so it ends only the wait."""
_NO_BACKEND = frozenset((b"no available server\n", b"Bad Gateway", b"Gateway Timeout"))
"""Traefik's responses if it has no pod, or cannot connect to one."""
MAX_BODY_BYTES = 64


@dataclass(frozen=True)
class SiteResult:
    """The state of one hostname. None means that the check was not possible or does not apply."""

    url: str
    is_served: bool | None
    has_dns_record: bool
    has_certificate: bool | None
    warnings: Sequence[str]


@dataclass(frozen=True)
class _Response:
    body: bytes
    has_certificate: bool


def check_sites(namespace: Namespace, ingresses: Sequence[Document], new_names: Sequence[str]) -> list[SiteResult]:
    """Return the state of each Ingress. Wait for the routes and certificates of those in `new_names`."""
    if not ingresses:
        return []
    deadline = time.monotonic() + (ROUTE_SECONDS if new_names else 0)
    # A new Ingress gets the address of a load balancer after a moment.
    while not (addresses := _find_ingress_addresses(namespace)) and time.monotonic() < deadline:
        time.sleep(POLL_SECONDS)
    started_at = time.monotonic()
    return [_check_site(namespace, item, addresses, started_at, get_name(item) in new_names) for item in ingresses]


def _find_ingress_addresses(namespace: Namespace) -> list[str]:
    """Return the addresses at which this machine reaches the ingress. With host ports, it runs on every node."""
    reported = (get_list(item, "status", "loadBalancer", "ingress") for item in namespace.list_objects("Ingress"))
    hosts = [urlsplit(server["server"]).hostname for server in namespace.api.access.servers.values()]
    hosts += (entry.get("ip") for entries in reported for entry in entries)
    candidates = [str(host) for host in dict.fromkeys(hosts) if host and host != "127.0.0.1"][:MAX_ADDRESSES]
    with ThreadPoolExecutor(MAX_ADDRESSES) as pool:
        return [host for host, is_open in zip(candidates, pool.map(_is_open, candidates), strict=True) if is_open]


def _is_open(host: str) -> bool:
    try:
        create_connection((host, 443), CONNECT_SECONDS).close()
    except OSError:
        return False
    return True


@dataclass(frozen=True)
class _Observation:
    """The start of each address's response, and the state of the certificate."""

    bodies: frozenset[bytes]
    has_certificate: bool | None
    issuer_message: str

    @property
    def is_served(self) -> bool | None:
        return self.bodies.isdisjoint(_NO_BACKEND) if self.bodies else None

    def choose_patience(self, is_new: bool, has_record: bool) -> float:
        """Return the number of seconds for which this state is normal after a release."""
        if is_new and self.has_certificate is False and not self.issuer_message:
            # Without a DNS record, only a private CA can issue a certificate.
            return CERTIFICATE_SECONDS if has_record else ROUTE_SECONDS
        return ROUTE_SECONDS if self.is_served is False or (is_new and _NO_ROUTE in self.bodies) else 0.0


def _observe(namespace: Namespace, ingress: Document, addresses: Sequence[str]) -> _Observation:
    [hostname] = list_hostnames(ingress)
    uses_tls = not is_plain_http(ingress)
    responses = list(filter(None, (_request(address, hostname, uses_tls) for address in addresses)))
    has_certificate = all(item.has_certificate for item in responses) if responses and uses_tls else None
    issuer_message = _read_issuer_message(namespace, ingress) if has_certificate is False else ""
    return _Observation(frozenset(response.body for response in responses), has_certificate, issuer_message)


def _check_site(
    namespace: Namespace, ingress: Document, addresses: Sequence[str], started_at: float, is_new: bool
) -> SiteResult:
    [hostname] = list_hostnames(ingress)
    has_record = _has_dns_record(hostname)
    observed = _observe(namespace, ingress, addresses)
    if observed.choose_patience(is_new, has_record):
        print_err(f"Waiting for the route and the certificate of {hostname}.")
    while time.monotonic() - started_at < observed.choose_patience(is_new, has_record):
        time.sleep(POLL_SECONDS)
        observed = _observe(namespace, ingress, addresses)
    url = f"{'http' if is_plain_http(ingress) else 'https'}://{hostname}"
    warnings = _list_warnings(hostname, observed, has_record)
    return SiteResult(url, observed.is_served, has_record, observed.has_certificate, warnings)


def _list_warnings(hostname: str, observed: _Observation, has_record: bool) -> list[str]:
    warnings = []
    if observed.is_served is None:
        warnings.append(f"{hostname} was not checked, because the ingress did not respond to this machine.")
    if not has_record:
        warnings.append(f"{hostname} has no DNS record. Create an A record for each server's public IP address.")
    if observed.has_certificate is False:
        default = "It requires a DNS record, and `ingress.acme` in the cluster spec. See docs/reference/https.md."
        warnings.append(f"{hostname} has no certificate yet. {observed.issuer_message or default}")
    return warnings


def _has_dns_record(hostname: str) -> bool:
    try:
        return bool(socket.getaddrinfo(hostname, None))
    except OSError:
        return False


def _read_issuer_message(namespace: Namespace, ingress: Document) -> str:
    """Return the ACME issuer's latest reason for not issuing a certificate, or ""."""
    selector = f"involvedObject.kind=Ingress,involvedObject.name={get_name(ingress)}"
    events = get_list(namespace.api.get(namespace.format_path("Event", fieldSelector=selector)), "items")
    latest: Document = max(events, key=lambda event: str(get_field(event, "metadata", "creationTimestamp")), default={})
    return "" if latest.get("reason") == "CertificateIssued" else str(latest.get("message", ""))


def _request(address: str, hostname: str, uses_tls: bool) -> _Response | None:
    """Request a site's front page from one address. The certificate is examined, and may still be self-signed."""
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname = False
    tls.verify_mode = ssl.CERT_NONE
    try:
        with (
            create_connection((address, 443 if uses_tls else 80), RESPONSE_SECONDS) as plain,
            closing(HTTPConnection(hostname)) as connection,
        ):
            connection.sock = tls.wrap_socket(plain, server_hostname=hostname) if uses_tls else plain
            certificate = connection.sock.getpeercert(True) if isinstance(connection.sock, ssl.SSLSocket) else None
            connection.request("GET", "/", headers={"User-Agent": "fairlead-deploy"})
            body = connection.getresponse().read(MAX_BODY_BYTES)
    except (OSError, HTTPException):
        return None
    return _Response(body, certificate is not None and _is_certificate_for(certificate, hostname))


def _is_certificate_for(encoded: bytes, hostname: str) -> bool:
    try:
        extension = x509.load_der_x509_certificate(encoded).extensions.get_extension_for_class(
            x509.SubjectAlternativeName
        )
    except (ValueError, x509.ExtensionNotFound):
        return False
    return not {hostname, f"*.{hostname.partition('.')[2]}"}.isdisjoint(
        extension.value.get_values_for_type(x509.DNSName)
    )
