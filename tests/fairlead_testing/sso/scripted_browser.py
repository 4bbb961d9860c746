"""An HTTP client with cookies that takes the place of the user's browser."""

from __future__ import annotations

import ssl
import urllib.request
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from dataclasses import dataclass
from email.message import Message
from http.cookiejar import CookieJar
from urllib.parse import urlencode, urljoin

import pytest

TIMEOUT_SECONDS = 30


@dataclass(frozen=True)
class Page:
    """The response at a URL."""

    url: str
    status: int
    text: str
    headers: Message

    @property
    def location(self) -> str:
        """The absolute target of a redirect."""
        return urljoin(self.url, self.headers["Location"])


class ScriptedBrowser:
    """Requests pages without a proxy, and trusts only the CAs in `ca_bundle`."""

    def __init__(self, ca_bundle: str) -> None:
        self.cookies, self._opener = CookieJar(), urllib.request.OpenerDirector()
        self._opener.add_handler(urllib.request.HTTPHandler())
        self._opener.add_handler(urllib.request.HTTPSHandler(context=ssl.create_default_context(cadata=ca_bundle)))
        self._opener.add_handler(urllib.request.HTTPCookieProcessor(self.cookies))

    def request(self, url: str, form: dict[str, str] | None = None) -> Page:
        """Request one URL without following a redirect."""
        with self._opener.open(url, urlencode(form).encode() if form else None, TIMEOUT_SECONDS) as response:
            return Page(url, response.status, response.read().decode(), response.headers)

    def open(self, url: str, form: dict[str, str] | None = None) -> Page:
        """Request a URL and follow its redirects."""
        page = self.request(url, form)
        return self.open(page.location) if 300 <= page.status < 400 else page


def replace_cli_browser(monkeypatch: pytest.MonkeyPatch, visit: Callable[[str], object]) -> None:
    """Make `fairlead login` call `visit` in a thread, instead of opening a browser."""

    @contextmanager
    def open_link(link: str) -> Iterator[None]:
        with ThreadPoolExecutor(1) as pool:
            visited = pool.submit(visit, link)
            yield
        visited.result()

    monkeypatch.setattr("fairlead_cli.system.browser.open_secret_link", open_link)
    monkeypatch.setenv("BROWSER", "true")
