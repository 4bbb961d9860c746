"""The proxy that the environment names, and whether the controller is reached without it.

gRPC takes every connection to such a proxy, also one to a controller in the same room, of which the proxy may know
nothing. So what answers directly is asked directly, as agents do, and the proxy is for what does not.
"""

from __future__ import annotations

import asyncio
import os
from collections.abc import Mapping

# In the order in which gRPC looks (grpc, doc/environment_variables.md).
VARIABLES = ("grpc_proxy", "https_proxy", "http_proxy")
# A controller on another continent takes less; a firewall that drops what it does not let out takes for ever.
KNOCK_SECONDS = 1.0


def proxy_for(host: str, environment: Mapping[str, str] = os.environ) -> str:
    """The variable and its proxy as people know them, without a password; empty if none is for this host."""
    name = next((name for name in VARIABLES if environment.get(name)), "")
    if not name:
        return ""
    # Only now: every command would pay for this import.
    from urllib.parse import urlsplit
    from urllib.request import proxy_bypass_environment  # type: ignore[attr-defined]  # typeshed lacks it

    if proxy_bypass_environment(host, {"no": environment.get("no_proxy", "")}):
        return ""
    return f"{name}={urlsplit(environment[name]).netloc.rpartition('@')[2] or '…'}"


async def needs_proxy(host: str, port: int) -> bool:
    """Whether the environment names a proxy for this host, and the host does not answer without it."""
    if not proxy_for(host):
        return False
    try:
        async with asyncio.timeout(KNOCK_SECONDS):
            _, writer = await asyncio.open_connection(host, port)
    except (OSError, ValueError):
        return True
    writer.close()
    return False


def host_and_port(endpoint: str) -> tuple[str, int]:
    """Port 0 where it names none."""
    host, _, port = endpoint.rpartition(":")
    return host.strip("[]"), int(port) if port.isdecimal() else 0
