"""Validation rules for `network.firewall` and `network.trustedNetworks`."""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from fairlead_controller.model.cluster_spec import ClusterConfig, ClusterSpec
from fairlead_controller.model.spec_sections.network import Firewall
from fairlead_controller.plan import ports
from fairlead_controller.plan.desired.addons import traefik_config
from fairlead_controller.plan.desired.node_firewall import read_node_port_range
from fairlead_wire.errors import Problem

MAX_PORT = 65535


def find_problems(spec: ClusterSpec, files: Mapping[str, str]) -> Iterator[Problem]:
    """Yield a problem for each firewall setting that would not protect what it appears to protect."""
    network = spec.spec.network
    for index, cidr in enumerate(network.trusted_networks or ()):
        if cidr.prefixlen == 0:
            yield Problem(
                f"spec.network.trustedNetworks.{index}",
                f"{cidr} would trust the whole internet. List narrower CIDRs, or set `network.firewall: false` if "
                "another firewall protects the nodes.",
            )
    if not network.firewall.enabled and network.firewall != Firewall(enabled=False):
        yield Problem(
            "spec.network.firewall",
            "is disabled, so its other settings would not be enforced. Remove them, or remove `enabled: false`.",
        )
    if network.firewall.node_ports is not None and (problem := _explain_unfilterable_node_ports(spec.spec)):
        yield Problem("spec.network.firewall.nodePorts", problem)


def _explain_unfilterable_node_ports(spec: ClusterConfig) -> str:
    """Return why the node firewall cannot restrict the cluster's NodePorts, or an empty string."""
    if not spec.network.kube_proxy:
        return (
            "cannot be enforced with `kubeProxy: false`, because your CNI handles NodePorts before the firewall does. "
            "Remove this field, and use your CNI's host firewall."
        )
    span = read_node_port_range(spec)
    if span is None or not 0 < span[0] <= span[1] <= MAX_PORT:
        return "requires the API server's flag `service-node-port-range` to be a range, such as 30000-32767."
    if included := [port for port in (*traefik_config.PORTS.values(), ports.APISERVER) if span[0] <= port <= span[1]]:
        return (
            f"would also restrict port {included[0]}, which is in `service-node-port-range`. Narrow that range, or "
            "remove this field."
        )
    return ""
