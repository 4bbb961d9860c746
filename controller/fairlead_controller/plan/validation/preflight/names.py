"""Preflight checks of a server's hostname, IP address and DNS configuration."""

from __future__ import annotations

import re
from collections.abc import Iterator
from ipaddress import IPv4Network

from fairlead_controller.model.node import RECREATE_AGENT_HINT
from fairlead_controller.plan.desired.components.coredns import HOST_RESOLV_CONF, has_ipv6_zone
from fairlead_controller.plan.validation.preflight.context import (
    PreflightContext,
    PreflightIssue,
    build_error,
    build_warning,
)

_WILDCARD = re.compile(r"^\*(?:\.(\S+))?\s", re.MULTILINE)
_CHOOSE_ADDRESS_HINT = (
    f"{RECREATE_AGENT_HINT} with `--address ADDRESS` appended (use `fairlead node token create --long`)"
)


def check_hostname(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that the hostname is unique in the fleet and matches the node's name."""
    hostname = context.facts.hostname
    for other in context.fleet.list_with_hostname(hostname, context.node):
        yield build_error(
            f"The server has the same hostname ({hostname}) as node {other.name}.",
            "Rename one of the servers with `hostnamectl set-hostname NAME`. Then, on that server, "
            f"{RECREATE_AGENT_HINT}.",
        )
    if hostname != context.node.name:
        yield build_warning(
            f"The server's hostname changed to {hostname}, but its Kubernetes node name remains {context.node.name}.",
            f"Run `hostnamectl set-hostname {context.node.name}` to change it back, or ignore this warning.",
        )


def check_address(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that the node has a unique IPv4 address that is assigned to the server.

    Other nodes connect to this address, and components listen on it. Disconnected nodes are not compared, because one
    may be this same server before it was reinstalled.
    """
    address, server_addresses = context.node.address, context.facts.addresses
    for other in context.fleet.list_connected_with_address(address, context.node):
        yield build_error(
            f"The node has the same IP address ({address}) as node {other.name}.",
            f"To set an IP address that other nodes can reach, {_CHOOSE_ADDRESS_HINT}.",
        )
    if ":" in address or not address:
        yield build_error(
            f"The node has no IPv4 address{f', only {address}' if address else ''}.",
            "The cluster cannot work without an IPv4 address. Delete the cluster, recreate the agent with an IPv4 "
            "`--address`, then apply the spec again."
            if context.claimed
            else f"To set an IPv4 address that other nodes can reach, {_CHOOSE_ADDRESS_HINT}.",
        )
    elif server_addresses and address not in server_addresses:
        yield _build_missing_address_error(context, address, server_addresses)


def _build_missing_address_error(
    context: PreflightContext, address: str, server_addresses: tuple[str, ...]
) -> PreflightIssue:
    """Return the error for a server that no longer has its node's IP address."""
    reason = (
        f"The server does not have the node's registered IP address {address}. It has {', '.join(server_addresses)}."
    )
    if not (context.claimed and context.is_control_plane):
        return build_error(reason, f"To use one of the server's current addresses, {_CHOOSE_ADDRESS_HINT}.")
    routes = ((IPv4Network(route.destination), route.device) for route in context.inspection.routes)
    local_route = next(
        ((network, device) for network, device in routes if IPv4Network(address).subnet_of(network)), None
    )
    arguments = (
        f"{address}/{local_route[0].prefixlen} dev {local_route[1]}" if local_route else f"{address}/PREFIX dev DEVICE"
    )
    return build_error(
        reason,
        f"A control plane node cannot change its IP address. Restore it with `ip address add {arguments}`, then make "
        "it permanent in the server's network settings or on the DHCP server.",
    )


def check_resolvers(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Check that CoreDNS has an upstream resolver outside the cluster.

    If the server now uses the cluster's DNS, the node's stored facts still have any resolvers that it used before.
    """
    resolvers = context.facts.resolvers
    uses_only_nodes = all(
        address == context.node.address or context.fleet.has_address(address) for address in resolvers
    )
    has_no_upstream = bool(resolvers) and uses_only_nodes and not context.node.facts.resolvers
    if set(context.dns.forward) != {HOST_RESOLV_CONF}:
        return
    remedy = f"Add an external DNS server to spec.dns.forward or to the server's {HOST_RESOLV_CONF}."
    if has_no_upstream:
        yield build_error(
            f"The server uses only the cluster's own DNS ({', '.join(resolvers)}), so CoreDNS would have no upstream "
            "server for external names.",
            remedy,
        )
    elif resolvers and all(map(has_ipv6_zone, resolvers)) and not context.facts.stub_resolvers:
        yield build_warning(
            f"The server uses only link-local DNS servers ({', '.join(resolvers)}), which CoreDNS cannot reach, so "
            "pods cannot resolve external names.",
            remedy,
        )


def check_search_domains(context: PreflightContext) -> Iterator[PreflightIssue]:
    """Warn if a search domain of the server has a wildcard record.

    Pods inherit the search domains and try them first for every name with fewer than five dots.
    """
    wildcard_domains = {*context.inspection.wildcard_domains, *_list_wildcard_domains(context)}
    for domain in context.facts.search_domains:
        if any(domain == wildcard or domain.endswith(f".{wildcard}") for wildcard in wildcard_domains):
            yield build_warning(
                f"The server's DNS search domain {domain} has a wildcard record, so pods resolve external names to "
                "the wrong address.",
                f"Remove {domain} from `search` in the server's {HOST_RESOLV_CONF} and recreate existing pods, or "
                "remove the wildcard record.",
            )


def _list_wildcard_domains(context: PreflightContext) -> Iterator[str]:
    """Yield the domains in the cluster's zone files that have a wildcard record."""
    for zone, path in context.dns.zones.items():
        for match in _WILDCARD.finditer(context.files.get(path, "")):
            parent = match[1] or ""
            yield parent.rstrip(".") if parent.endswith(".") else f"{parent}.{zone}".lstrip(".")
