"""Checks the pod and Service CIDRs against the networks that servers use, and suggests CIDRs that are free."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from ipaddress import IPv4Network, ip_network

from fairlead_controller.model.preflight import Severity
from fairlead_controller.model.spec_sections.network import Cidr, Network
from fairlead_controller.plan.addresses import get_dns_service_ip, is_subnet, parse_reported_addresses
from fairlead_controller.plan.validation.free_cidrs import (
    SHARED_ADDRESS_SPACE,
    choose_free_cidrs,
    find_overlap,
    list_cidrs,
)
from fairlead_controller.plan.validation.preflight.context import PreflightContext, PreflightIssue
from fairlead_controller.plan.validation.preflight.network import contains_host, is_attached
from fairlead_controller.plan.validation.preflight.storage import is_cni_config
from fairlead_wire.protocol.inspection import Route

_POD_NETWORK_DEVICES = ("flannel.", "flannel-", "veth")
"""The overlay, and the host ends of pod interfaces, which have addresses only with the ptp plugin."""
_CNI_DEVICES = (*_POD_NETWORK_DEVICES, "cni0", "cilium_", "lxc_", "cali", "vxlan.cali", "tunl0", "kube-", "antrea-")
_IGNORED_DEVICES = ("lo", "vethfairlead")
"""The agent's interface for connectivity checks can remain briefly after its node has left a cluster."""
_DOCKER_DEVICES = ("docker", "br-")
_DOCKER_REMEDY = (
    'You can also change Docker\'s networks with "bip" and "default-address-pools" in /etc/docker/daemon.json.'
)


@dataclass(frozen=True)
class CidrConflict:
    """A conflict of `cidr`, which is in the spec's field `name`. `note` follows the advice to change the CIDR."""

    name: str
    cidr: Cidr
    severity: Severity
    detail: str
    note: str = ""

    def build_issue(self, free: Mapping[tuple[str, int], Cidr]) -> PreflightIssue:
        """Return the conflict with its remedy. `free` is the result of `suggest_cidrs`."""
        field_path = f"spec.network.{self.name}"
        suggestion = free[self.name, self.cidr.version]
        remedy = f"For a new cluster, use {suggestion} in {field_path}."
        if suggestion == self.cidr:
            remedy = f"No private CIDR is free. For a new cluster, set {field_path} to a CIDR that no host uses."
        if self.severity is Severity.ERROR:
            remedy += " An existing cluster keeps its CIDRs, so change the server's network instead."
        return PreflightIssue(self.severity, f"{field_path} {self.cidr} {self.detail}", f"{remedy} {self.note}".strip())


def check_address_ranges(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that the pod and Service CIDRs do not overlap the server's routes, its DNS servers or the fleet."""
    if conflicts := list(find_cidr_conflicts(context)):
        free = suggest_cidrs(context.network, [context])
        yield from (conflict.build_issue(free) for conflict in conflicts)


def find_cidr_conflicts(context: PreflightContext) -> Iterator[CidrConflict]:
    """Yield the conflicts of all pod and Service CIDRs on one server."""
    for (name, _), cidr in list_cidrs(context.network).items():
        node_address = context.node.address if cidr.version == 4 else context.facts.ipv6_address
        contains_node = contains_host(cidr, node_address)
        if contains_node:
            yield CidrConflict(name, cidr, Severity.ERROR, f"contains this server's IP address {node_address}.")
        if controller := next((host for host in context.controllers if contains_host(cidr, host)), None):
            detail = f"contains the controller's IP address {controller}, so the agent would lose its connection."
            yield CidrConflict(name, cidr, Severity.ERROR, detail)
        if not contains_node:
            yield from _find_hidden_resolvers(name, cidr, context)
        if isinstance(cidr, IPv4Network):
            yield from _find_hidden_servers(name, cidr, context)
        for route in _list_foreign_routes(cidr, context):
            if not (contains_node and contains_host(ip_network(route.destination), node_address)):
                yield from _find_route_conflict(name, cidr, route)


def suggest_cidrs(
    network: Network, servers: Sequence[PreflightContext], avoided: Iterable[Cidr] = ()
) -> dict[tuple[str, int], Cidr]:
    """Return CIDRs that are free on all servers, by field and IP version. Free CIDRs are kept."""
    used = set(avoided)
    for context in servers:
        hosts = (context.node.address, context.facts.ipv6_address, *context.controllers, *_list_resolvers(context))
        used.update(map(ip_network, parse_reported_addresses(hosts)))
        routes = set.intersection(*(set(_list_foreign_routes(cidr, context)) for cidr in list_cidrs(network).values()))
        used.update(ip_network(route.destination) for route in routes)
        if any(route.device.startswith("tailscale") for route in routes):
            # Tailscale routes each peer separately, but its firewall rules drop the whole range on other interfaces.
            used.add(SHARED_ADDRESS_SPACE)

    def has_servers(cidr: IPv4Network) -> bool:
        return any(context.fleet.find_in_network(cidr, context.node)[1] for context in servers)

    return choose_free_cidrs(network, used, has_servers)


def _list_foreign_routes(cidr: Cidr, context: PreflightContext) -> Iterator[Route]:
    for route in context.inspection.routes:
        if route.device not in _IGNORED_DEVICES and not _is_pod_network_route(route, cidr, context):
            yield route


def _is_pod_network_route(route: Route, cidr: Cidr, context: PreflightContext) -> bool:
    """Return whether the cluster's CNI created a route. The routes of a custom CNI remain after a node is removed."""
    if not context.network.has_custom_cni:
        return context.claimed and route.device.startswith(_POD_NETWORK_DEVICES)
    if route.device.startswith(_DOCKER_DEVICES) or not is_subnet(ip_network(route.destination), cidr):
        return False
    if context.claimed or route.device.startswith(_CNI_DEVICES):
        return True
    # Without an overlay, a CNI routes the pods of other nodes through the server's own interfaces.
    return any(map(is_cni_config, context.inspection.foreign_files)) and not is_attached(route, context)


def _list_resolvers(context: PreflightContext) -> Sequence[str]:
    """Return the DNS servers that a CIDR must not hide. A node can use a Service of its own cluster."""
    return () if context.claimed else context.facts.resolvers


def _find_hidden_resolvers(name: str, cidr: Cidr, context: PreflightContext) -> Iterator[CidrConflict]:
    for resolver in _list_resolvers(context):
        if not contains_host(cidr, resolver):
            continue
        detail = f"contains the server's DNS server {resolver}, which would become unreachable."
        if resolver == str(get_dns_service_ip(context.network)):
            note = "Ignore this warning if the server is meant to use the cluster's DNS."
            yield CidrConflict(name, cidr, Severity.WARNING, detail, note)
        else:
            yield CidrConflict(name, cidr, Severity.ERROR, detail)


def _find_hidden_servers(name: str, cidr: IPv4Network, context: PreflightContext) -> Iterator[CidrConflict]:
    """Warn if a CIDR contains the addresses of other servers.

    This is only a warning, because those servers are checked themselves if they join this cluster.
    """
    first_nodes, count = context.fleet.find_in_network(cidr, context.node)
    if count:
        hidden = ", ".join(f"{node.name} ({node.address})" for node in first_nodes[:3])
        more = f" and {count - 3} more" if count > 3 else ""
        detail = f"contains the IP addresses of other servers, which this node's pods could not reach: {hidden}{more}."
        note = "Ignore this warning unless pods must reach those servers."
        yield CidrConflict(name, cidr, Severity.WARNING, detail, note)


def _find_route_conflict(name: str, cidr: Cidr, route: Route) -> Iterator[CidrConflict]:
    destination = ip_network(route.destination)
    severity = find_overlap(cidr, destination)
    note = _DOCKER_REMEDY if route.device.startswith(_DOCKER_DEVICES) else ""
    if severity is Severity.WARNING:
        detail = (
            f"is part of {destination}, which this server routes through interface {route.device}. Hosts in {cidr} "
            "would become unreachable from this server."
        )
        yield CidrConflict(
            name, cidr, severity, detail, f"{note} Ignore this warning if no hosts use that range.".strip()
        )
    elif severity is Severity.ERROR:
        detail = f"overlaps the server's route to {destination} on interface {route.device}."
        yield CidrConflict(name, cidr, severity, detail, note)
