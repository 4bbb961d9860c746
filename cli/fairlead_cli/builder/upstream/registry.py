"""Reads from a repository through the OCI distribution API, with authentication and redirects.

An Authorization header is sent only to the origin that requested it, so a CDN receives none. A login is used only for
the registry's own challenges, and only with TLS unless Docker lists the registry as insecure.
"""

from __future__ import annotations

import base64
import http.client
import json
import re
import ssl
import string
import urllib.request
from collections.abc import Iterator, Mapping
from functools import cached_property
from http import HTTPStatus
from urllib.parse import quote, urlencode, urljoin, urlsplit

from fairlead_cli.builder import bounded_download
from fairlead_cli.builder.bounded_download import DownloadFailed, convert_errors, read_reply
from fairlead_cli.builder.upstream.docker_settings import (
    IDENTITY_TOKEN_USER,
    DaemonSettings,
    Login,
    create_tls_context,
    find_login,
)
from fairlead_cli.builder.upstream.routes import Repository, Route, list_routes
from fairlead_wire.util.http_client import USER_AGENT, send_request

MAX_REDIRECTS = 10
MAX_TOKEN_BYTES = 1 << 20
REDIRECT_STATUSES = (301, 302, 303, 307, 308)
CHALLENGE_PARAMETER = re.compile(r'(\w+) *= *(?:"([^"]*)"|([^\s,]*))')
TOKEN = re.compile(r"[!-~]+")


class RegistryClient:
    """Reads the manifests and blobs of one repository. Callers verify the content.

    `proxies` replaces the proxy variables of the environment.
    """

    def __init__(
        self, repository: Repository, daemon: DaemonSettings, proxies: Mapping[str, str] | None = None
    ) -> None:
        self._repository = repository
        self._is_insecure = daemon.is_insecure(repository.host)
        own_proxies = urllib.request.getproxies() if proxies is None else proxies
        self._routes = list_routes(repository.url, self._is_insecure, own_proxies, daemon.proxies)
        self._authorizations: dict[str, str] = {}  # by origin

    def read(self, path: str, max_bytes: int, accept: str = "*/*") -> Iterator[bytes]:
        """Yield the content at a path such as "blobs/DIGEST". Raises DownloadFailed."""
        with convert_errors():
            yield from _read_content(self._request("GET", path, accept), max_bytes)

    def read_headers(self, path: str, accept: str, method: str) -> http.client.HTTPMessage:
        """Return the headers of a path from a HEAD or GET request. Raises DownloadFailed."""
        with convert_errors(), self._request(method, path, accept) as reply:
            if reply.status != HTTPStatus.OK:
                raise _build_status_failure(reply)
            return reply.headers

    def _request(self, method: str, path: str, accept: str) -> http.client.HTTPResponse:
        """Request a path, and authenticate if that is required."""
        route, reply = self._connect(method, path, accept)
        authenticated: set[str] = set()
        # Each origin may require one new token, because there is none yet or because it has expired.
        while reply.status == HTTPStatus.UNAUTHORIZED and (origin := _get_origin(reply.url)) not in authenticated:
            reply.close()
            if len(authenticated) > MAX_REDIRECTS:
                break
            self._authorizations[origin] = self._authenticate(route, reply)
            authenticated.add(origin)
            route, reply = self._connect(method, path, accept)
        return reply

    def _connect(self, method: str, path: str, accept: str) -> tuple[Route, http.client.HTTPResponse]:
        """Request a path on the first route that returns any response, and use only that route from then on."""
        failures = []
        for route in self._routes:
            url = f"{route.url}/v2/{self._repository.name}/{path}"
            try:
                reply = self._send(route, method, url, self._authorizations, accept)
            except DownloadFailed as error:
                failures.append(str(error))
            else:
                self._routes = [route]
                return route, reply
        raise DownloadFailed("; ".join(failures))

    def _send(
        self,
        route: Route,
        method: str,
        url: str,
        authorizations: Mapping[str, str],
        accept: str,
        form: bytes | None = None,
    ) -> http.client.HTTPResponse:
        """Send a request and follow its redirects. Errors name only the origin, because a CDN's URL is a credential."""
        for _ in range(MAX_REDIRECTS + 1):
            origin = _get_origin(url)
            headers = {"Accept": accept}
            if origin in authorizations:
                headers["Authorization"] = authorizations[origin]
            proxies = route.choose_proxies(url)
            with convert_errors(f"cannot connect to {origin}{' through the proxy' if proxies else ''}: "):
                reply = self._open(urllib.request.Request(url, form, headers, method=method), proxies)  # noqa: S310
            url = find_redirect(reply)
            if not url:
                return reply
            if method == "POST":
                method = "GET"
                form = None
        raise DownloadFailed(f"more than {MAX_REDIRECTS} redirects")

    def _open(self, request: urllib.request.Request, proxies: Mapping[str, str]) -> http.client.HTTPResponse:
        """Send one request."""
        needs_tls = any(address.lower().startswith("https:") for address in (request.full_url, *proxies.values()))
        tls = self._tls_context if needs_tls else None
        return send_request(request, bounded_download.STALL_TIMEOUT_SECONDS, proxies, tls)

    def _authenticate(self, route: Route, reply: http.client.HTTPResponse) -> str:
        """Return the Authorization header that a response's challenge requires."""
        challenges = {}
        for header in reply.headers.get_all("WWW-Authenticate", ()):
            scheme, _, text = header.strip().partition(" ")
            pairs = CHALLENGE_PARAMETER.findall(text)
            challenges[scheme.lower()] = {name.lower(): quoted or plain for name, quoted, plain in pairs}
        if realm := challenges.get("bearer", {}).get("realm"):
            return f"Bearer {self._fetch_token(route, challenges['bearer'], self._choose_login(reply.url, realm))}"
        if "basic" in challenges and (login := self._choose_login(reply.url, reply.url)):
            return _format_basic(login)
        raise _build_status_failure(reply)

    def _fetch_token(self, route: Route, challenge: Mapping[str, str], login: Login | None) -> str:
        """Request a token for pulling from the repository, anonymously if there is no login."""
        realm = challenge["realm"]
        fields = {"scope": challenge.get("scope") or f"repository:{self._repository.name}:pull"}
        if "service" in challenge:
            fields["service"] = challenge["service"]
        if login and login.username == IDENTITY_TOKEN_USER:
            fields |= {"grant_type": "refresh_token", "refresh_token": login.secret, "client_id": USER_AGENT}
            reply = self._send(route, "POST", realm, {}, "*/*", urlencode(fields).encode())
        else:
            authorizations = {_get_origin(realm): _format_basic(login)} if login else {}
            separator = "&" if "?" in realm else "?"
            reply = self._send(route, "GET", f"{realm}{separator}{urlencode(fields)}", authorizations, "*/*")
        content = b"".join(_read_content(reply, MAX_TOKEN_BYTES))
        try:
            document = json.loads(content)
            token = document.get("token") or document["access_token"]
        except (ValueError, KeyError, AttributeError):
            token = None
        if not isinstance(token, str) or not TOKEN.fullmatch(token):
            raise DownloadFailed(f"{_get_origin(realm)} returned no token")
        return token

    def _choose_login(self, challenger_url: str, recipient_url: str) -> Login | None:
        """Return the login, if the challenge is the registry's own and the recipient's connection may carry it."""
        is_own_challenge = urlsplit(challenger_url).netloc == self._repository.host
        is_allowed = self._is_insecure or urlsplit(recipient_url).scheme == "https"
        return self._login if is_own_challenge and is_allowed else None

    @cached_property
    def _tls_context(self) -> ssl.SSLContext:
        return create_tls_context(self._repository.host, self._is_insecure)

    @cached_property
    def _login(self) -> Login | None:
        return next(filter(None, map(self._find_login, self._repository.login_hosts)), None)

    def _find_login(self, host: str) -> Login | None:
        return find_login(host)


def find_redirect(reply: http.client.HTTPResponse) -> str:
    """Close a response that redirects, and return the next URL. Return an empty string for any other response."""
    if reply.status not in REDIRECT_STATUSES or "Location" not in reply.headers:
        return ""
    reply.close()
    return urljoin(reply.url, quote(reply.headers["Location"], safe=string.punctuation, encoding="iso-8859-1"))


def _read_content(reply: http.client.HTTPResponse, max_bytes: int) -> Iterator[bytes]:
    with reply:
        if reply.status != HTTPStatus.OK:
            raise _build_status_failure(reply)
        for chunk, _ in read_reply(reply, max_bytes):
            yield chunk


def _build_status_failure(reply: http.client.HTTPResponse) -> DownloadFailed:
    """Describe a status with its standard phrase, from which `may_be_temporary` decides. Servers may send none."""
    phrase = http.client.responses.get(reply.status, "")
    if re.fullmatch("[0-9]{1,9}", seconds := reply.headers.get("Retry-After", "")):
        phrase += f" (retry after {seconds} s)"
    return DownloadFailed(f"{_get_origin(reply.url)} returned {reply.status} {phrase}")


def _format_basic(login: Login) -> str:
    return f"Basic {base64.b64encode(f'{login.username}:{login.secret}'.encode()).decode()}"


def _get_origin(url: str) -> str:
    parts = urlsplit(url)
    return f"{parts.scheme}://{parts.netloc}"
