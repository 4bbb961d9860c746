"""Decides whether to connect to the controller through the proxy from the environment.

By default gRPC sends every connection to that proxy, even for a local controller that the proxy cannot reach. The
client therefore connects directly if it can, as agents do, and uses the proxy only otherwise.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping

# In gRPC's order of precedence (grpc, doc/environment_variables.md).
VARIABLES = ("grpc_proxy", "https_proxy", "http_proxy")
# Enough to connect to another continent. A firewall that drops packets would make the attempt hang.
KNOCK_SECONDS = 1.0


def proxy_for(host: str, environment: Mapping[str, str] = os.environ) -> str:
    """Return "variable=proxy" for this host, without credentials, or an empty string if no proxy applies."""
    name = next((name for name in VARIABLES if environment.get(name)), "")
    if not name:
        return ""
    # Imported late to keep the startup of every command fast.
    from urllib.parse import urlsplit
    from urllib.request import proxy_bypass_environment  # type: ignore[attr-defined]  # typeshed lacks it

    if proxy_bypass_environment(host, {"no": environment.get("no_proxy", "")}):
        return ""
    return f"{name}={urlsplit(environment[name]).netloc.rpartition('@')[2] or '…'}"


async def needs_proxy(host: str, port: int) -> bool:
    """Return whether a proxy is configured for this host and a direct connection fails."""
    if not proxy_for(host):
        return False
    try:
        async with asyncio.timeout(KNOCK_SECONDS):
            _, writer = await asyncio.open_connection(host, port, happy_eyeballs_delay=0.25)  # as gRPC does
    except (OSError, ValueError):
        return True
    writer.close()
    return False


def host_and_port(endpoint: str) -> tuple[str, int]:
    """Split an endpoint into its host and port. The port is 0 if it is missing."""
    host, _, port = endpoint.rpartition(":")
    return host.strip("[]"), int(port) if port.isdecimal() else 0
