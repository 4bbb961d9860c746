"""Preflight checks of ports, announced addresses and IP forwarding."""

from __future__ import annotations

from collections.abc import Iterator
from ipaddress import ip_address, ip_network

from fairlead_controller.model.spec_sections.network import Cidr
from fairlead_controller.plan import ports
from fairlead_controller.plan.component_ports import TCP, Bind, Port
from fairlead_controller.plan.desired.addons import traefik_config
from fairlead_controller.plan.desired.addons.registry import ADDONS
from fairlead_controller.plan.desired.node_ports import list_node_ports
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.validation.preflight.context import (
    PreflightContext,
    PreflightIssue,
    build_error,
    build_warning,
)
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.inspection import Listener, Route
from fairlead_wire.protocol.overlays import WIREGUARD

MIN_IPV6_MTU = 1280
_ADDON_PROCESSES = tuple(addon.port_process for addon in ADDONS.values() if addon.port_process)


def check_ports(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that no other process listens on a required port."""
    listeners = [
        candidate
        for candidate in context.inspection.listeners
        if not (context.claimed and candidate.process.startswith(_ADDON_PROCESSES))
    ]
    reported: set[tuple[str, int]] = set()
    for owner, port in list_node_ports(context.network, context.addons, context.is_control_plane):
        for listener in listeners:
            if _is_port_conflict(port, listener, context) and (listener.protocol, listener.port) not in reported:
                reported.add((listener.protocol, listener.port))
                yield _build_port_in_use_error(owner, listener)
    for number in traefik_config.PORTS.values() if context.ingress_host_ports else ():
        if hidden := [listener for listener in listeners if _is_hidden_by_host_port(number, listener)]:
            yield _build_port_in_use_error("spec.addons.ingress.hostPorts", hidden[0])


def _is_hidden_by_host_port(port: int, listener: Listener) -> bool:
    """Return whether a pod's hostPort would take over the connections of a listening socket.

    A hostPort is a DNAT rule for all local IPv4 addresses. It has no socket, so a listener is never the pod itself,
    and Fairlead's own listeners, such as the dashboard, count too.
    """
    if (listener.protocol, listener.port) != (TCP, port):
        return False
    address = ip_address(listener.address)
    return address.version == 4 or address.is_unspecified


def _build_port_in_use_error(owner: str, listener: Listener) -> PreflightIssue:
    address = f"[{listener.address}]" if ":" in listener.address else listener.address
    process = listener.process or "the kernel or an unknown process"
    remedy = f"Stop {listener.process or 'the process'}, or move it to another port"
    if listener.port == WIREGUARD.port and not listener.process:
        remedy = "Run `wg show all listen-port` to find the WireGuard interface, and change its `ListenPort`"
    if listener.port == ports.DNS:
        remedy += ". A local DNS resolver can listen on 127.0.0.1 instead"
    return build_error(
        f"{listener.protocol.upper()} port {listener.port} ({address}) is in use by {process}, but "
        f"{owner} requires it.",
        f"{remedy}.",
    )


def _is_port_conflict(port: Port, listener: Listener, context: PreflightContext) -> bool:
    """Return whether another program's listening socket would keep a component from binding its port."""
    if listener.ours or listener.port != port.number or listener.protocol not in port.protocols:
        return False
    if context.claimed and port.number == context.network.overlay.port and not listener.process:
        # The kernel owns the socket of flannel's interface, but also that of the user's own WireGuard interface.
        devices = {route.device for route in context.inspection.routes}
        return context.network.overlay is WIREGUARD and WIREGUARD.ipv4_interface not in devices
    bound_address = ip_address(listener.address)
    if port.bind is Bind.ALL_ADDRESSES or bound_address.is_unspecified:
        return True
    return str(bound_address) == (context.node.address if port.bind is Bind.NODE_ADDRESS else ports.LOCALHOST)


def is_attached(route: Route, context: PreflightContext) -> bool:
    """Return whether a route leads to a subnet in which the server has an IP address."""
    addresses = (context.node.address, *context.facts.addresses, *context.facts.ipv6_addresses)
    return any(is_local_subnet(route, address.partition("/")[0]) for address in addresses)


def check_virtual_ip(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that the virtual IP is in the subnet of a control plane node, since it is unreachable on any other."""
    vip = context.shared_address
    if vip is None or not context.is_control_plane:
        return
    attached = [
        ip_network(route.destination)
        for route in context.inspection.routes
        if is_local_subnet(route, context.node.address)
    ]
    if attached and not any(vip in network for network in attached):
        yield build_error(
            f"spec.controlPlane.address {vip} is not in this server's subnet {attached[0]}.",
            "Choose an unused IP address in that subnet. All control plane nodes must be in the same subnet.",
        )


def check_load_balancer_addresses(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Warn if load balancer addresses are outside the server's subnets, since nodes announce them only there."""
    subnets = [ip_network(route.destination) for route in context.inspection.routes if is_attached(route, context)]
    for span in context.balancer:
        attached = [subnet for subnet in subnets if subnet.version == span.first.version]
        if attached and not any(span.first in network and span.last in network for network in attached):
            yield build_warning(
                f"The load balancer addresses {span.first}-{span.last} are not in any of this server's subnets.",
                "Choose unused IP addresses in the nodes' subnet, unless a router forwards this range to the nodes.",
            )


def check_addresses_unused(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that no other host uses an address that the cluster will announce.

    The cluster announces its addresses repeatedly, so it would take over that host's traffic.
    """
    vip = str(context.shared_address)
    for field_path, owners in (
        ("spec.controlPlane.address", [owner for owner in context.inspection.holders if owner.address == vip]),
        ("spec.addons.loadBalancer.addresses", [owner for owner in context.inspection.holders if owner.address != vip]),
    ):
        if owners:
            description = join_names([f"{owner.address} ({owner.hardware or 'this server'})" for owner in owners])
            yield build_error(
                f"{field_path} conflicts with IP addresses that are already in use: {description}.",
                "Choose unused IP addresses outside any DHCP range.",
            )


def is_local_subnet(route: Route, node_address: str) -> bool:
    """Return whether a route leads to a subnet that contains the node's address."""
    network = ip_network(route.destination)
    return network.prefixlen < network.max_prefixlen and contains_host(network, node_address)


def contains_host(network: Cidr, host: str) -> bool:
    """Return whether a network contains an IP address. A hostname is not resolved and gives False."""
    try:
        return ip_address(host) in network
    except ValueError:
        return False


def check_ipv6(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that a node of a dual-stack cluster has IPv6, and an MTU that is large enough for IPv6 in pods."""
    if not context.network.is_dual_stack:
        return
    if context.inspection.ipv6_disabled:
        yield build_error(
            "IPv6 is disabled in the kernel, but dual stack requires it.",
            "Set `net.ipv6.conf.all.disable_ipv6` and `net.ipv6.conf.default.disable_ipv6` to 0 in /etc/sysctl.d, then "
            "run `sysctl --system`. If the kernel command line has `ipv6.disable=1`, remove it and reboot.",
        )
    elif not context.facts.ipv6_address:
        yield build_error(
            "The agent reports no IPv6 address for the node, but dual stack requires one.",
            f"Add a global or unique local IPv6 address to the network interface that has {context.node.address}. If "
            "the interface has such an address, run `fairlead fleet agents upgrade`.",
        )
    required = MIN_IPV6_MTU + (0 if context.network.has_custom_cni else context.network.overlay.ipv6_header_bytes)
    if 0 < context.facts.mtu < required:
        yield build_error(
            f"The node's network interface has an MTU of {context.facts.mtu}, which leaves pods less than the "
            f"{MIN_IPV6_MTU} bytes that IPv6 requires.",
            f"Increase the MTU of the nodes' network to at least {required}.",
        )


def check_forwarding(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that the kernel and the firewall forward packets from pods."""
    if not context.inspection.ip_forward:
        problem = "IP forwarding is disabled (net.ipv4.ip_forward is 0)"  # Docker enables it only for a bridge
        remedy = "Add `net.ipv4.ip_forward = 1` to /etc/sysctl.d/99-kubernetes.conf, then run `sysctl --system`."
        repairs_forwarding = Capability.LEAK_GUARD in context.facts.capabilities  # the repair is the older feature
        if repairs_forwarding:
            yield build_warning(f"{problem}. The agent enables it when the node joins, and after each boot.", remedy)
        else:
            yield build_error(f"{problem}, so pods cannot reach anything outside their node.", remedy)
    if context.inspection.dropping_chains:
        yield build_error(
            f"The firewall drops traffic from pods (chain {', '.join(context.inspection.dropping_chains)}), and this "
            "version of the agent does not add rules to allow it.",
            "Upgrade the agent to the controller's version (see docs/reference/upgrade-fairlead.md).",
        )
