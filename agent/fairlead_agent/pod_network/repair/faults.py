"""Compares the host's network state with what the pod network needs, and names each repair. No I/O.

Requirements also reveal a flush that happened while the agent was stopped. A repair restarts the rules' owner, because
a saved copy would be outdated. Only the forwarding sysctls are reset, because other values do not stop traffic.
"""

from __future__ import annotations

import re
from collections import Counter
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from ipaddress import ip_address, ip_network

from fairlead_agent.host.pod_attachments import Address, Attachment
from fairlead_agent.pod_network.repair.state import (
    FLANNEL_TABLES,
    HOST_PORT_TABLE,
    PROXY_TABLE,
    Cidr,
    NetworkState,
    Route,
)
from fairlead_wire.protocol.cni import NETWORK_NAME
from fairlead_wire.protocol.overlays import VXLAN, WIREGUARD, Overlay

FLANNEL = "flannel"
KUBE_PROXY = "kube-proxy"
_IPTABLES_SANDBOX = re.compile(rf'-A CNI-HOSTPORT-DNAT .*dnat name: \\"{NETWORK_NAME}\\" id: \\"([0-9a-f]+)\\"')
_NFT_SANDBOX = re.compile(r'daddr ([0-9a-f.:]+) masquerade comment "([0-9a-f]+)"')
_HOST_PORT_JUMPS = {
    "PREROUTING": "CNI-HOSTPORT-DNAT",
    "OUTPUT": "CNI-HOSTPORT-DNAT",
    "POSTROUTING": "CNI-HOSTPORT-MASQ",
}


@dataclass(frozen=True)
class RestartComponent:
    """Restart a component, which writes its host state only at startup."""

    component: str


@dataclass(frozen=True)
class EnableForwarding:
    """Set the forwarding sysctl of an interface, or of "all"."""

    version: int
    interface: str


@dataclass(frozen=True)
class RunIp:
    """Run commands of the `ip` program in order."""

    commands: tuple[str, ...]


@dataclass(frozen=True)
class MapHostPorts:
    """Run the portmap plugin for a sandbox. Without a `pod`, the plugin deletes the sandbox's rules."""

    sandbox: str
    pod: Attachment | None = field(compare=False)


Repair = RestartComponent | EnableForwarding | RunIp | MapHostPorts


@dataclass(frozen=True)
class Fault:
    """Host state that is missing or outdated. `subject` names it for users."""

    subject: str
    repair: Repair


@dataclass(frozen=True)
class Requirements:
    """The needs of this node's pod network in one IP family.

    - `runtime`: the pod runtime's component.
    - `node_cidr`: this node's pod CIDR, or None with a custom CNI, which maintains its own state.
    - `has_peers`: whether the cluster has other nodes.
    - `baselines`: for each component to check, the latest state in which its running process had no fault, or None.
    - `encrypted_cidr`: the cluster's pod CIDR if flannel uses WireGuard.
    - `is_peer_published`: whether the Node object has this node's current WireGuard key and IP address.
    """

    runtime: str
    node_cidr: Cidr | None = None
    masquerades: bool = True
    has_peers: bool = False
    pods: Sequence[Attachment] = ()
    baselines: Mapping[str, NetworkState | None] = field(default_factory=dict)
    encrypted_cidr: Cidr | None = None
    is_peer_published: bool = True

    @property
    def overlay(self) -> Overlay:
        """The backend of flannel."""
        return WIREGUARD if self.encrypted_cidr else VXLAN


def find_faults(required: Requirements, state: NetworkState) -> Iterator[Fault]:
    """Yield everything in the host's state that keeps pod traffic from working."""
    yield from _check_forwarding(required, state)
    if KUBE_PROXY in required.baselines:
        yield from _check_service_rules(required.baselines[KUBE_PROXY], state)
    if required.node_cidr is None:
        return
    if FLANNEL in required.baselines:
        yield from _check_masquerading(required, state)
        yield from _check_overlay(required, required.node_cidr, state)
        yield from _check_wireguard(required, required.node_cidr, state)
    yield from _check_peer_routes(required.node_cidr, state)
    claims = Counter(address for pod in required.pods for address in pod.addresses)
    for pod in required.pods:
        yield from _check_pod_interface(pod, claims, state)
    if required.runtime in required.baselines:
        yield from _check_host_ports(required.pods, required.node_cidr, state)


def _check_forwarding(required: Requirements, state: NetworkState) -> Iterator[Fault]:
    subject = f"IPv{state.version} forwarding"
    if state.version == 6:
        # The runtime's entry point also keeps the host from losing its default route.
        if state.forwarding.get("all") is False and required.runtime in required.baselines:
            yield Fault(subject, RestartComponent(required.runtime))
        return
    for interface in ("all", required.overlay.ipv4_interface, *(pod.interface for pod in required.pods)):
        if state.forwarding.get(interface) is False:
            yield Fault(subject, EnableForwarding(4, interface))


def _check_service_rules(baseline: NetworkState | None, state: NetworkState) -> Iterator[Fault]:
    """Check kube-proxy's rules. A firewall that loads a saved ruleset recreates the table with outdated endpoints."""
    table = state.tables.get(PROXY_TABLE)
    previous = baseline.tables.get(PROXY_TABLE) if baseline else None
    if table is None:
        is_intact = previous is None and _has_jump(state, "PREROUTING", "KUBE-SERVICES")
    else:
        was_recreated = previous is not None and previous.handle != table.handle
        is_intact = "jump services" in table.rules and not was_recreated
    if not is_intact:
        yield Fault("the firewall rules for Services", RestartComponent(KUBE_PROXY))


def _check_masquerading(required: Requirements, state: NetworkState) -> Iterator[Fault]:
    table = state.tables.get(FLANNEL_TABLES[state.version])
    has_nft_rules = table is not None and "masquerade" in table.rules
    if required.masquerades and not has_nft_rules and not _has_jump(state, "POSTROUTING", "FLANNEL-POSTRTG"):
        yield Fault("the firewall rules for egress", RestartComponent(FLANNEL))


def _check_overlay(required: Requirements, node_cidr: Cidr, state: NetworkState) -> Iterator[Fault]:
    """Check flannel's interface. VXLAN loses its peers if it goes down or is recreated, and flannel does not notice."""
    interface = required.overlay.get_interface(state.version)
    baseline = required.baselines[FLANNEL]
    had_peers = baseline is not None and bool(baseline.peers)
    has_lost_peers = required.has_peers and had_peers and not state.peers
    if has_lost_peers or not _is_configured(interface, node_cidr, state):
        yield Fault(f"the interface {interface}", RestartComponent(FLANNEL))


def _is_configured(interface: str, node_cidr: Cidr, state: NetworkState) -> bool:
    """Return whether flannel's interface is up and has its address."""
    has_address = Route(ip_network(node_cidr.network_address), interface, is_local=True) in state.routes
    return has_address and interface not in state.down_interfaces


def _check_wireguard(required: Requirements, node_cidr: Cidr, state: NetworkState) -> Iterator[Fault]:
    """Check the Node's annotations, which an etcd restore can revert, and the one route to all other nodes' pods."""
    if required.encrypted_cidr is None:
        return
    if not required.is_peer_published:
        yield Fault("the WireGuard key and address", RestartComponent(FLANNEL))
    route = Route(required.encrypted_cidr, WIREGUARD.get_interface(state.version))
    if route not in state.routes and _is_configured(route.interface, node_cidr, state):
        yield Fault("the routes to other nodes", RunIp((f"route add {route.destination} dev {route.interface}",)))


def _check_peer_routes(node_cidr: Cidr, state: NetworkState) -> Iterator[Fault]:
    """Check the VXLAN route to each other node's pods. A route that another program has set is not replaced."""
    interface = VXLAN.get_interface(state.version)
    routed = {route.destination for route in state.routes}
    for peer in sorted(state.peers, key=int):
        cidr = ip_network((peer, node_cidr.prefixlen), strict=False)
        if cidr not in routed:
            yield Fault("the routes to other nodes", RunIp((f"route add {cidr} via {peer} dev {interface} onlink",)))


def list_unknown_peers(required: Requirements, state: NetworkState, targets: Mapping[str, str]) -> list[str]:
    """Return the nodes for which a running flannel has no VXLAN peer. `targets` has a pod IP address of each node."""
    if required.node_cidr is None or required.overlay is not VXLAN or FLANNEL not in required.baselines:
        return []
    prefix = required.node_cidr.prefixlen
    cidrs = {node: ip_network((address, prefix), strict=False) for node, address in targets.items()}
    return [node for node, cidr in cidrs.items() if cidr.network_address not in state.peers]


def _check_pod_interface(pod: Attachment, claims: Counter[Address], state: NetworkState) -> Iterator[Fault]:
    """Check the link state, the address and the route that the ptp plugin has set. `claims` counts pods by address.

    The plugin keeps an existing route, even one to the leftover interface of a removed pod. The repair replaces a
    route to any interface without a cached result. If two pods have the same IP address, the repair keeps the route and
    reports a failure. Otherwise, the route would alternate between the pods.
    """
    commands = [f"link set dev {pod.interface} up"] if pod.interface in state.down_interfaces else []
    commands += [
        f"address replace {gateway} dev {pod.interface}"
        for gateway in pod.gateways
        if gateway.version == state.version and Route(ip_network(gateway), pod.interface, True) not in state.routes
    ]
    commands += [
        f"route {'replace' if claims[address] == 1 else 'add'} {address} dev {pod.interface}"
        for address in pod.addresses
        if address.version == state.version and Route(ip_network(address), pod.interface) not in state.routes
    ]
    if commands:
        yield Fault("the routes to this node's pods", RunIp(tuple(commands)))


def _check_host_ports(pods: Sequence[Attachment], node_cidr: Cidr, state: NetworkState) -> Iterator[Fault]:
    """Check portmap's rules. A saved ruleset can have rules of deleted pods, which would take a new pod's port."""
    subject = "the firewall rules for host ports"
    in_nftables = _list_nft_sandboxes(node_cidr, state)
    in_iptables = {match[1] for line in state.nat_rules if (match := _IPTABLES_SANDBOX.match(line))}
    interfaces = {route.interface for route in state.routes if route.interface.startswith("veth")}
    knows_all_pods = interfaces <= {pod.interface for pod in pods}
    if knows_all_pods:  # otherwise, the rules may belong to a running pod whose cached result is lost
        for sandbox in sorted((in_iptables | in_nftables) - {pod.sandbox for pod in pods}):
            yield Fault(subject, MapHostPorts(sandbox, None))
    has_jumps = all(_has_jump(state, chain, target) for chain, target in _HOST_PORT_JUMPS.items())
    working = in_iptables | in_nftables if has_jumps else in_nftables
    for pod in pods:
        if pod.port_mappings and pod.sandbox not in working:
            yield Fault(subject, MapHostPorts(pod.sandbox, pod))


def _list_nft_sandboxes(node_cidr: Cidr, state: NetworkState) -> set[str]:
    """Return the sandboxes of this node's pods in the table that portmap uses on a host without iptables."""
    table = state.tables.get(HOST_PORT_TABLE)
    entries = _NFT_SANDBOX.findall(table.rules) if table else []
    return {sandbox for address, sandbox in entries if ip_address(address) in node_cidr}


def _has_jump(state: NetworkState, chain: str, target: str) -> bool:
    return any(line.startswith(f"-A {chain} ") and line.endswith(f" -j {target}") for line in state.nat_rules)
