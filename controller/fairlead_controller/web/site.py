"""Serves the dashboard on its own HTTPS port and over connections tunneled through the API.

The HTTP libraries are imported only when one of these is first used.
"""

from __future__ import annotations

import asyncio
import secrets
import socket
from functools import cached_property
from typing import TYPE_CHECKING

from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.model.user import SessionKind
from fairlead_controller.web.certificate import WebCertificate
from fairlead_controller.wiring.config import format_endpoint
from fairlead_wire.errors import Refused

if TYPE_CHECKING:
    from fairlead_controller.web.servers import DashboardServers

LOOPBACK_HOSTS = ("127.0.0.1", "localhost", "::1")


class DashboardSite:
    """Serves the dashboard on an HTTPS port and through API tunnels. Implements the `Dashboard` protocol."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps
        self._servers: DashboardServers | None = None
        self.url = ""
        self.ca_certificate = b""

    def listen(self, address: str, port: int, certificate: WebCertificate) -> None:
        """Start serving the dashboard over HTTPS. Raises `Refused` if the port cannot be bound."""
        # A wildcard address listens on both IPv4 and IPv6, as it does for the gRPC listeners.
        dual_stack = address in ("0.0.0.0", "::", "[::]") and socket.has_dualstack_ipv6()  # noqa: S104
        family = socket.AF_INET6 if dual_stack or ":" in address else socket.AF_INET
        try:
            listener = socket.create_server(
                ("" if dual_stack else address.strip("[]"), port), family=family, dualstack_ipv6=dual_stack
            )
        except OSError:
            raise Refused(
                f"The dashboard cannot listen on {format_endpoint(address, port)}: the port is in use or not "
                "permitted.",
                "Choose a different port with --web-port.",
            ) from None
        self.url = f"https://{format_endpoint(certificate.host, port)}"
        self.ca_certificate = certificate.ca_certificate
        self._ensure_servers().start(listener, SessionKind.BROWSER, (certificate.host,), certificate.context)

    async def connect(self) -> tuple[asyncio.StreamReader, asyncio.StreamWriter]:
        """Open a plain HTTP connection to the dashboard, for a tunnel through the API."""
        return await asyncio.open_unix_connection(self._tunnel_address)

    async def close(self) -> None:
        """Stop the dashboard's servers, if any were started."""
        if self._servers is not None:
            await self._servers.close()

    @cached_property
    def _tunnel_address(self) -> str:
        """The Unix socket address for tunneled connections. The first access starts its server.

        The socket is abstract, so it leaves no file. A local process that finds it still needs a session.
        """
        listener = socket.socket(socket.AF_UNIX)
        address = f"\0fairlead-{secrets.token_hex(8)}"
        listener.bind(address)
        listener.listen()
        self._ensure_servers().start(listener, SessionKind.LOCAL, LOOPBACK_HOSTS, None)
        return address

    def _ensure_servers(self) -> DashboardServers:
        """Return the dashboard's servers, importing and creating them on first use."""
        from fairlead_controller.web.servers import DashboardServers

        self._servers = self._servers or DashboardServers(self._deps)
        return self._servers
