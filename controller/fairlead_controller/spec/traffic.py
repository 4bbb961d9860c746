"""Lists the traffic that a spec requires between servers that have no agent yet.

`fairlead install` and `fairlead node add` run this code locally. The ports come from the preflight check `firewall`.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping

from fairlead_controller.model.addons import DEFAULT_ADDONS, read_addon_switches
from fairlead_controller.model.cluster_spec import ControlPlane
from fairlead_controller.model.node import NodeRole
from fairlead_controller.plan.validation.preflight.firewall import list_required_packets
from fairlead_controller.plan.validation.preflight.indexes import ClusterPeer
from fairlead_controller.spec.sections import read_sections
from fairlead_wire.protocol.inspection import Packet

_RELEVANT_KEYS = ("kubernetes", "network", "controlPlane", "addons", "monitoring")


def list_new_traffic(
    spec_yaml: str, addresses: Mapping[str, str], new: Collection[str], control_planes: Collection[str]
) -> dict[str, list[Packet]]:
    """Return the packets that each node must also accept once the `new` nodes have joined.

    `addresses` has the IPv4 addresses of all nodes by name. `control_planes` names the current control plane nodes.
    An invalid spec requires no traffic, because `apply` refuses it.
    """
    spec = read_sections(spec_yaml, _RELEVANT_KEYS)
    if spec is None:
        return {}
    switches = dict.fromkeys(DEFAULT_ADDONS, True) | read_addon_switches(spec)
    addons = {name for name, is_enabled in switches.items() if is_enabled}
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


def _list_control_plane_candidates(selection: ControlPlane, new: Collection[str], current: Collection[str]) -> set[str]:
    """Return the nodes that run the control plane, or that the controller could select for it."""
    if selection.nodes:
        return {*current, *selection.nodes}
    is_complete = len(current) >= (selection.count or 1)
    return set(current) if is_complete else {*current, *new}
