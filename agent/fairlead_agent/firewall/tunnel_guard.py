"""Keeps pod traffic from crossing the network outside the tunnel on a node with WireGuard.

flannel's route to the cluster's pod CIDR is missing after a boot, and while flannel recreates its interface at each
start. Packets for other nodes' pods would then follow the default route in plain text. In the other direction, a server
in the same subnet could send packets straight to a pod, or forge a pod's source address.

The table is in flannel's footprint, so only the removal of flannel deletes it.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Sequence
from ipaddress import IPv4Network, IPv6Network, ip_network

from fairlead_agent.firewall.firewall_table import FirewallTable, render_block
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.cni import FLANNEL_CONFIG, TUNNEL_GUARD_TABLE
from fairlead_wire.protocol.overlays import WIREGUARD

_POD_INTERFACES = (WIREGUARD.ipv4_interface, "veth*", "lo")


def list_encrypted_cidrs(assignment: Assignment) -> list[IPv4Network | IPv6Network]:
    """Return the cluster's pod CIDRs if this node's flannel uses WireGuard. They are known before flannel starts."""
    file = next((file for file in assignment.files if file.path == FLANNEL_CONFIG), None)
    if file is None or not assignment.find_task("flannel"):
        return []
    config = json.loads(file.content)
    if config["Backend"]["Type"] != "wireguard":
        return []
    return [ip_network(config[key]) for key in ("Network", "IPv6Network") if key in config]


def render_rules(cidrs: Sequence[IPv4Network | IPv6Network]) -> str:
    """Return the body of the table. Incoming packets are filtered before DNAT, so Services and host ports work."""
    from_outside = " ".join(f'iifname != "{name}"' for name in _POD_INTERFACES)
    to_outside = " ".join(f'oifname != "{name}"' for name in _POD_INTERFACES)
    incoming = ["type filter hook prerouting priority raw"]
    outgoing = ["type filter hook postrouting priority filter"]
    for cidr in cidrs:
        family = "ip" if cidr.version == 4 else "ip6"
        incoming += (f"{from_outside} {family} {field} {cidr} counter drop" for field in ("saddr", "daddr"))
        outgoing.append(f"{to_outside} {family} daddr {cidr} counter drop")
    return render_block("chain incoming", incoming) + render_block("chain outgoing", outgoing)


class TunnelGuard:
    """Maintains the table. `prefix` is the command prefix that enters the host's network namespace."""

    def __init__(self, get_assignment: Callable[[], Assignment], prefix: tuple[str, ...] = ()) -> None:
        self._get_assignment = get_assignment
        self._table = FirewallTable(TUNNEL_GUARD_TABLE, prefix)

    async def reconcile(self) -> None:
        """Write the table if this node uses WireGuard. Raises `HostFailure`."""
        if cidrs := list_encrypted_cidrs(self._get_assignment()):
            await self._table.ensure(render_rules(cidrs))
