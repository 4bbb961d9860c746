"""The parts of the host's network configuration that pods depend on, and how to read them."""

from __future__ import annotations

import json
import socket
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from ipaddress import IPv4Network, IPv6Network, ip_address, ip_network
from pathlib import Path
from typing import Any

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.commands import run_checked, run_command
from fairlead_agent.host.forwarding import BACKENDS
from fairlead_agent.host.packet_filter import Firewall, parse_saved_tables
from fairlead_agent.host.pod_attachments import Address
from fairlead_wire.protocol.overlays import VXLAN

Cidr = IPv4Network | IPv6Network
FLANNEL_TABLES = {4: "flannel-ipv4", 6: "flannel-ipv6"}
PROXY_TABLE = "kube-proxy"
HOST_PORT_TABLE = "cni_hostport"
_NFT_FAMILIES = {4: "ip", 6: "ip6"}


@dataclass(frozen=True)
class Route:
    """A route in the pod CIDR. The kernel lists each of the host's own addresses as a local route."""

    destination: Cidr
    interface: str
    is_local: bool = False


@dataclass(frozen=True)
class NftTable:
    """An nftables table. The kernel assigns a new `handle` whenever the table is created.

    `rules` is the text of one chain that always has rules, which is empty after a flush of the table.
    """

    handle: int
    rules: str


@dataclass(frozen=True)
class NetworkState:
    """The host's state for one IP family.

    - `forwarding`: whether the sysctl of this name is on, for "all" and for each interface.
    - `peers`: the permanent neighbor entries of VXLAN. Each is the first address of another node's pod CIDR.
    - `nat_rules`: the `nat` table of both iptables backends, in the format of `iptables-save`.
    """

    version: int
    forwarding: Mapping[str, bool] = field(default_factory=dict)
    routes: frozenset[Route] = frozenset()
    peers: frozenset[Address] = frozenset()
    tables: Mapping[str, NftTable] = field(default_factory=dict)
    nat_rules: Sequence[str] = ()
    down_interfaces: frozenset[str] = frozenset()


def get_forwarding_path(version: int, interface: str) -> Path:
    """Return the file of the forwarding sysctl of an interface, or of "all"."""
    return Path(f"/proc/sys/net/ipv{version}/conf/{interface}/forwarding")


def list_interfaces() -> set[str]:
    """Return the names of the host's network interfaces."""
    return {name for _, name in socket.if_nameindex()}


async def read_network_state(pod_cidr: Cidr, *, has_host_ports: bool) -> NetworkState:
    """Read the host's state for the IP family of the cluster's pod CIDR. Raises `HostFailure`."""
    version = pod_cidr.version
    tables = await _read_nft_tables(version)
    # Reading iptables is the most expensive step, and most nodes have none of the pod network's rules there.
    uses_iptables = has_host_ports or not {PROXY_TABLE, FLANNEL_TABLES[version]} <= tables.keys()
    nat_rules = await _read_nat_rules(version) if uses_iptables else []
    commands = f"route show table all root {pod_cidr}\nneighbour show nud permanent\nlink show\n"
    output = await run_checked(("ip", "-j", "-brief", f"-{version}", "-batch", "-"), commands)
    routes, neighbors, links = map(json.loads, output.splitlines())
    return NetworkState(
        version,
        _read_forwarding(version),
        frozenset(_to_route(route) for route in routes if route.get("table", "main") in ("main", "local")),
        frozenset(ip_address(entry["dst"]) for entry in neighbors if entry["dev"] == VXLAN.get_interface(version)),
        tables,
        nat_rules,
        frozenset(link["ifname"] for link in links if "UP" not in link["flags"]),
    )


def _to_route(route: Mapping[str, Any]) -> Route:
    return Route(ip_network(route["dst"]), route.get("dev", ""), route.get("type") == "local")


def _read_forwarding(version: int) -> dict[str, bool]:
    values = {}
    for interface in ("all", *list_interfaces()):
        with suppress(FileNotFoundError):
            values[interface] = get_forwarding_path(version, interface).read_bytes().strip() != b"0"
    return values


async def _read_nft_tables(version: int) -> dict[str, NftTable]:
    """Read the pod network's tables. Listing all of kube-proxy's rules would take seconds in a large cluster."""
    family = _NFT_FAMILIES[version]
    chains = {PROXY_TABLE: "nat-prerouting", FLANNEL_TABLES[version]: "postrtg", HOST_PORT_TABLE: "masquerading"}
    listing = await _query_nft("--json", "list", "tables", family)
    if not listing:
        return {}
    tables = {}
    for entry in json.loads(listing)["nftables"]:
        table = entry.get("table", {})
        if chain := chains.get(table.get("name")):
            rules = await _query_nft("list", "chain", family, table["name"], chain)
            tables[table["name"]] = NftTable(table["handle"], rules)
    return tables


async def _query_nft(*arguments: str) -> str:
    """Return the output of `nft`, or "" if the object or nftables does not exist. Other errors prove no loss."""
    result = await run_command(("nft", *arguments))
    is_missing = "No such file" in result.err or "not supported" in result.err
    if result.code != 0 and not is_missing:
        raise HostFailure(f"`nft {' '.join(arguments)}` failed with exit code {result.code}: {result.err.strip()}")
    return result.out


async def _read_nat_rules(version: int) -> list[str]:
    dumps = [await Firewall().dump_rules(backend) for backend in BACKENDS[version]]
    tables = (table for dump in dumps for table in parse_saved_tables(dump))
    return [line for table in tables if table.name == "nat" for line in table.lines]
