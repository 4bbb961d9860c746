"""Gives each API server in a kubeconfig an address that works from this machine.

The controller reports the nodes' own addresses, which may be in a private network. If one does not respond, the other
known hosts of the cluster are probed. A host replaces an address only if its certificate is valid for that address, so
the context of one node never leads to another.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Mapping, Sequence
from contextlib import suppress
from typing import Any
from urllib.parse import urlsplit

from fairlead_cli.connection.client import Client
from fairlead_cli.connection.lookup import get_config, list_nodes
from fairlead_cli.kubeconfigs.api_server_probe import list_responding
from fairlead_cli.kubeconfigs.kubeconfig_file import Kubeconfig, get_servers, keep_routes, set_default_server
from fairlead_wire.errors import Denied, Invalid, Missing
from fairlead_wire.util.hosts import join_address, split_address

API_SERVER_PORT = 6443
TUNNEL_HOST = "127.0.0.1"
_LOOPBACK_HOSTS = (TUNNEL_HOST, "localhost", "::1")


def build_route(address: str) -> dict[str, str]:
    """Return the fields of a `cluster` entry for a HOST:PORT that need not be in the API server's certificate."""
    return {"server": f"https://{address}", "tls-server-name": "kubernetes"}


def is_tunnel(server: Mapping[str, Any]) -> bool:
    """Return whether a `cluster` entry leads through an SSH tunnel."""
    return "tls-server-name" in server and str(server.get("server")).startswith(f"https://{TUNNEL_HOST}:")


def describe_detour(own: str, used: str) -> str:
    """Return the message for a kubeconfig whose only address was replaced, which may be that of a load balancer."""
    return f"{own} does not respond to this machine, so the kubeconfig uses {used}, without failover to other nodes."


async def list_other_addresses(
    client: Client, cluster: str, previous: Iterable[Kubeconfig], hosts: Iterable[str] = ()
) -> list[str]:
    """Return each HOST:PORT at which an API server may respond, in addition to its own. A tunnel comes last.

    `previous` are earlier kubeconfigs of this cluster, and `hosts` are the servers' names for SSH.
    """
    hosts = list(hosts)
    with suppress(Denied, Missing, Invalid):  # these addresses are optional, and a tenant can read neither list
        config = await get_config(client, cluster)
        hosts += (name for name in config.control_plane.extra_sans if "*" not in name)
        nodes = await list_nodes(client, cluster)
        hosts += (address for node in nodes if node.role == "control-plane" for address in node.external_addresses)
    hosts.append(split_address(client.context.endpoint)[0])
    addresses = [join_address(host, API_SERVER_PORT) for host in hosts if host not in _LOOPBACK_HOSTS]
    for kubeconfig in previous:
        for name, server in get_servers(kubeconfig).items():
            if name.partition("@")[0] == f"fairlead-{cluster}" and "tls-server-name" in server:
                addresses.append(str(server.get("server")).removeprefix("https://"))
    return sorted(dict.fromkeys(addresses), key=lambda address: is_tunnel(build_route(address)))


def set_working_routes(config: Kubeconfig, ca_bundle: str, addresses: Sequence[str], previous: Kubeconfig) -> list[str]:
    """Probe the API servers of a new kubeconfig, replace their addresses as needed, and return the working contexts.

    A server that responds nowhere keeps its route from `previous`, because it may be down only temporarily. A single
    server with a single address is assumed to work.
    """
    servers = get_servers(config)
    if len(servers) == 1 and not _has_other_address(config, addresses):
        return list(servers)
    own = {name: dict(server) for name, server in servers.items()}
    if len(own) > 1:
        del own[config["current-context"]]  # it repeats one of the nodes
    working: dict[str, dict[str, Any]] = {name: {} for name in list_responding(own, ca_bundle)}
    probes = {
        (name, address): {"server": f"https://{address}", "tls-server-name": urlsplit(server["server"]).hostname}
        for name, server in own.items()
        for address in addresses
        if name not in working and server["server"] != f"https://{address}"
    }
    for name, address in list_responding(probes, ca_bundle):
        working.setdefault(name, build_route(address))
    keep_routes(config, previous)
    for name, route in working.items():
        servers[name].clear()
        servers[name].update(own[name] | route)
    if not working:
        return []
    set_default_server(
        config, min((name for name in own if name in working), key=lambda name: is_tunnel(servers[name]))
    )
    return [config["current-context"], *working]


async def route_kubeconfig(
    client: Client, cluster: str, config: Kubeconfig, ca_bundle: str, previous: Kubeconfig, *others: Kubeconfig
) -> bool:
    """Give a new kubeconfig working addresses. Returns false if there is a choice, and none of them responds.

    `previous` is the emergency kubeconfig. The `others` may be of another fleet, so their addresses must respond.
    """
    addresses = await list_other_addresses(client, cluster, [previous, *others])
    if not _has_other_address(config, addresses):
        return True
    return bool(await asyncio.to_thread(set_working_routes, config, ca_bundle, addresses, previous))


def _has_other_address(config: Kubeconfig, addresses: Sequence[str]) -> bool:
    own = {server["server"] for server in get_servers(config).values()}
    return any(f"https://{address}" not in own for address in addresses)


def copy_routes(routes: Mapping[str, Mapping[str, Any]], config: Kubeconfig) -> None:
    """Give the contexts of a kubeconfig the addresses of the `cluster` entries with the same names."""
    for name, server in get_servers(config).items():
        if name in routes:
            server.pop("tls-server-name", None)
            server |= {key: routes[name][key] for key in ("server", "tls-server-name") if key in routes[name]}
