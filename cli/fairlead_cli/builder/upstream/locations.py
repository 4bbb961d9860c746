"""Maps upstream's registries and download sites to the user's mirrors, and checks whether upstream is reachable."""

from __future__ import annotations

import http.client
import re
import time
import urllib.error
from collections.abc import Mapping
from dataclasses import dataclass
from urllib.parse import urlsplit

from fairlead_wire.errors import Invalid
from fairlead_wire.util.http_client import open_url

REGISTRY_MIRROR_VARIABLE = "FAIRLEAD_REGISTRY_MIRROR"
DOWNLOAD_MIRROR_VARIABLE = "FAIRLEAD_DOWNLOAD_MIRROR"
DEBIAN_MIRROR_VARIABLE = "FAIRLEAD_DEBIAN_MIRROR"
MIRROR_VARIABLES = (REGISTRY_MIRROR_VARIABLE, DOWNLOAD_MIRROR_VARIABLE, DEBIAN_MIRROR_VARIABLE, "GOPROXY")
"""The settings that a build on another machine also needs."""
DEFAULT_DEBIAN_MIRROR = "http://deb.debian.org/debian"
KUBERNETES_REGISTRY = "https://registry.k8s.io"
PROBE_TIMEOUT_SECONDS = 10.0
PROBE_DELAYS_SECONDS = (0.0, 0.5, 1.5)


@dataclass(frozen=True)
class UpstreamLocations:
    """The URLs of the mirrors to use instead of upstream, or empty strings.

    A mirror serves each upstream host below a path with that host's name, such as MIRROR/dl.k8s.io/release/.
    """

    registry_mirror: str = ""
    download_mirror: str = ""

    @property
    def registry_url(self) -> str:
        """The scheme and host of the registry that serves the Kubernetes images."""
        address = urlsplit(self.registry_mirror or KUBERNETES_REGISTRY)
        return f"{address.scheme}://{address.netloc}"

    def locate_file(self, url: str) -> str:
        """Return the URL from which to download an upstream file."""
        return f"{self.download_mirror}/{url.partition('://')[2]}" if self.download_mirror else url


def read_locations(environment: Mapping[str, str]) -> UpstreamLocations:
    """Return the mirrors that the environment sets. Raises Invalid if one is not a plain HTTP or HTTPS URL."""
    return UpstreamLocations(
        _read_mirror(environment, REGISTRY_MIRROR_VARIABLE), _read_mirror(environment, DOWNLOAD_MIRROR_VARIABLE)
    )


def _read_mirror(environment: Mapping[str, str], variable: str) -> str:
    """Return a mirror's URL without a trailing slash. The scheme defaults to https."""
    value = environment.get(variable, "").strip().rstrip("/")
    if not value:
        return ""
    scheme, _, address = value.rpartition("://")
    scheme = scheme.lower() or "https"
    if scheme not in ("http", "https") or address.startswith("/") or any(mark in address for mark in "@?# "):
        raise Invalid(
            f"{variable} must be an HTTP or HTTPS URL without credentials or a query.",
            f"Set it to a value such as https://mirror.example.com/upstream, or run `unset {variable}`.",
        )
    return f"{scheme}://{address}"


def locate_security_archive(environment: Mapping[str, str]) -> str:
    """Return the URL of Debian's security archive. A mirror at HOST/debian serves it at HOST/debian-security.

    Raises `Invalid` unless the mirror is an HTTP or HTTPS URL without credentials.
    """
    mirror = environment.get(DEBIAN_MIRROR_VARIABLE, "").strip().rstrip("/") or DEFAULT_DEBIAN_MIRROR
    if not re.fullmatch(r"https?://[^\s@?#]+", mirror):
        raise Invalid(
            f"{DEBIAN_MIRROR_VARIABLE} must be an HTTP or HTTPS URL without credentials or a query.",
            f"Set it to a value such as http://mirror.example.com/debian, or run `unset {DEBIAN_MIRROR_VARIABLE}`.",
        )
    has_path = mirror.count("/") > 2
    return f"{mirror}-security" if has_path else f"{mirror}/debian-security"


def is_registry_reachable(registry_url: str) -> bool:
    """Return whether a registry responds to any of several requests."""
    for delay in PROBE_DELAYS_SECONDS:
        time.sleep(delay)
        if _probe_registry(registry_url):
            return True
    return False


def _probe_registry(registry_url: str) -> bool:
    """Request a registry's API root and return whether a registry responds."""
    try:
        with open_url(f"{registry_url}/v2/", PROBE_TIMEOUT_SECONDS) as reply:
            return int(reply.status) == http.HTTPStatus.OK
    except urllib.error.HTTPError as error:
        error.close()
        # A token request and a rate limit both come from a registry. A proxy that blocks the host returns 403 or 5xx.
        return error.code in (http.HTTPStatus.UNAUTHORIZED, http.HTTPStatus.TOO_MANY_REQUESTS)
    except (OSError, ValueError, http.client.HTTPException):
        return False
