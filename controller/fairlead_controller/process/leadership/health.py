"""The plain HTTP health port for load balancers and probes. It is the only port that a standby opens."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from http import HTTPStatus

from prometheus_client import CONTENT_TYPE_LATEST, CollectorRegistry, Gauge, ProcessCollector, generate_latest

from fairlead_controller.wiring.config import format_endpoint
from fairlead_wire.errors import Refused

MAX_REQUEST_BYTES = 8192
REQUEST_TIMEOUT_SECONDS = 5.0
MAX_CONNECTIONS = 100
"""Limits the file descriptors that unauthenticated clients can use. The oldest connection is closed first."""
_TEXT = "text/plain; charset=utf-8"


@dataclass(frozen=True)
class HealthChecks:
    """The state that the health port reports. Neither function may block."""

    is_serving: Callable[[], bool]
    can_reach_database: Callable[[], bool]


@asynccontextmanager
async def serve_health(listen: str, port: int, checks: HealthChecks) -> AsyncIterator[None]:
    """Serve /healthz, /livez and /metrics during the block. Raises `Refused` if the port cannot be bound.

    The server runs in the controller's event loop, so a controller that hangs fails every check.
    """
    responder = _Responder(checks)
    server = await asyncio.start_server(responder.respond, sock=_bind_port(listen, port), limit=MAX_REQUEST_BYTES)
    try:
        yield
    finally:
        server.close()
        responder.close_connections()


def build_health_metrics(checks: HealthChecks) -> CollectorRegistry:
    """Return a registry with one gauge for each health check."""
    registry = CollectorRegistry()
    for name, help_text, read in (
        ("leader", "1 if this controller is the leader and serves the API, otherwise 0.", checks.is_serving),
        ("database_up", "1 if this controller can reach the database, otherwise 0.", checks.can_reach_database),
    ):
        Gauge(f"fairlead_controller_{name}", help_text, registry=registry).set_function(read)
    return registry


class _Responder:
    """Responds to one HTTP request per connection."""

    def __init__(self, checks: HealthChecks) -> None:
        self._checks = checks
        self._writers: list[asyncio.StreamWriter] = []
        self._metrics = build_health_metrics(checks)
        ProcessCollector(registry=self._metrics)

    async def respond(self, reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        """Read a request, send the response and close the connection."""
        if len(self._writers) >= MAX_CONNECTIONS:
            self._writers.pop(0).close()
        self._writers.append(writer)
        try:
            with suppress(OSError, EOFError, asyncio.LimitOverrunError, asyncio.CancelledError):
                async with asyncio.timeout(REQUEST_TIMEOUT_SECONDS):
                    writer.write(self._build_response(await reader.readuntil(b"\r\n\r\n")))
                    await writer.drain()
        finally:
            writer.close()
            with suppress(ValueError):
                self._writers.remove(writer)

    def close_connections(self) -> None:
        """Close the connections that have not sent a complete request."""
        for writer in self._writers:
            writer.close()

    def _build_response(self, request: bytes) -> bytes:
        method, _, rest = request.partition(b"\r\n")[0].decode("latin-1").partition(" ")
        status, content_type, body = self._route(method, rest.partition(" ")[0].partition("?")[0])
        head = (
            f"HTTP/1.1 {status.value} {status.phrase}\r\nContent-Type: {content_type}\r\n"
            f"Content-Length: {len(body)}\r\nCache-Control: no-store\r\nConnection: close\r\n\r\n"
        )
        return head.encode() + (b"" if method == "HEAD" else body)

    def _route(self, method: str, path: str) -> tuple[HTTPStatus, str, bytes]:
        """Return the status, content type and body for a request."""
        if method not in ("GET", "HEAD", "OPTIONS"):  # HAProxy sends OPTIONS by default
            return HTTPStatus.METHOD_NOT_ALLOWED, _TEXT, b"Use GET.\n"
        if path == "/healthz" and self._checks.is_serving():
            return HTTPStatus.OK, _TEXT, b"leader\n"
        if path == "/healthz":
            return HTTPStatus.SERVICE_UNAVAILABLE, _TEXT, b"standby\n"
        if path == "/livez":
            return HTTPStatus.OK, _TEXT, b"ok\n"
        if path == "/metrics":
            return HTTPStatus.OK, CONTENT_TYPE_LATEST, generate_latest(self._metrics)
        return HTTPStatus.NOT_FOUND, _TEXT, b"Not found. Use /healthz, /livez or /metrics.\n"


def _bind_port(listen: str, port: int) -> socket.socket:
    """Return a listening socket. A wildcard address listens on both IPv4 and IPv6, as the gRPC listeners do."""
    dual_stack = listen in ("0.0.0.0", "::", "[::]") and socket.has_dualstack_ipv6()  # noqa: S104
    family = socket.AF_INET6 if dual_stack or ":" in listen else socket.AF_INET
    host = "" if dual_stack else listen.strip("[]")
    try:
        return socket.create_server((host, port), family=family, dualstack_ipv6=dual_stack)
    except OSError:
        raise Refused(
            f"Cannot listen on {format_endpoint(listen, port)}: the port is in use, or the IP address does not belong "
            "to this host.",
            "Change --listen or --health-port.",
        ) from None
