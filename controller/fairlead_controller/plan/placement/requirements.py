"""Checks that the selected nodes and their agents support what a cluster's spec requires."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.addons import read_addon_switches
from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.node import Node
from fairlead_controller.model.security.settings import SecuritySettings
from fairlead_controller.plan import catalog
from fairlead_controller.plan.formatting import join_names
from fairlead_wire.protocol.facts import Capability, parse_version


def find_unmet_requirements(
    spec: ClusterConfig, security: SecuritySettings, control_planes: list[Node], workers: list[Node]
) -> Iterator[str]:
    """Yield a problem for each requirement of the spec that the selected nodes do not meet."""
    nodes = [*control_planes, *workers]
    yield from _check_node_requirements(nodes)
    yield from _check_vip_support(spec, control_planes)
    yield from _check_addon_support(spec, nodes)
    yield from _check_network_support(spec, nodes)
    yield from _check_security_support(security, control_planes, workers)


def _check_node_requirements(nodes: list[Node]) -> Iterator[str]:
    """Yield a problem for each node that has no IP address or a Docker Engine that is too old."""
    for node in nodes:
        if not node.address:
            yield f"node {node.name} has not reported an IP address (restart its agent with --address)"
        api = parse_version(node.facts.docker_api)
        if api and api < catalog.MIN_DOCKER_API:
            yield (
                f"node {node.name} runs Docker Engine {node.facts.docker_version}, which is too old for "
                "cri-dockerd (install Docker Engine 23 or newer)"
            )


def _check_vip_support(spec: ClusterConfig, control_planes: list[Node]) -> Iterator[str]:
    """Yield a problem for each control plane agent that is too old to run the virtual IP."""
    if spec.control_plane.address is None:
        return
    for node in control_planes:
        if not node.facts.gives_capabilities:
            yield (
                f"the agent on {node.name} is too old to support spec.controlPlane.address (upgrade it to the "
                "controller's version, see docs/reference/upgrade-fairlead.md)"
            )


def _check_addon_support(spec: ClusterConfig, nodes: list[Node]) -> Iterator[str]:
    """Yield a problem if an agent is too old for the add-ons that the spec enables.

    Default add-ons simply wait for newer agents. Requested ones, such as network policies, must work on every node.
    """
    requested = [name for name, is_on in read_addon_switches(spec).items() if is_on]
    outdated_nodes = [node.name for node in nodes if not node.facts.keeps_addons]
    if requested and outdated_nodes:
        yield (
            f"the agent on {join_names(outdated_nodes)} is too old to support {join_names(requested)} (upgrade "
            "it to the controller's version, see docs/reference/upgrade-fairlead.md)"
        )


def _check_network_support(spec: ClusterConfig, nodes: list[Node]) -> Iterator[str]:
    """Yield a problem if a node cannot be part of a cluster with WireGuard, dual stack or a custom CNI."""
    network = spec.network
    if network.encryption == "wireguard" and (
        names := [node.name for node in nodes if Capability.WIREGUARD not in node.facts.capabilities]
    ):
        yield (
            f"the agent on {join_names(names)} is too old to support `network.encryption` (run `fairlead fleet agents "
            "upgrade`)"
        )
        return
    if not network.is_dual_stack and not network.has_custom_cni:
        return
    if names := [node.name for node in nodes if Capability.CUSTOM_NETWORK not in node.facts.capabilities]:
        feature = "dual stack" if network.is_dual_stack else "`network.plugin: none`"
        yield f"the agent on {join_names(names)} is too old to support {feature} (run `fairlead fleet agents upgrade`)"
    elif names := [node.name for node in nodes if network.is_dual_stack and not node.facts.ipv6_address]:
        yield (
            f"dual stack requires an IPv6 address on {join_names(names)} (add a global or unique local address to "
            "the network interface that has the node's IPv4 address)"
        )


def can_run_etcd(security: SecuritySettings, node: Node) -> bool:
    """Return whether a node's agent can run this cluster's etcd. An older agent would run it as root."""
    return not security.runs_etcd_as_non_root or Capability.SECURE_DEFAULTS in node.facts.capabilities


def _check_security_support(
    security: SecuritySettings, control_planes: list[Node], workers: list[Node]
) -> Iterator[str]:
    """Yield a problem if an agent would ignore the non-root user of etcd or the pod firewall."""
    cis_nodes = [*control_planes, *workers] if security.is_cis else []
    without_firewall = [node for node in cis_nodes if Capability.SECURE_DEFAULTS not in node.facts.capabilities]
    outdated = without_firewall or [node for node in control_planes if not can_run_etcd(security, node)]
    if outdated:
        feature = "support `profile: cis`" if without_firewall else "run etcd as a non-root user"
        yield (
            f"the agent on {join_names([node.name for node in outdated])} is too old to {feature} (upgrade it to "
            "the controller's version, see docs/reference/upgrade-fairlead.md)"
        )
