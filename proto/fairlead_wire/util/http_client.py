"""The HTTP client for all downloads: urllib with Happy Eyeballs and Fairlead's user agent.

Ruff's `banned-api` setting rejects the other ways to open a URL.
"""

from __future__ import annotations

import http.client
import ssl
import urllib.request
from collections.abc import Mapping
from typing import Any

from fairlead_wire.util.happy_eyeballs import create_connection

USER_AGENT = "fairlead"
"""Some CDNs block Python's default user agent."""


def open_url(
    request: str | urllib.request.Request, timeout: float, proxies: Mapping[str, str] | None = None
) -> http.client.HTTPResponse:
    """Open a URL as `urlopen` does: follow redirects, and raise `HTTPError` for an error status.

    `proxies` has the keys of `getproxies`, and replaces the proxy variables of the environment.
    """
    proxy_handler = urllib.request.ProxyHandler(None if proxies is None else dict(proxies))
    return _open(urllib.request.build_opener(proxy_handler, _HttpHandler(), _HttpsHandler()), request, timeout)


def send_request(
    request: urllib.request.Request, timeout: float, proxies: Mapping[str, str], tls: ssl.SSLContext | None
) -> http.client.HTTPResponse:
    """Send one HTTP request, and return its response with any status. HTTPS requires `tls`."""
    opener = urllib.request.OpenerDirector()  # the default one also opens files and follows redirects
    opener.add_handler(urllib.request.ProxyHandler(dict(proxies)))
    opener.add_handler(_HttpHandler())
    if tls:
        opener.add_handler(_HttpsHandler(context=tls))
    opener.add_handler(urllib.request.UnknownHandler())
    return _open(opener, request, timeout)


def _open(
    opener: urllib.request.OpenerDirector, request: str | urllib.request.Request, timeout: float
) -> http.client.HTTPResponse:
    opener.addheaders = [("User-Agent", USER_AGENT)]
    reply: http.client.HTTPResponse = opener.open(request, timeout=timeout)
    return reply


class _HappyEyeballsHandler(urllib.request.AbstractHTTPHandler):
    """Connects to the server or its proxy with Happy Eyeballs."""

    def do_open(self, http_class: Any, req: urllib.request.Request, **options: Any) -> http.client.HTTPResponse:
        def build_connection(*arguments: Any, **keywords: Any) -> Any:
            connection = http_class(*arguments, **keywords)
            connection._create_connection = create_connection  # `connect` still sets up a proxy's tunnel and TLS
            return connection

        return super().do_open(build_connection, req, **options)


class _HttpHandler(_HappyEyeballsHandler, urllib.request.HTTPHandler):
    pass


class _HttpsHandler(_HappyEyeballsHandler, urllib.request.HTTPSHandler):
    pass
