"""Renders the nftables rules that keep pods from connecting to etcd, the kubelets and the controller. No I/O.

The rules filter on the pod's own node, because other servers see the node's address as the source. They run after
DNAT, so a Service does not bypass them. They identify pods by network interface, which a pod cannot spoof.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import dataclass
from ipaddress import IPv4Address

from fairlead_wire.protocol.pod_firewall import PodFirewall

TABLE = "inet fairlead-pod-firewall"
_OPENS_CONNECTION = "tcp flags & (syn | ack) == syn"
"""A pod's replies must pass, even if the client's source port is one of the closed ports."""


@dataclass(frozen=True)
class ControllerEndpoints:
    """The controller's IP addresses and TCP ports, as far as this node knows them."""

    addresses: frozenset[IPv4Address] = frozenset()
    ports: frozenset[int] = frozenset()


def render_rules(firewall: PodFirewall, controller: ControllerEndpoints, kubelet_clients: Collection[str]) -> str:
    """Return the `nft --file` input that replaces the table atomically.

    `kubelet_clients` are the host's network interfaces of the pods that may connect to kubelets.
    """
    interfaces = (f'"{name}"' for name in kubelet_clients)
    exemption = f"iifname {_format_set(interfaces)} tcp dport {firewall.kubelet_port} accept" if kubelet_clients else ""
    local_ports = (*firewall.etcd_ports, firewall.kubelet_port, *controller.ports)
    chains: dict[str, tuple[str, ...]] = {
        "input": (
            "type filter hook input priority filter - 10",
            f'iifname "veth*" {_OPENS_CONNECTION} jump local',
            # Other nodes' pods can reach this node at its addresses in the pod CIDR.
            f'iifname "flannel.1" {_OPENS_CONNECTION} jump local',
        ),
        "forward": (
            "type filter hook forward priority filter - 10",
            f'iifname "veth*" ip daddr != {firewall.pods} {_OPENS_CONNECTION} jump remote',
        ),
        "local": (exemption, f"tcp dport {_format_set(local_ports)} counter drop"),
        "remote": (
            exemption,
            # A kubelet listens on every address of its server.
            f"tcp dport {firewall.kubelet_port} counter drop",
            _render_drop(firewall.etcd_addresses, firewall.etcd_ports),
            _render_drop(controller.addresses, controller.ports),
        ),
    }
    if firewall.ipv6_pods:
        chains["input"] += (f'iifname "flannel-v6.1" {_OPENS_CONNECTION} jump local',)
        # The controller's IPv6 addresses are unknown, so its ports are closed on all hosts.
        chains["forward"] += (f'iifname "veth*" ip6 daddr != {firewall.ipv6_pods} {_OPENS_CONNECTION} jump local',)
    lines = [f"add table {TABLE}", f"delete table {TABLE}", f"table {TABLE} {{"]
    for name, rules in chains.items():
        lines += (f"  chain {name} {{", *(f"    {rule}" for rule in rules if rule), "  }")
    return "\n".join((*lines, "}", ""))


def _render_drop(addresses: Collection[IPv4Address], ports: Collection[int]) -> str:
    """Return the rule that drops connections to these addresses and ports, or "" if there are none."""
    if not addresses or not ports:
        return ""
    return f"ip daddr {_format_set(addresses)} tcp dport {_format_set(ports)} counter drop"


def _format_set(items: Iterable[object]) -> str:
    return f"{{ {', '.join(sorted(set(map(str, items))))} }}"
