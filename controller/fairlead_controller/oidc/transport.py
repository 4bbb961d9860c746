"""Sends HTTPS requests to the OIDC provider, with a deadline and a size limit, off the event loop."""

from __future__ import annotations

import asyncio
import json
import ssl
import time
from collections.abc import Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, field
from functools import cached_property
from typing import Any
from urllib.parse import unquote, urlencode, urlsplit
from urllib.request import getproxies, proxy_bypass

import certifi
import urllib3

from fairlead_wire.errors import Unreachable
from fairlead_wire.reasons import Reason
from fairlead_wire.util import happy_eyeballs
from fairlead_wire.util.http_client import USER_AGENT

TIMEOUT_SECONDS = 8.0
MAX_RESPONSE_BYTES = 512 * 1024
MAX_QUOTE_LENGTH = 200
# Unauthenticated callers cause these requests, so they must not occupy the threads of the rest of the controller.
_THREADS = ThreadPoolExecutor(8, thread_name_prefix="oidc")


@dataclass(frozen=True)
class JsonResponse:
    """An HTTP status and the JSON object in the body. `body` is empty if the body is not a JSON object."""

    status: int
    body: Mapping[str, Any] = field(repr=False)


class Transport:
    """An HTTPS client that follows no redirects. It trusts only `ca_bundle`, or else the public CAs."""

    def __init__(self, ca_bundle: str) -> None:
        self._ca_bundle = ca_bundle
        happy_eyeballs.enable_in_urllib3()

    async def request(
        self, url: str, form: Mapping[str, str] | None = None, headers: Mapping[str, str] | None = None
    ) -> JsonResponse:
        """Send a GET request, or a POST request with `form`. Raises `Unreachable` if no complete response arrives."""
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                return await asyncio.get_running_loop().run_in_executor(_THREADS, self._send, url, form, headers or {})
        except urllib3.exceptions.SSLError as error:
            raise build_provider_error(
                f"The TLS connection to {url} failed: {quote_text(error)}.",
                "If the provider has a private CA, a fleet admin must pass it to `fairlead user sso set --ca-file`.",
            ) from None
        except urllib3.exceptions.NewConnectionError as error:
            cause = getattr(error.__cause__, "strerror", "") or error
            raise build_provider_error(f"The controller cannot connect to {url}: {quote_text(cause)}.") from None
        except (TimeoutError, urllib3.exceptions.TimeoutError):
            raise build_provider_error(f"{url} did not respond within {TIMEOUT_SECONDS:g} seconds.") from None
        except (OSError, urllib3.exceptions.HTTPError) as error:
            raise build_provider_error(f"The request to {url} failed: {quote_text(error)}.") from None

    @cached_property
    def _tls(self) -> ssl.SSLContext:
        context = ssl.create_default_context(cadata=self._ca_bundle or None)
        if not self._ca_bundle:
            context.load_verify_locations(certifi.where())  # The controller's image may have no system CAs.
        # Python 3.13 sets this flag, which rejects many private CAs that the API server and browsers accept.
        context.verify_flags &= ~ssl.VERIFY_X509_STRICT
        return context

    def _send(self, url: str, form: Mapping[str, str] | None, headers: Mapping[str, str]) -> JsonResponse:
        """Send one request on a new connection and read the response. Blocks the thread."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        content = b""
        content_type = {} if form is None else {"Content-Type": "application/x-www-form-urlencoded"}
        with (
            self._open_pool(url) as pool,
            pool.request(
                "GET" if form is None else "POST",
                url,
                body=None if form is None else urlencode(form),
                headers={"Accept": "application/json", "User-Agent": USER_AGENT, **content_type, **headers},
                timeout=TIMEOUT_SECONDS,
                retries=False,
                redirect=False,
                preload_content=False,
                decode_content=False,
            ) as response,
        ):
            while chunk := response.read1(64 * 1024):
                if len(content := content + chunk) > MAX_RESPONSE_BYTES:
                    raise build_provider_error(f"The response of {url} exceeds {MAX_RESPONSE_BYTES // 1024} KiB.")
                if time.monotonic() > deadline:
                    raise TimeoutError
            return JsonResponse(response.status, _parse_json_object(content))

    def _open_pool(self, url: str) -> urllib3.PoolManager:
        """Return a connection pool that uses the HTTPS proxy from the environment, unless `no_proxy` has the host."""
        proxy = getproxies().get("https")
        if not proxy or proxy_bypass(urlsplit(url).hostname or ""):
            return urllib3.PoolManager(ssl_context=self._tls)
        address = urllib3.util.parse_url(proxy if "://" in proxy else f"http://{proxy}")
        credentials = urllib3.make_headers(proxy_basic_auth=unquote(address.auth)) if address.auth else None
        return urllib3.ProxyManager(address._replace(auth=None).url, proxy_headers=credentials, ssl_context=self._tls)


def build_provider_error(message: str, next_step: str = "") -> Unreachable:
    """Build the error for a provider that is unreachable or does not follow the protocol."""
    next_step = next_step or "Check that the OIDC provider is running and that the controller can reach it."
    return Unreachable(message, next_step, reason=Reason.SSO_PROVIDER_FAILED)


def quote_text(value: object) -> str:
    """Return a short, printable form of an untrusted value for an error message."""
    return "".join(char if char.isprintable() else " " for char in str(value)[:MAX_QUOTE_LENGTH]).rstrip(". ")


def _parse_json_object(content: bytes) -> Mapping[str, Any]:
    try:
        document = json.loads(content)
    except (ValueError, RecursionError):
        return {}
    return document if isinstance(document, dict) else {}
