"""Checks what a visitor needs: a usable response at the real hostname, a DNS record and a certificate."""

from __future__ import annotations

import socket
import ssl
import string
import time
from collections.abc import Collection, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from dataclasses import dataclass, replace
from functools import partial
from http import HTTPStatus
from http.client import HTTPConnection, HTTPException
from urllib.parse import quote, urljoin, urlsplit, urlunsplit

from cryptography import x509

from fairlead_cli.deploy.planning import list_hostnames
from fairlead_cli.deploy.session import Namespace
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import SERVICE_LABEL, get_label, get_name
from fairlead_cli.deploy.translation.sites import CHECK_PATH_ANNOTATION, is_plain_http
from fairlead_cli.render.console import print_err
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field, get_list
from fairlead_wire.util.happy_eyeballs import create_connection

CONNECT_SECONDS = 1.0
RESPONSE_SECONDS = 30.0
ROUTE_SECONDS = 10.0
CERTIFICATE_SECONDS = 45.0
ERROR_SECONDS = 3.0
UNAVAILABLE_SECONDS = 30.0
"""A proxy returns 502, 503 or 504 while its backend starts."""
BACKLOG_SECONDS = 120.0
"""A site first serves the requests that have waited for it. An undo would make its visitors wait again."""
SETTLE_SECONDS = 1.0
"""The ingress can still use an old pod or route for this long."""
POLL_SECONDS = 0.5
MAX_ADDRESSES = 8
MAX_REDIRECTS = 5
MAX_BODY_BYTES = 64
NO_RESPONSE = 0
_NO_ROUTE = b"404 page not found\n"
"""Traefik's response for an unknown hostname. Go's web server has the same one, so it fails no release."""
_UNAVAILABLE = (HTTPStatus.BAD_GATEWAY, HTTPStatus.SERVICE_UNAVAILABLE, HTTPStatus.GATEWAY_TIMEOUT)


@dataclass(frozen=True)
class SiteResult:
    """The state of one hostname. None means that the check was not possible or does not apply.

    `status` is the worst HTTP status, or 0 for no response. `failure` is a clause that says why a site is not served.
    """

    url: str
    service: str
    is_served: bool | None
    status: int | None
    failure: str
    has_dns_record: bool
    has_certificate: bool | None
    warnings: Sequence[str]


@dataclass(frozen=True)
class _Response:
    status: int
    body: bytes = b""
    location: str = ""
    cookies: Sequence[str] = ()
    has_certificate: bool | None = None


def _find_failure(status: int, earlier: int) -> str:
    """Return why a visitor cannot use a response, or "". `earlier` is the status before the release, if it is known.

    Django returns 400 for an unknown hostname, but some APIs always do. Many APIs have no front page at all.
    """
    if status == HTTPStatus.LOOP_DETECTED:
        return "redirects in a loop"
    if status == NO_RESPONSE:
        return f"does not respond within {RESPONSE_SECONDS:.0f} s"
    is_rejected = status == HTTPStatus.BAD_REQUEST != earlier
    is_lost = status == HTTPStatus.NOT_FOUND and NO_RESPONSE < earlier < HTTPStatus.BAD_REQUEST
    return f"returns status {status}" if is_rejected or is_lost or status >= HTTPStatus.INTERNAL_SERVER_ERROR else ""


def read_statuses(namespace: Namespace, ingresses: Sequence[Document]) -> dict[str, int]:
    """Return the status of each site by its URL. One working address shows that the running release is not at fault."""
    addresses = _find_ingress_addresses(namespace) if ingresses else []
    statuses = {}
    for ingress in ingresses if addresses else ():
        found = (response.status for response in _visit_all(ingress, addresses))
        statuses[_format_url(ingress)] = min(found, key=lambda status: bool(_find_failure(status, status)))
    return statuses


class SiteChecker:
    """Requests a project's sites from each address of the ingress, and compares them with their `earlier` statuses.

    `new_names` has the Ingresses that the release creates. Traefik's own 404 page is a failure at `routed_hostnames`.
    """

    def __init__(
        self,
        namespace: Namespace,
        earlier: Mapping[str, int],
        new_names: Collection[str] = (),
        routed_hostnames: Collection[str] = (),
    ) -> None:
        self._namespace = namespace
        self._earlier = earlier
        self._new_names = new_names
        self._routed_hostnames = routed_hostnames

    def was_failing(self, site: SiteResult) -> bool:
        """Return whether a site already failed before the release."""
        return site.url in self._earlier and bool(_find_failure(self._earlier[site.url], self._earlier[site.url]))

    def check(self, ingresses: Sequence[Document]) -> list[SiteResult]:
        """Return the state of each site. Wait for the routes and certificates of the new ones."""
        if not ingresses:
            return []
        deadline = time.monotonic() + (ROUTE_SECONDS if self._new_names else 0)
        # A new Ingress gets the address of a load balancer after a moment.
        while not (addresses := _find_ingress_addresses(self._namespace)) and time.monotonic() < deadline:
            time.sleep(POLL_SECONDS)
        started_at = time.monotonic()
        return [self._check_site(item, addresses, started_at) for item in ingresses]

    def _check_site(self, ingress: Document, addresses: Sequence[str], started_at: float) -> SiteResult:
        [hostname] = list_hostnames(ingress)
        is_new = get_name(ingress) in self._new_names
        has_record = _has_dns_record(hostname)
        observed = self._observe(ingress, addresses)
        if observed.choose_patience(is_new, has_record) > ERROR_SECONDS:
            print_err(f"Waiting for {hostname}{' and its certificate' if is_new else ''}.")
        while time.monotonic() - started_at < observed.choose_patience(is_new, has_record):
            time.sleep(POLL_SECONDS)
            observed = self._observe(ingress, addresses)
        worst = observed.worst
        return SiteResult(
            url=_format_url(ingress),
            service=get_label(ingress, SERVICE_LABEL),
            is_served=not observed.failure if worst else None,
            status=worst.status if worst else None,
            failure=observed.failure,
            has_dns_record=has_record,
            has_certificate=observed.has_certificate,
            warnings=_list_warnings(hostname, observed, has_record),
        )

    def _observe(self, ingress: Document, addresses: Sequence[str]) -> _Observation:
        earlier = self._earlier.get(_format_url(ingress), NO_RESPONSE)
        responses = _visit_all(ingress, addresses)
        # A server that has failed since is no fault of the release.
        responses = [item for item in responses if item.status != NO_RESPONSE] or responses
        worst = max(
            responses, key=lambda item: (_find_failure(item.status, earlier), item.body == _NO_ROUTE), default=None
        )
        certificates = [item.has_certificate for item in responses if item.has_certificate is not None]
        has_certificate = all(certificates) if certificates else None
        issuer_message = _read_issuer_message(self._namespace, ingress) if has_certificate is False else ""
        failure = _find_failure(worst.status, earlier) if worst else ""
        if worst and worst.body == _NO_ROUTE and list_hostnames(ingress)[0] in self._routed_hostnames:
            failure = "returns `404 page not found`, as the ingress does for a hostname without a route"
        return _Observation(worst, failure, has_certificate, issuer_message)


def _format_url(ingress: Document) -> str:
    return f"{'http' if is_plain_http(ingress) else 'https'}://{list_hostnames(ingress)[0]}"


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
    """The worst response of all addresses, and the state of the certificate."""

    worst: _Response | None
    failure: str
    has_certificate: bool | None
    issuer_message: str

    def choose_patience(self, is_new: bool, has_record: bool) -> float:
        """Return the number of seconds for which this state is normal after a release."""
        if self.worst and self.worst.status == NO_RESPONSE:
            return BACKLOG_SECONDS
        if self.worst and self.failure:
            return UNAVAILABLE_SECONDS if self.worst.status in _UNAVAILABLE else ERROR_SECONDS
        if is_new and self.has_certificate is False and not self.issuer_message:
            # Without a DNS record, only a private CA can issue a certificate.
            return CERTIFICATE_SECONDS if has_record else ROUTE_SECONDS
        return ROUTE_SECONDS if is_new and self.worst and self.worst.body == _NO_ROUTE else 0.0


def _list_warnings(hostname: str, observed: _Observation, has_record: bool) -> list[str]:
    warnings = []
    if observed.worst is None:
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


def _visit_all(ingress: Document, addresses: Sequence[str]) -> list[_Response]:
    url = _format_url(ingress) + get_annotations(ingress).get(CHECK_PATH_ANNOTATION, "/")
    with ThreadPoolExecutor(MAX_ADDRESSES) as pool:
        return list(pool.map(partial(_visit, url), addresses))


def _visit(url: str, address: str) -> _Response:
    """Request a page as a browser does, and follow its redirects within the site."""
    site = urlsplit(url).netloc
    cookies: dict[str, str] = {}
    first = response = _request(address, url, cookies)
    for _ in range(MAX_REDIRECTS):
        cookies |= (text.partition(";")[0].partition("=")[::2] for text in response.cookies)
        url = _find_redirect(url, response, site)
        if not url:
            return replace(response, has_certificate=first.has_certificate)
        response = _request(address, url, cookies)
    status = HTTPStatus.LOOP_DETECTED.value if _find_redirect(url, response, site) else response.status
    return replace(response, status=status, has_certificate=first.has_certificate)


def _find_redirect(url: str, response: _Response, site: str) -> str:
    """Return the URL within the site to which a response redirects, or ""."""
    try:
        target = urlsplit(urljoin(url, response.location))
    except ValueError:
        return ""
    is_redirect = response.location and HTTPStatus.MULTIPLE_CHOICES <= response.status < HTTPStatus.BAD_REQUEST
    is_own = target.netloc.lower() == site and target.scheme in ("http", "https")
    return target.geturl() if is_redirect and is_own else ""


def _request(address: str, url: str, cookies: Mapping[str, str]) -> _Response:
    """Request a page from one address. The certificate is examined, and may still be self-signed."""
    scheme, hostname, path, query, _ = urlsplit(url)
    target = quote(urlunsplit(("", "", path or "/", query, "")), string.punctuation, "latin-1")
    headers = {"User-Agent": "fairlead-deploy", "Accept": "text/html,*/*"}
    if cookies:
        headers["Cookie"] = "; ".join(map("=".join, cookies.items()))
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
    tls.check_hostname = False
    tls.verify_mode = ssl.CERT_NONE
    has_certificate = None
    try:
        with (
            create_connection((address, 443 if scheme == "https" else 80), RESPONSE_SECONDS) as plain,
            closing(HTTPConnection(hostname)) as connection,
        ):
            connection.sock = plain
            if scheme == "https":
                connection.sock = tls.wrap_socket(plain, server_hostname=hostname)
                has_certificate = _is_certificate_for(connection.sock.getpeercert(True) or b"", hostname)
            connection.request("GET", target, headers=headers)
            response = connection.getresponse()
            # The body of another page can be an endless stream.
            body = response.read(MAX_BODY_BYTES) if response.status == HTTPStatus.NOT_FOUND else b""
    except (OSError, HTTPException, ValueError):
        return _Response(NO_RESPONSE)
    new_cookies = response.headers.get_all("Set-Cookie", [])
    return _Response(response.status, body, response.getheader("Location", ""), new_cookies, has_certificate)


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
