"""Lists the traffic that a spec requires between servers that have no agent yet.

`fairlead install` and `fairlead node add` run this code locally. The ports come from the preflight check `firewall`.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from fairlead_controller.model.addons import (
    has_ingress_host_ports,
    list_new_cluster_addons,
)
from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.node import NodeRole
from fairlead_controller.model.spec_sections.network import Cidr
from fairlead_controller.model.spec_sections.nodes import ControlPlane
from fairlead_controller.plan import ports
from fairlead_controller.plan.component_ports import TCP, UDP, Bind
from fairlead_controller.plan.desired.addons import traefik_config
from fairlead_controller.plan.desired.node_firewall import DEFAULT_NODE_PORTS, read_node_port_range
from fairlead_controller.plan.desired.node_ports import list_node_ports
from fairlead_controller.plan.validation.preflight.firewall import list_required_packets
from fairlead_controller.plan.validation.preflight.indexes import ClusterPeer
from fairlead_wire.protocol.inspection import Packet


def list_new_traffic(
    spec: ClusterConfig, addresses: Mapping[str, str], new: Collection[str], control_planes: Collection[str]
) -> dict[str, list[Packet]]:
    """Return the packets that each node must also accept once the `new` nodes have joined.

    `addresses` has the IPv4 addresses of all nodes by name. `control_planes` names the current control plane nodes.
    """
    addons = list_new_cluster_addons(spec)
    candidates = _list_control_plane_candidates(spec.control_plane, new, control_planes)
    roles = {name: NodeRole.CONTROL_PLANE if name in candidates else NodeRole.WORKER for name in addresses}

    def list_packets(name: str, *peers: ClusterPeer) -> tuple[Packet, ...]:
        return list_required_packets(spec.network, roles[name], peers, addons, spec.control_plane.address is not None)

    traffic = {name: list(list_packets(name)) if name in new else [] for name in addresses}
    for name, packets in traffic.items():
        for other in addresses if name in new else new:
            if other != name:
                peer = ClusterPeer(address=addresses[other], role=roles[other])
                packets.extend(packet for packet in list_packets(name, peer) if packet.source == peer.address)
    return traffic


def list_public_ports(
    spec: ClusterConfig, is_control_plane: bool, has_firewall: bool = True
) -> list[tuple[str, str, str]]:
    """Return the protocol, numbers and purpose of a node's ports that the node firewall opens to any client."""
    firewall = spec.network.firewall
    is_filtered = has_firewall and firewall.enabled
    entries = []
    if has_ingress_host_ports(spec):
        entries.append((TCP, ", ".join(map(str, traefik_config.PORTS.values())), "ingress"))
    for owner, port in list_node_ports(spec.network, list_new_cluster_addons(spec), is_control_plane):
        networks = {ports.DNS: firewall.dns, ports.APISERVER: firewall.api_server}.get(port.number, ())
        if port.bind is not Bind.LOOPBACK and (not is_filtered or _allows_any_client(networks)):
            entries.append(("+".join(port.protocols), str(port.number), owner))
    if not is_filtered or _allows_any_client(firewall.node_ports):
        first, last = read_node_port_range(spec) or DEFAULT_NODE_PORTS
        entries.append((f"{TCP}+{UDP}", f"{first}-{last}", "NodePort Services that you create"))
    return entries


def list_restricted_node_ports(spec: ClusterConfig, listening: Collection[int]) -> list[int]:
    """Return the listening ports that the node firewall closes to the public if Docker has published them."""
    firewall = spec.network.firewall
    if not firewall.enabled or _allows_any_client(firewall.node_ports):
        return []
    first, last = read_node_port_range(spec) or DEFAULT_NODE_PORTS
    return sorted(port for port in listening if first <= port <= last)


def _allows_any_client(networks: Collection[Cidr] | None) -> bool:
    return networks is None or any(cidr.prefixlen == 0 for cidr in networks)


def _list_control_plane_candidates(selection: ControlPlane, new: Collection[str], current: Collection[str]) -> set[str]:
    """Return the nodes that run the control plane, or that the controller could select for it."""
    if selection.nodes:
        return {*current, *selection.nodes}
    is_complete = len(current) >= (selection.count or 1)
    return set(current) if is_complete else {*current, *new}
