"""Looks for tags in a registry's tag list, which the OCI distribution specification divides into pages."""

from __future__ import annotations

import http.client
import json
import re
from collections.abc import Mapping, Set
from http import HTTPStatus
from urllib.parse import urlencode, urlsplit

from fairlead_cli.builder.bounded_download import DownloadFailed
from fairlead_cli.builder.upstream.docker_settings import DaemonSettings
from fairlead_cli.builder.upstream.registry import RegistryClient
from fairlead_cli.builder.upstream.routes import Repository, Route
from fairlead_wire.util.parallel_lookups import wait_for_retry

PAGE_SIZE = 1000  # Amazon ECR rejects more
MAX_PAGES = 100
MAX_PAGE_BYTES = 16 << 20  # registry.k8s.io also describes every manifest
_NEXT_LINK = re.compile(r'<([^<>]*)>[^<]*;\s*rel\s*=\s*"?next\b', re.IGNORECASE)


class TagListClient(RegistryClient):
    """Reads a repository's tags without Docker. `deadline` is the monotonic time that a retry must not pass."""

    def __init__(self, repository: Repository, deadline: float) -> None:
        super().__init__(repository, DaemonSettings())
        self._deadline = deadline
        self._has_waited = False
        self._links = ""

    def find_tags(self, wanted: Set[str]) -> set[str]:
        """Return the wanted tags that exist. Raises DownloadFailed."""
        found: set[str] = set()
        query = f"n={PAGE_SIZE}"
        for _ in range(MAX_PAGES):
            content = b"".join(self.read(f"tags/list?{query}", MAX_PAGE_BYTES, "application/json"))
            tags = _parse_tags(content)
            found.update(tag for tag in tags if tag in wanted)
            if found == wanted:
                return found
            following = self._find_next_query(tags, query)
            if following is None:
                return found
            query = following
        raise DownloadFailed(f"the list has more than {MAX_PAGES} pages")

    def _find_next_query(self, tags: list[str], query: str) -> str | None:
        """Return the query for the page after these tags, or None at the end. A full page need not have a link."""
        if link := _NEXT_LINK.search(self._links):
            # Behind a mirror or a redirect, the link has the host and the path of the other registry.
            try:
                return urlsplit(link[1]).query
            except ValueError:
                raise DownloadFailed("the link to the next page is invalid") from None
        if len(tags) != PAGE_SIZE:
            return None
        following = urlencode({"n": PAGE_SIZE, "last": tags[-1]})
        return None if following == query else following  # registry.k8s.io drops the query in its redirect

    def _send(
        self,
        route: Route,
        method: str,
        url: str,
        authorizations: Mapping[str, str],
        accept: str,
        form: bytes | None = None,
    ) -> http.client.HTTPResponse:
        """Send a request, repeat it once after a short rate limit, and keep the response's links."""
        reply = super()._send(route, method, url, authorizations, accept, form)
        is_first_limit = reply.status == HTTPStatus.TOO_MANY_REQUESTS and not self._has_waited
        if is_first_limit and wait_for_retry(reply.headers.get("Retry-After", ""), self._deadline):
            self._has_waited = True
            reply.close()
            reply = super()._send(route, method, url, authorizations, accept, form)
        self._links = ", ".join(reply.headers.get_all("Link", ()))
        return reply


def _parse_tags(content: bytes) -> list[str]:
    try:
        tags = json.loads(content)["tags"] or []  # null for a repository without tags
    except (ValueError, KeyError, TypeError):
        tags = None
    if not isinstance(tags, list) or not all(isinstance(tag, str) for tag in tags):
        raise DownloadFailed("the response is not a list of tags")
    return tags
