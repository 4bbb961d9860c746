"""Checks that the agents of a cluster support the features that its spec uses."""

from __future__ import annotations

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.node import Fleet, NodeRole
from fairlead_controller.model.pools import find_pool_name, get_pool_runtime, list_runtimes
from fairlead_controller.model.security.settings import resolve_security
from fairlead_controller.plan.desired.node_firewall import can_enforce_firewall
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.placement.nodes import place_nodes, select_roles
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.reasons import Reason


def supports_secure_defaults(cluster: Cluster, fleet: Fleet) -> bool:
    """Return whether all control plane nodes of a cluster have agents that can apply the secure defaults."""
    return not _list_outdated_nodes(cluster, fleet, with_workers=False)


def check_security_support(cluster: Cluster, fleet: Fleet) -> None:
    """Raise `Refused` if an agent cannot apply one of the cluster's security settings.

    The other settings are only flags and files, which every agent supports.
    """
    settings = resolve_security(cluster)
    features = {
        "secretsEncryption": settings.encrypts_secrets,
        "audit": settings.audit is not None,
        "nonRootEtcd": settings.runs_etcd_as_non_root,
    }
    if settings.is_cis and (outdated := _list_outdated_nodes(cluster, fleet, with_workers=True)):
        raise _build_refusal(outdated, "`profile: cis`", "use `profile: default`")
    needed = [key for key, is_enabled in features.items() if is_enabled]
    if needed and (outdated := _list_outdated_nodes(cluster, fleet, with_workers=False)):
        raise _build_refusal(outdated, join_names(needed), f"set {join_names(needed)} to false")


def _build_refusal(nodes: list[str], feature: str, alternative: str) -> Refused:
    return Refused(
        f"The agent on {join_names(nodes)} is too old to support {feature} in spec.security. Nothing was changed.",
        f"Upgrade the agents with `fairlead fleet agents upgrade`, or {alternative}.",
        reason=Reason.AGENT_TOO_OLD,
    )


def _list_outdated_nodes(cluster: Cluster, fleet: Fleet, with_workers: bool) -> list[str]:
    roles = select_roles(cluster, fleet)
    members = (
        fleet.get_node(node_id) for node_id, role in roles.items() if with_workers or role is NodeRole.CONTROL_PLANE
    )
    return [node.name for node in members if Capability.SECURE_DEFAULTS not in node.facts.capabilities]


def check_firewall_support(cluster: Cluster, fleet: Fleet) -> None:
    """Raise `Refused` if an agent would leave open the API server or the NodePorts that the spec restricts."""
    firewall = cluster.spec.spec.network.firewall
    if firewall.api_server is None and firewall.node_ports is None:
        return
    members = map(fleet.get_node, select_roles(cluster, fleet))
    if outdated := [node.name for node in members if not can_enforce_firewall(node)]:
        raise Refused(
            f"The agent on {join_names(outdated)} is too old to support spec.network.firewall. Nothing was changed.",
            "Upgrade the agents with `fairlead fleet agents upgrade`.",
            reason=Reason.AGENT_TOO_OLD,
        )


def check_pool_support(cluster: Cluster, fleet: Fleet) -> None:
    """Raise `Refused` if an agent does not support its node's runtime, or would never remove a pool's labels."""
    _check_runtime_support(cluster, fleet)
    claims = place_nodes(cluster, fleet).claims if cluster.spec.spec.pools else ()
    members = (fleet.get_node(claim.node_id) for claim in claims if claim.role is NodeRole.CONTROL_PLANE)
    if outdated := [node.name for node in members if Capability.NODE_POOLS not in node.facts.capabilities]:
        raise Refused(
            f"The agent on {join_names(outdated)} is too old to support spec.pools. Nothing was changed.",
            "Upgrade the agents of the control plane nodes first. See docs/reference/upgrade-fairlead.md.",
            reason=Reason.AGENT_TOO_OLD,
        )


def _check_runtime_support(cluster: Cluster, fleet: Fleet) -> None:
    config = cluster.spec.spec
    roles = select_roles(cluster, fleet) if "containerd" in list_runtimes(config) else {}
    outdated = [
        node.name
        for node in map(fleet.get_node, roles)
        if get_pool_runtime(config, find_pool_name(config, node, roles[node.id])) == "containerd"
        and Capability.CONTAINERD not in node.facts.capabilities
    ]
    if outdated:
        raise Refused(
            f"The agent on {join_names(outdated)} is too old to support `runtime: containerd`. Nothing was changed.",
            "Upgrade the agents with `fairlead fleet agents upgrade`, or use `runtime: docker`.",
            reason=Reason.AGENT_TOO_OLD,
        )


def check_helm_support(cluster: Cluster, fleet: Fleet) -> None:
    """Raise `Refused` if the spec has Helm releases, and the agent of a control plane node cannot run Helm."""
    roles = select_roles(cluster, fleet) if cluster.spec.spec.charts else {}
    members = (fleet.get_node(node_id) for node_id, role in roles.items() if role is NodeRole.CONTROL_PLANE)
    if outdated := [node.name for node in members if Capability.HELM not in node.facts.capabilities]:
        raise Refused(
            f"The agent on {join_names(outdated)} is too old to support spec.charts. Nothing was changed.",
            "Upgrade the agents with `fairlead fleet agents upgrade`.",
            reason=Reason.AGENT_TOO_OLD,
        )
