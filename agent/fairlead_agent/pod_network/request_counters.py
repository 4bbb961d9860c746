"""Reads the request counters of a Traefik pod on this node. A NetworkPolicy never blocks a pod's own node."""

from __future__ import annotations

import http.client
import time
import urllib.request
from collections.abc import Iterator
from ipaddress import ip_address

from fairlead_agent.effects import HostFailure
from fairlead_wire.applications.routers import parse_counters
from fairlead_wire.protocol.applications import RouterCounter
from fairlead_wire.protocol.cni import INGRESS_METRICS_PORT
from fairlead_wire.util.http_client import send_request

TIMEOUT_SECONDS = 4.0
MAX_LINE_BYTES = 65_536


def read_request_counters(address: str, port: int = INGRESS_METRICS_PORT) -> list[RouterCounter]:
    """Return the counters of the pod with this IP address. Blocks, and raises `HostFailure`."""
    try:
        host = f"[{address}]" if ip_address(address).version == 6 else address
        request = urllib.request.Request(f"http://{host}:{port}/metrics")
        with send_request(request, TIMEOUT_SECONDS, proxies={}, tls=None) as response:
            if response.status != http.HTTPStatus.OK:
                raise HostFailure(f"Traefik returned status {response.status} for its metrics")
            return parse_counters(_read_lines(response))
    except (OSError, ValueError, http.client.HTTPException) as error:
        raise HostFailure(f"cannot read Traefik's metrics: {error}") from None


def _read_lines(response: http.client.HTTPResponse) -> Iterator[bytes]:
    """Yield one line at a time, because the whole response can have several megabytes."""
    deadline = time.monotonic() + TIMEOUT_SECONDS
    while line := response.readline(MAX_LINE_BYTES):
        if time.monotonic() > deadline:
            raise TimeoutError("timed out")
        yield line
