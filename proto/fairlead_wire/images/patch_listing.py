"""Lists the newer patches of third-party programs, from the version lists of the Go module proxy.

The proxies in GOPROXY are tried in order, and any failure leads to the next one. `direct` is not supported.
"""

from __future__ import annotations

import http.client
import os
import re
import time
import urllib.error
import urllib.request
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from functools import partial
from http import HTTPStatus
from pathlib import Path
from urllib.parse import urlsplit

from fairlead_wire.errors import FairleadError, Invalid, Unreachable
from fairlead_wire.images.go_proxy import build_request, escape_path, list_proxies
from fairlead_wire.images.proxy import ProxySettings, build_proxy_environment, is_bypassed, remove_credentials
from fairlead_wire.images.versions import KUBERNETES, PROGRAMS, Versions, get_series, is_final_version
from fairlead_wire.protocol.facts import parse_version
from fairlead_wire.util.http_client import open_url
from fairlead_wire.util.parallel_lookups import run_lookups, wait_for_retry

LISTING_SECONDS = 8.0
MAX_LIST_BYTES = 1 << 20
KUBERNETES_MODULE = "k8s.io/kubernetes"
ADVICE = "Try again later, or set GOPROXY to a reachable Go module proxy."
_LIST_LINE = re.compile(r"v([0-9]+\.[0-9]+\.[0-9]+\S*)(\s.*)?")  # some proxies add a timestamp


@dataclass(frozen=True)
class PatchListing:
    """The newer patches of the programs that have any, newest first, and an error message for each failed lookup.

    `seconds` is the duration of the lookups.
    """

    newer: Mapping[str, tuple[str, ...]] = field(default_factory=dict)
    failures: Mapping[str, str] = field(default_factory=dict)
    seconds: float = field(default=0.0, compare=False, repr=False)


class _ListingFailed(Exception):
    """One proxy returned no version list. The text is the cause."""


def list_module_versions(module: str) -> list[str]:
    """Return a Go module's final versions without `v`, oldest first. Raises `Unreachable` if no proxy lists them."""
    found, failures = list_versions({module: module})
    if failures:
        raise Unreachable(failures[module].message, ADVICE)
    return found[module]


def list_patches(versions: Versions, seconds: float = LISTING_SECONDS) -> PatchListing:
    """Return each program's newer patches in the series of its version, within `seconds`."""
    started = time.monotonic()
    found, failures = list_versions({name: get_module(name) for name in versions}, seconds)
    newer = {name: select_newer_patches(versions[name], candidates) for name, candidates in found.items()}
    outdated = {name: patches for name, patches in newer.items() if patches}
    messages = {name: str(error) for name, error in failures.items()}
    return PatchListing(outdated, messages, time.monotonic() - started)


def get_module(program: str) -> str:
    """Return the Go module with a program's source."""
    return KUBERNETES_MODULE if program == KUBERNETES else PROGRAMS[program].module


def select_newer_patches(current: str, candidates: Iterable[str]) -> tuple[str, ...]:
    """Return the final versions in the series of `current` that are newer than it, newest first."""
    current = current.removeprefix("v")
    patches = {item for item in candidates if is_final_version(item) and get_series(item) == get_series(current)}
    newer = (item for item in patches if parse_version(item) > parse_version(current))
    return tuple(sorted(newer, key=parse_version, reverse=True))


def list_versions(
    modules: Mapping[str, str], seconds: float = LISTING_SECONDS, http_proxy: ProxySettings | None = None
) -> tuple[dict[str, list[str]], dict[str, FairleadError]]:
    """Return the final versions of several modules and the errors, both by the keys of `modules`.

    `http_proxy` replaces the proxy variables of the environment.
    """
    deadline = time.monotonic() + seconds
    lookups = {name: partial(_fetch_versions, module, deadline, http_proxy) for name, module in modules.items()}
    timeout_error = Unreachable(f"The Go module proxy did not respond within {seconds:g} s.", ADVICE)
    return run_lookups(lookups, seconds, timeout_error)


def _fetch_versions(module: str, deadline: float, http_proxy: ProxySettings | None) -> list[str]:
    prefix = f"Cannot list the versions of {module}"
    try:
        proxies = list_proxies(os.environ, Path(os.path.expanduser("~")))  # noqa: PTH111 (a user may have no home)
    except (OSError, ValueError) as error:
        raise Invalid(f"{prefix}: the file of `go env -w` is unreadable.", ADVICE) from error
    failures = []
    for index, proxy in enumerate(proxies):
        # A proxy that drops packets must leave time for the others.
        seconds = (deadline - time.monotonic()) / (len(proxies) - index)
        url = f"{proxy}/{escape_path(module)}/@v/list"
        try:
            return _parse_list(_fetch_list(url, time.monotonic() + seconds, http_proxy))
        except _ListingFailed as error:
            failures.append(f"{remove_credentials(proxy)} {error}")
    raise Unreachable(f"{prefix}: {'; '.join(failures) or 'GOPROXY lists no proxy'}.", ADVICE)


def _fetch_list(url: str, deadline: float, http_proxy: ProxySettings | None, may_retry: bool = True) -> bytes:
    try:
        request = build_request(url)
        proxies = _choose_proxies(request.full_url, http_proxy)
        with open_url(request, max(deadline - time.monotonic(), 0.001), proxies) as reply:
            return _read_list(reply, deadline)
    except urllib.error.HTTPError as error:
        error.close()
        is_limited = error.code == HTTPStatus.TOO_MANY_REQUESTS
        if is_limited and may_retry and wait_for_retry(error.headers.get("Retry-After", ""), deadline):
            return _fetch_list(url, deadline, http_proxy, may_retry=False)
        raise _ListingFailed(f"returned {error.code} {http.client.responses.get(error.code, '')}".strip()) from None
    except (ValueError, http.client.InvalidURL):  # the text can quote a part of a password
        raise _ListingFailed("or the HTTP proxy has an invalid URL") from None
    except http.client.HTTPException:
        raise _ListingFailed("returned an invalid or incomplete response") from None
    except OSError as error:
        cause = error.reason if isinstance(error, urllib.error.URLError) else error
        raise _ListingFailed(f"is unreachable ({str(cause)[:200]})") from None


def _choose_proxies(url: str, http_proxy: ProxySettings | None) -> dict[str, str]:
    if http_proxy is None:
        return urllib.request.getproxies()
    target = urlsplit(url)
    port = target.port or (443 if target.scheme == "https" else 80)
    if is_bypassed(target.hostname or "", port, http_proxy.no_proxy):
        return {}
    return dict.fromkeys(("http", "https"), build_proxy_environment(http_proxy)["HTTPS_PROXY"])


def _read_list(reply: http.client.HTTPResponse, deadline: float) -> bytes:
    expected = getattr(reply, "length", None) or 0  # a file URL has no length
    content = b""
    while chunk := reply.read1(1 << 16):
        content += chunk
        if len(content) > MAX_LIST_BYTES:
            raise _ListingFailed(f"returned more than {MAX_LIST_BYTES} bytes")
        if time.monotonic() > deadline:
            raise _ListingFailed("responded too slowly")
    if len(content) < expected:
        raise http.client.IncompleteRead(content)
    return content


def _parse_list(content: bytes) -> list[str]:
    lines = filter(None, map(str.strip, content.decode(errors="replace").splitlines()))
    matches = [_LIST_LINE.fullmatch(line) for line in lines]
    if not all(matches):
        raise _ListingFailed("returned something other than a version list, such as an error page")
    if not matches:
        raise _ListingFailed("lists no versions")
    return sorted({match[1] for match in matches if match and is_final_version(match[1])}, key=parse_version)
