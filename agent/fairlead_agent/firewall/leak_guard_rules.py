"""Renders the routing rules and nftables rules that keep Service and pod traffic off the default route. No I/O.

Routing does the blocking, because a firewall flush does not affect it. The kernel routes a packet again after
destination NAT, so only untranslated packets still have a Service's address. The rules come directly before the main
table's rule, so local addresses and the tables of VPNs and CNIs take precedence. For each CIDR, they select:

1. The main table, if it has a route other than a default route. Such a route leads to pods or to a real network.
2. The main table, for ICMP and for source ports below the ephemeral range. Clients behind the gateway can have an
   address in the CIDR, and must receive replies. The rule is stateless, so that it also suits the reverse path filter.
3. Otherwise, an interface that discards all packets. An `unreachable` route would make `connect` on the host always
   fail, because that lookup precedes destination NAT. A route to `lo` would reach the host's own listeners.

The nftables table adds what requires state. It marks requests that rule 2 would mistake for replies, and drops replies
to pods that have no route, such as deleted pods. It also drops blocked packets before conntrack confirms their
connection, so that a retransmission is translated once kube-proxy is ready. Nothing is rejected, so established
connections survive the gap. With `suppress_prefixlength`, the kernel evaluates rule 1, so the agent tracks no routes.
"""

from __future__ import annotations

from collections.abc import Iterable

from fairlead_agent.firewall.firewall_table import render_block
from fairlead_agent.host.forwarding import LEAK_GUARD_ROUTE_TABLE, MAX_DEFAULT_PREFIX_LENGTH
from fairlead_wire.protocol.leak_guard import Cidr, GuardedCidrs

TABLE = "inet fairlead-leak-guard"
INTERFACE = "fairlead-sink"
EXCEPTION_PRIORITY = 32764
SINK_PRIORITY = 32765
PROTOCOL = "kernel"
"""systemd-networkd deletes the routing rules of other programs, unless they have this protocol."""
_REQUEST_MARK = "0x40"
"""A bit that kube-proxy, portmap, Calico, Cilium and Tailscale do not use."""
_OUTSIDE_MARK = "0x40"
"""The conntrack mark of a connection whose peer has an address in the pod CIDR, but is not a pod."""
_POD_INTERFACES = ("veth*", "flannel*", "lo")
_SERVER_PORTS = "1-32767"
_FAMILIES = {4: "ip", 6: "ip6"}
_ICMP_PROTOCOLS = {4: 1, 6: 58}


def list_rules(cidr: Cidr) -> list[str]:
    """Return the arguments of `ip rule` for each rule of a CIDR. The rule that blocks is last."""
    exception = f"pref {EXCEPTION_PRIORITY} to {cidr} protocol {PROTOCOL} lookup main"
    return [
        f"{exception} suppress_prefixlength {MAX_DEFAULT_PREFIX_LENGTH}",
        f"{exception} fwmark 0/{_REQUEST_MARK} sport {_SERVER_PORTS}",
        f"{exception} fwmark 0/{_REQUEST_MARK} ipproto {_ICMP_PROTOCOLS[cidr.version]}",
        f"pref {SINK_PRIORITY} to {cidr} protocol {PROTOCOL} lookup {LEAK_GUARD_ROUTE_TABLE}",
    ]


def list_commands(cidrs: Iterable[Cidr]) -> dict[int, list[str]]:
    """Return the `ip` commands that create everything, by IP version. Each fails if its object already exists.

    The interface is a bridge without ports, because some kernels have no dummy interfaces. Its route is a default
    route, which the preflight checks of all releases ignore.
    """
    commands: dict[int, list[str]] = {}
    for cidr in cidrs:
        shared = [
            f"link add name {INTERFACE} type bridge",
            f"link set dev {INTERFACE} arp off up",
            f"route add default dev {INTERFACE} table {LEAK_GUARD_ROUTE_TABLE}",
        ]
        commands.setdefault(cidr.version, shared).extend(f"rule add {rule}" for rule in list_rules(cidr))
    return commands


def render_rules(cidrs: GuardedCidrs) -> str:
    """Return the body of the nftables table."""
    marks = [
        f"{_FAMILIES[cidr.version]} daddr {cidr} {match} ct direction original meta mark set mark or {_REQUEST_MARK}"
        for cidr in cidrs.all
        for match in (
            f"meta l4proto {{ tcp, udp, sctp }} th sport {_SERVER_PORTS}",
            f"meta l4proto {_ICMP_PROTOCOLS[cidr.version]}",
        )
    ]
    arrivals = []
    drops = [f'oifname "{INTERFACE}" counter drop']
    from_outside = " ".join(f'iifname != "{name}"' for name in _POD_INTERFACES)
    to_outside = " ".join(f'oifname != "{name}"' for name in _POD_INTERFACES)
    for cidr in cidrs.pods:
        family = _FAMILIES[cidr.version]
        arrivals.append(f"{family} saddr {cidr} {from_outside} ct mark set ct mark or {_OUTSIDE_MARK}")
        leaving = f"{family} daddr {cidr} {to_outside}"
        drops.append(f"{leaving} ct direction reply ct mark and {_OUTSIDE_MARK} == 0 counter drop")
        drops.append(f"{leaving} ct state invalid counter drop")
    # Destination NAT has the priority -100.
    chains = {
        "prerouting": ["type filter hook prerouting priority -90", *arrivals, *marks],
        "output": ["type route hook output priority -90", *marks],
        "postrouting": ["type filter hook postrouting priority filter", *drops],
    }
    return "".join(render_block(f"chain {name}", rules) for name, rules in chains.items())
