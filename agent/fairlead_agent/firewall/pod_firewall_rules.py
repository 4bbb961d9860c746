"""Renders the nftables rules that keep pods from connecting to etcd, the kubelets and the controller. No I/O.

The rules filter on the pod's own node, because other servers see the node's address as the source. They run after
DNAT, so a Service does not bypass them. They identify pods by network interface, which a pod cannot spoof.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from ipaddress import IPv4Address

from fairlead_agent.firewall.firewall_table import format_set, render_block
from fairlead_wire.protocol.overlays import OVERLAYS
from fairlead_wire.protocol.pod_firewall import PodFirewall

TABLE = "inet fairlead-pod-firewall"
_OPENS_CONNECTION = "tcp flags & (syn | ack) == syn"
"""A pod's replies must pass, even if the client's source port is one of the closed ports."""
_OVERLAY_INTERFACES = [f'"{name}"' for item in OVERLAYS for name in (item.ipv4_interface, item.ipv6_interface)]


@dataclass(frozen=True)
class ControllerEndpoints:
    """The controller's IP addresses and TCP ports, as far as this node knows them."""

    addresses: frozenset[IPv4Address] = frozenset()
    ports: frozenset[int] = frozenset()


def render_rules(firewall: PodFirewall, controller: ControllerEndpoints, kubelet_clients: Collection[str]) -> str:
    """Return the body of the table.

    `kubelet_clients` are the host's network interfaces of the pods that may connect to kubelets.
    """
    interfaces = (f'"{name}"' for name in kubelet_clients)
    exemption = f"iifname {format_set(interfaces)} tcp dport {firewall.kubelet_port} accept" if kubelet_clients else ""
    local_ports = (*firewall.etcd_ports, firewall.kubelet_port, *controller.ports)
    chains: dict[str, tuple[str, ...]] = {
        "input": (
            "type filter hook input priority filter - 10",
            f'iifname "veth*" {_OPENS_CONNECTION} jump local',
            # Other nodes' pods can reach this node at its addresses in the pod CIDR.
            f"iifname {format_set(_OVERLAY_INTERFACES)} {_OPENS_CONNECTION} jump local",
        ),
        "forward": (
            "type filter hook forward priority filter - 10",
            f'iifname "veth*" ip daddr != {firewall.pods} {_OPENS_CONNECTION} jump remote',
        ),
        "local": (exemption, f"tcp dport {format_set(local_ports)} counter drop"),
        "remote": (
            exemption,
            # A kubelet listens on every address of its server.
            f"tcp dport {firewall.kubelet_port} counter drop",
            _render_drop(firewall.etcd_addresses, firewall.etcd_ports),
            _render_drop(controller.addresses, controller.ports),
        ),
    }
    if firewall.ipv6_pods:
        # The controller's IPv6 addresses are unknown, so its ports are closed on all hosts.
        chains["forward"] += (f'iifname "veth*" ip6 daddr != {firewall.ipv6_pods} {_OPENS_CONNECTION} jump local',)
    return "".join(render_block(f"chain {name}", rules) for name, rules in chains.items())


def _render_drop(addresses: Collection[IPv4Address], ports: Collection[int]) -> str:
    """Return the rule that drops connections to these addresses and ports, or "" if there are none."""
    if not addresses or not ports:
        return ""
    return f"ip daddr {format_set(addresses)} tcp dport {format_set(ports)} counter drop"
