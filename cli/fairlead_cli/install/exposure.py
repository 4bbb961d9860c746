"""Describes the nodes' addresses and what outside clients can reach, and checks the encryption of pod traffic."""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from textwrap import indent

from fairlead_cli.install.addresses import is_private, is_public, list_outside_names
from fairlead_cli.install.checks import CONTROLLER_PORTS, Failure
from fairlead_cli.install.connections import Topology, list_control_planes, list_open_ports
from fairlead_cli.install.facts import Server
from fairlead_cli.install.network import Network
from fairlead_cli.install.plans import Plan
from fairlead_cli.install.spec import explain_missing_wireguard
from fairlead_cli.render.tables import format_table
from fairlead_controller.offline.specs import ClusterConfig
from fairlead_controller.offline.traffic import list_restricted_node_ports
from fairlead_wire.protocol.overlays import WIREGUARD

_SETTING = "`network.encryption: wireguard`"


def add_network_preview(plan: Plan, network: Network, topology: Topology, web_port: int | None = None) -> None:
    """Add each server's addresses, the open ports and any warning about plain pod traffic to a plan's preview."""
    servers = network.servers
    nodes = [
        {
            "server": server.host.name,
            "address": server.node_address,
            "interface": server.facts.interfaces.get(server.node_address, ""),
            "other_addresses": ", ".join(name for name in list_outside_names(server) if name != server.node_address),
        }
        for server in servers
    ]
    ports = _list_ports(network, topology, web_port)
    warnings = [*network.remarks, *topology.firewall_warnings, *_list_encryption_warnings(servers, topology)]
    warnings += _list_node_port_warnings(servers, topology.config)
    plan.overview = {"network": {"controller": network.controller, "nodes": nodes, "open_ports": ports}}
    plan.overview["warnings"] = warnings
    node_table = format_table(
        ("SERVER", "NODE ADDRESS", "INTERFACE", "OTHER ADDRESSES"), [[*row.values()] for row in nodes]
    )
    plan.preview.append(f"{_summarize(servers, topology)}\n{indent(node_table, '  ')}")
    if ports:
        port_table = format_table(("PORTS", "PURPOSE", "SERVERS"), [[*row.values()] for row in ports])
        heading = "Reachable from outside, in addition to SSH, unless another firewall blocks it:"
        plan.preview.append(f"{heading}\n{indent(port_table, '  ')}")
    plan.preview += (f"Warning: {warning}" for warning in warnings)


def check_wireguard(servers: Sequence[Server], config: ClusterConfig | None) -> Iterator[Failure]:
    """Check that new nodes can use WireGuard, if the spec requires that."""
    for server in servers if _is_encrypted(config) else ():
        if server.facts.has_components:
            continue
        if not server.facts.has_wireguard:
            yield Failure(server, "kernel", f"The spec has {_SETTING}. Install a kernel that supports WireGuard.")
        elif WIREGUARD.port in server.facts.udp_ports:
            yield Failure(server, "ports", f"The spec has {_SETTING}, but UDP port {WIREGUARD.port} is in use.")


def _is_encrypted(config: ClusterConfig | None) -> bool:
    return config is not None and config.network.encryption == "wireguard"


def _list_addresses(servers: Sequence[Server], topology: Topology) -> set[str]:
    return {*(server.node_address for server in servers), *(node.address for node in topology.members)}


def _summarize(servers: Sequence[Server], topology: Topology) -> str:
    kind = "private" if all(map(is_private, _list_addresses(servers, topology))) else "public"
    encryption = ", and WireGuard encrypts the pod traffic between them" if _is_encrypted(topology.config) else ""
    return f"The nodes use {kind} addresses{encryption}:"


def _list_ports(network: Network, topology: Topology, web_port: int | None) -> list[dict[str, str]]:
    """Return a row for each group of open ports, with the servers on which it is open."""
    servers = network.servers
    control_planes = list_control_planes(servers, topology)
    holders: dict[tuple[str, str, str], list[str]] = {}
    for server in servers:
        ports = list(list_open_ports(topology, server.facts.hostname in control_planes))
        if server.facts.controller_state or (topology.is_new_fleet and server is servers[0]):
            ports.append(("tcp", f"{min(CONTROLLER_PORTS)}-{max(CONTROLLER_PORTS)}", "controller"))
            if port := web_port or server.facts.web_port:
                ports.append(("tcp", str(port), "dashboard"))
        for entry in ports:
            holders.setdefault(entry, []).append(server.host.name)
    return [
        {"ports": f"{protocol.upper()} {ports}", "purpose": purpose, "servers": _format_servers(names, servers)}
        for (protocol, ports, purpose), names in holders.items()
    ]


def _format_servers(names: Collection[str], servers: Sequence[Server]) -> str:
    return "all" if len(names) == len(servers) > 1 else ", ".join(names)


def _list_node_port_warnings(servers: Sequence[Server], config: ClusterConfig | None) -> Iterator[str]:
    for server in servers:
        if config and (ports := list_restricted_node_ports(config, server.facts.ports | server.facts.udp_ports)):
            yield (
                f"{server.host.name} uses ports in the NodePort range: {', '.join(map(str, ports))}. If Docker "
                "publishes them, only the clients in `network.firewall.nodePorts` can connect."
            )


def _list_encryption_warnings(servers: Sequence[Server], topology: Topology) -> Iterator[str]:
    config = topology.config
    addresses = _list_addresses(servers, topology)
    if not config or not any(map(is_public, addresses)) or _is_encrypted(config):
        return
    if len(addresses) == 1 and topology.members:  # a single node has no such traffic, and it is too late to prepare
        return
    if config.network.has_custom_cni:
        fix = f"Enable the encryption of your CNI, because {_SETTING} requires flannel."
    elif topology.members:
        fix = f"{_SETTING} cannot be enabled in an existing cluster."
    elif obstacle := explain_missing_wireguard(servers):
        fix = f"{_SETTING} is not possible, because {obstacle}. It cannot be enabled later."
    else:
        fix = f"Add {_SETTING} to the spec now, because it cannot be enabled later."
    subject = "between the nodes crosses" if len(addresses) > 1 else "to any node that you add will cross"
    yield f"Pod traffic {subject} public addresses without encryption. {fix}"
