"""Finds out which API servers of a kubeconfig respond to this machine."""

from __future__ import annotations

import ssl
from collections.abc import Iterable, Mapping
from concurrent.futures import ThreadPoolExecutor, as_completed
from http import HTTPStatus
from http.client import HTTPException, HTTPResponse
from typing import Any, TypeVar
from urllib.parse import urlsplit

from fairlead_wire.util.happy_eyeballs import create_connection

PROBE_SECONDS = 1.5
MAX_PARALLEL_PROBES = 64
Key = TypeVar("Key")


def list_responding(servers: Mapping[Key, Mapping[str, Any]], ca_bundle: str) -> list[Key]:
    """Probe the `cluster` entries of a kubeconfig in parallel, and return the names of those that respond, in order."""
    with ThreadPoolExecutor(MAX_PARALLEL_PROBES) as pool:
        results = pool.map(lambda server: _is_responding(server, ca_bundle), servers.values())
        return [name for name, is_responding in zip(servers, results, strict=True) if is_responding]


def find_responding(servers: Iterable[Mapping[str, Any]], ca_bundle: str) -> Mapping[str, Any] | None:
    """Probe `cluster` entries in parallel, and return the first that responds, without waiting for the others."""
    pool = ThreadPoolExecutor(MAX_PARALLEL_PROBES)
    probes = {pool.submit(_is_responding, server, ca_bundle): server for server in servers}
    pool.shutdown(wait=False)
    return next((probes[probe] for probe in as_completed(probes) if probe.result()), None)


def _is_responding(server: Mapping[str, Any], ca_bundle: str) -> bool:
    """Return whether a server of this cluster responds, and does not report that it is not ready.

    The request is anonymous, so a denial also counts as a response.
    """
    try:
        url = urlsplit(str(server.get("server")))
        if not url.hostname:
            return False
        tls = ssl.SSLContext(ssl.PROTOCOL_TLS_CLIENT)
        tls.load_verify_locations(cadata=ca_bundle)
        with (
            create_connection((url.hostname, url.port or 443), PROBE_SECONDS) as plain,
            tls.wrap_socket(plain, server_hostname=server.get("tls-server-name") or url.hostname) as connection,
            HTTPResponse(connection) as response,
        ):
            connection.sendall(b"GET /readyz HTTP/1.0\r\n\r\n")
            response.begin()
            return response.status < HTTPStatus.INTERNAL_SERVER_ERROR
    except (OSError, ValueError, HTTPException):
        return False
