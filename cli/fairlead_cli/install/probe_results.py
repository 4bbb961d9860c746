"""Runs the probes of a build's downloads on a server, and returns those that fail.

An image's probe uses the build's own registry client, so it follows the same mirrors, tokens and logins. It requests
the manifest with HEAD, which Docker Hub does not count as a pull. After a failure, it tries GET, as the build does,
because some pull-through caches respond to HEAD with 404.
"""

from __future__ import annotations

import http.client
import re
import urllib.request
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from urllib.parse import urlsplit

from fairlead_cli.builder.bounded_download import DownloadFailed
from fairlead_cli.builder.retries import MAX_REQUESTED_DELAY_SECONDS, REQUESTED_DELAY
from fairlead_cli.builder.upstream.docker_settings import LOOPBACK_CIDRS, DaemonSettings, Login
from fairlead_cli.builder.upstream.manifests import MEDIA_TYPES
from fairlead_cli.builder.upstream.registry import MAX_REDIRECTS, RegistryClient, find_redirect
from fairlead_cli.builder.upstream.routes import Repository
from fairlead_cli.install.download_probes import (
    DEFAULT_ROUTE,
    DIRECT_ROUTE,
    DownloadSettings,
    FileProbe,
    ImageProbe,
    Request,
)
from fairlead_cli.install.hosts import Host
from fairlead_cli.install.server_requests import NoResponse, ServerRequests

PULL_LIMIT = "429"
_REMAINING_PULLS = re.compile(r"(\d{1,9});w=(\d{1,9})")  # Docker Hub's RateLimit-Remaining, also with status 200


@dataclass(frozen=True)
class FailedDownload:
    """A URL that the build cannot download.

    `cause` is an HTTP status, the text of `NoResponse`, or "invalid". `failed_url` differs from `url` after a redirect
    or a token request, and can contain a credential. `registry` is an image's registry, as `docker login` names it.
    """

    probe: FileProbe | ImageProbe
    url: str
    cause: str
    failed_url: str = field(repr=False)
    registry: str = ""

    @property
    def failed_host(self) -> str:
        """The host that failed."""
        return urlsplit(self.failed_url).netloc.rpartition("@")[2]


def run_probes(
    host: Host, probes: Sequence[FileProbe | ImageProbe], settings: DownloadSettings
) -> list[FailedDownload]:
    """Return the failures of the probes for which no source works."""
    server = ServerRequests(host)
    tasks = [
        partial(_probe_image, server, probe, settings)
        if isinstance(probe, ImageProbe)
        else partial(_probe_file, server, probe, settings)
        for probe in probes
    ]
    return [failure for failures in server.run(tasks) for failure in failures]


def _probe_file(server: ServerRequests, probe: FileProbe, settings: DownloadSettings) -> list[FailedDownload]:
    failures = []
    for request in probe.requests:
        for method in ("HEAD", "GET"):  # some servers reject HEAD
            failed_url, result = _follow_redirects(server, request, method)
            if re.fullmatch(probe.accepted, result) or (result == "tls" and not settings.has_public_cas):
                return []
        failures.append(FailedDownload(probe, request.url, result, failed_url))
    return failures[:1]


def _follow_redirects(server: ServerRequests, request: Request, method: str) -> tuple[str, str]:
    """Return the last URL, and its HTTP status or the cause for which it did not respond."""
    url = request.url
    headers = {"Range": "bytes=0-0"} if method == "GET" else {}
    for _ in range(MAX_REDIRECTS + 1):
        try:
            reply = server.send(urllib.request.Request(url, None, headers, method=method), request.proxy)  # noqa: S310
            location = find_redirect(reply)
        except NoResponse as error:
            return url, str(error)
        except ValueError:
            break
        if not location:
            return url, str(reply.status)
        url = location
    return request.url, "invalid"


def _probe_image(server: ServerRequests, probe: ImageProbe, settings: DownloadSettings) -> list[FailedDownload]:
    failures = []
    for repository in probe.repositories:
        failure = _ManifestCheck(server, repository, settings, attempt=0).find_failure(probe, "HEAD")
        if failure:
            method = "HEAD" if failure.cause == PULL_LIMIT else "GET"  # GET would use one of the last pulls
            failure = _ManifestCheck(server, repository, settings, attempt=1).find_failure(probe, method)
        if not failure:
            return []
        failures.append(failure)
    return failures


def _exceeds_limit(pulls: int, headers: http.client.HTTPMessage) -> bool:
    """Return whether too few pulls remain in a window that is longer than the build would wait."""
    match = _REMAINING_PULLS.match(headers.get("RateLimit-Remaining", ""))
    if not match:
        return False
    remaining, window_seconds = map(int, match.groups())
    return remaining < pulls and window_seconds > MAX_REQUESTED_DELAY_SECONDS


def _avoid_lookup(daemon: DaemonSettings, repository: Repository) -> DaemonSettings:
    """Omit the default insecure CIDRs for a DNS name, because this machine may be unable to resolve public names."""
    is_dns_name = re.search(r"\.[a-z]", repository.host.lower())
    has_default_cidrs = set(daemon.insecure_cidrs) <= set(LOOPBACK_CIDRS)
    return replace(daemon, insecure_cidrs=()) if is_dns_name and has_default_cidrs else daemon


class _ManifestCheck(RegistryClient):
    """A registry client that has the server's network, proxies and logins."""

    def __init__(self, server: ServerRequests, repository: Repository, settings: DownloadSettings, attempt: int):
        super().__init__(
            repository,
            _avoid_lookup(settings.daemon or DaemonSettings(), repository),
            dict.fromkeys(("http", "https"), DEFAULT_ROUTE),
        )
        self._server = server
        self._attempt = attempt
        # An installed Docker can have its own CAs and insecure registries, which the build also uses.
        self._can_verify_tls = settings.has_public_cas and not settings.daemon
        self._last_response = (repository.url, "invalid")  # the URL and the status
        self._unanswered: list[tuple[str, str]] = []  # the URLs and causes since that response

    def find_failure(self, probe: ImageProbe, method: str) -> FailedDownload | None:
        """Return why the image cannot be pulled from this repository, or None if it can or the result is unknown."""
        path = f"manifests/{probe.version}"
        url = f"{self._repository.url}/v2/{self._repository.name}/{path}"
        fail = partial(FailedDownload, probe, url, registry=self._repository.login_hosts[0])
        try:
            headers = self.read_headers(path, ", ".join(MEDIA_TYPES), method)
        except DownloadFailed as error:
            failed_url, cause = self._unanswered[0] if self._unanswered else self._last_response
            is_unverifiable = not self._can_verify_tls and any(item == "tls" for _, item in self._unanswered)
            is_awaited = any(int(wait) <= MAX_REQUESTED_DELAY_SECONDS for wait in REQUESTED_DELAY.findall(str(error)))
            if is_unverifiable or is_awaited:
                return None
            return fail("invalid" if cause.startswith(("2", "3")) else cause, failed_url)
        return fail(PULL_LIMIT, url) if _exceeds_limit(probe.pulls, headers) else None

    def _open(self, request: urllib.request.Request, proxies: Mapping[str, str]) -> http.client.HTTPResponse:
        try:
            reply = self._server.send(request, next(iter(proxies.values()), DIRECT_ROUTE), self._attempt)
        except NoResponse as error:
            self._unanswered.append((request.full_url, str(error)))
            raise
        self._unanswered.clear()
        self._last_response = (request.full_url, str(reply.status))
        return reply

    def _find_login(self, host: str) -> Login | None:
        return self._server.find_login(host)
