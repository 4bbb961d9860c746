"""Handles a controller that users reach at another address than the nodes do, such as behind NAT."""

from __future__ import annotations

from fairlead_cli.local_state.contexts import Context
from fairlead_wire.errors import Unreachable
from fairlead_wire.util.hosts import join_address, split_address

_LOOPBACK_HOSTS = ("127.0.0.1", "localhost", "::1")


def add_own_route(login_text: str, context: Context) -> str:
    """Return an invitation or a login address that also has the host at which this context reaches the controller."""
    listed = [split_address(address) for address in login_text.rpartition("@")[2].split(",")]
    host = split_address(context.endpoint)[0]
    if host in _LOOPBACK_HOSTS or host in dict(listed):
        return login_text
    return f"{login_text},{join_address(host, listed[0][1])}"


def explain_blocked_login(error: Unreachable, addresses: str) -> Unreachable:
    """Return the error for a first login that reached none of the comma-separated enrollment listeners."""
    port = split_address(addresses.split(",")[0])[1]
    return Unreachable(
        error.message,
        f"Ask a fleet admin to check that the controller is running, and to open TCP port {port} for your IP address "
        "in its firewall, such as ufw. You also need the controller's API port (7071 by default), and port 6443 for "
        "kubectl. Then repeat the command.",
    )


def choose_endpoint(fleet_endpoint: str, login_endpoint: str, announced: tuple[str, ...]) -> str:
    """Return the endpoint of a new context. Its host is that of the login, unless the fleet has announced that."""
    host = split_address(login_endpoint)[0]
    return fleet_endpoint if login_endpoint in announced else join_address(host, split_address(fleet_endpoint)[1])
