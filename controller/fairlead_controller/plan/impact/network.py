"""The plan's notes about the node firewall, DNS zones, and guarantees that depend on the network settings."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.addons import get_enabled_addons
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.edition import Edition
from fairlead_controller.model.node import Fleet
from fairlead_controller.model.security.settings import resolve_security
from fairlead_controller.model.spec_sections.network import Firewall, Network
from fairlead_controller.plan import ports
from fairlead_controller.plan.desired.addons.tenants import list_site_addresses, list_trusting_settings
from fairlead_controller.plan.desired.connectivity_checks import has_node_exclusion
from fairlead_controller.plan.desired.leak_guard import has_leak_guard, list_guarded_cidrs
from fairlead_controller.plan.desired.node_firewall import can_enforce_firewall, has_node_firewall
from fairlead_controller.plan.desired.node_ports import list_node_ports
from fairlead_controller.plan.formatting import join_names
from fairlead_wire.protocol.facts import Capability


def list_firewall_notes(previous: Cluster | None, cluster: Cluster, fleet: Fleet) -> list[str]:
    """Return the notes about the clients that gain or lose access through the node firewall."""
    before = previous.spec.spec.network if previous is not None and has_node_firewall(previous) else None
    if not has_node_firewall(cluster):
        removal = "Firewall: the node firewall is removed. Any client can reach etcd, the kubelets and the overlay."
        return [removal] if before else []
    notes = [*_describe_trusted_networks(before, cluster)] if previous else []
    notes += _describe_restrictions(before.firewall if before else Firewall(), cluster.spec.spec.network.firewall)
    members = (fleet.get_node(claim.node_id) for claim in fleet.list_claims(cluster.name))
    if notes and (outdated := [node.name for node in members if not can_enforce_firewall(node)]):
        notes.append(
            f"Firewall: on {join_names(outdated)}, this takes effect only after `fairlead fleet agents upgrade`."
        )
    return notes


def _describe_trusted_networks(before: Network | None, cluster: Cluster) -> Iterator[str]:
    """Yield the notes for an existing cluster that gets the firewall or trusts other networks than `before`."""
    network = cluster.spec.spec.network
    if before is None or network.trusted_networks != before.trusted_networks:
        declared = list_node_ports(network, get_enabled_addons(cluster), is_control_plane=True)
        numbers = ", ".join(map(str, sorted({port.number for _, port in declared if port.is_filtered})))
        trusted = ["private networks"] if network.trusted_networks is None else map(str, network.trusted_networks)
        yield (
            f"Firewall: ports {numbers} are open only to {join_names(['the cluster', *trusted])}. To allow other "
            "clients, list their CIDRs in `network.trustedNetworks`."
        )
    if before is None and cluster.spec.spec.dns.zones and not network.firewall.dns:
        yield (
            "Firewall: other clients can no longer resolve the zones in `dns.zones`. To publish the zones, set "
            "`network.firewall.dns: [0.0.0.0/0]`."
        )


def _describe_restrictions(before: Firewall, after: Firewall) -> Iterator[str]:
    """Yield a note for each list of allowed clients that changes."""
    for subject, old, new in (
        (f"the API server (port {ports.APISERVER})", before.api_server, after.api_server),
        ("NodePorts", before.node_ports, after.node_ports),
        (f"DNS (port {ports.DNS})", before.dns, after.dns),
    ):
        if old == new:
            continue
        if new is None:
            yield f"Firewall: any client can connect to {subject}."
        else:
            clients = join_names(["the cluster", "trusted networks", *map(str, new)])
            yield f"Firewall: only {clients} can connect to {subject}."


def list_leak_guard_notes(previous: Cluster | None, cluster: Cluster, fleet: Fleet) -> Iterator[str]:
    """Yield the notes for an existing cluster that gets or loses the leak guard."""
    if previous is None or has_leak_guard(previous) == has_leak_guard(cluster):
        return
    if not has_leak_guard(cluster):
        yield (
            "Network: the leak guard is removed. Service traffic can follow a node's default route while kube-proxy's "
            "rules are missing."
        )
        return
    members = [fleet.get_node(claim.node_id) for claim in fleet.list_claims(cluster.name)]
    cidrs = [str(cidr) for cidr in list_guarded_cidrs(cluster.spec.spec.network, members).all]
    if not cidrs:
        return
    yield (
        f"Network: the leak guard stops nodes and pods from connecting to {join_names(cidrs)} through the default "
        "route. If they must reach hosts outside the cluster at such IP addresses, first add a route on each node."
    )
    if outdated := [node.name for node in members if Capability.LEAK_GUARD not in node.facts.capabilities]:
        yield (
            f"Network: on {join_names(outdated)}, the leak guard takes effect only after "
            "`fairlead fleet agents upgrade`."
        )


def list_exclusion_notes(previous: Cluster | None, cluster: Cluster) -> Iterator[str]:
    """Yield a note for an existing cluster whose agents start or stop excluding nodes with a broken pod network."""
    if previous is None or has_node_exclusion(previous) == has_node_exclusion(cluster):
        return
    if not has_node_exclusion(cluster):
        yield "Network: a node whose pods cannot reach other nodes keeps its pods and its traffic."
        return
    yield (
        "Network: if one node's pods cannot reach other nodes for about a minute, its agent stops the node's ingress "
        "and deletes the pods that a controller recreates, with their emptyDir data. Older agents do not."
    )


def list_ingress_notes(previous: Cluster | None, cluster: Cluster, fleet: Fleet) -> Iterator[str]:
    """Yield a note if the ingress settings change, and older agents cannot wait until they are in effect."""
    settings = cluster.spec.spec.addons.ingress
    is_changed = previous is not None and previous.spec.spec.addons.ingress != settings
    if not is_changed or settings is None or not settings.enabled or cluster.edition < Edition.APPLICATION_UPTIME:
        return
    members = (fleet.get_node(claim.node_id) for claim in fleet.list_claims(cluster.name))
    if outdated := [node.name for node in members if Capability.CONFIG_RELOADS not in node.facts.capabilities]:
        yield (
            "Ingress: allow lists, forward auth and redirects can take effect up to 90 seconds after this apply, "
            f"because of older agents on {join_names(outdated)}. To avoid that, first run `fairlead fleet agents "
            "upgrade`."
        )


def list_tenant_site_notes(previous: Cluster | None, cluster: Cluster, fleet: Fleet) -> Iterator[str]:
    """Yield a note if an ingress setting starts to keep the pods of tenants from the ingress ports of the nodes."""
    nodes = [fleet.get_node(claim.node_id) for claim in fleet.list_claims(cluster.name)]

    def list_settings(revision: Cluster | None) -> list[str]:
        if revision is None or not revision.spec.spec.tenants:
            return []
        return list_trusting_settings(revision.spec.spec, list_site_addresses(revision, nodes))

    settings = list_settings(cluster)
    if settings and settings != list_settings(previous):
        yield (
            "Ingress: the pods of tenants cannot call the cluster's public hostnames through other nodes, because "
            f"these keys of spec.addons.ingress include a node's address: {join_names(settings)}. Traefik would trust "
            "the pods as that node. To allow these calls, exclude the addresses of the nodes."
        )


def list_dns_notes(previous: Cluster | None, cluster: Cluster) -> Iterator[str]:
    """Yield a note if more names resolve, or if new DNS zones can hide upstream records that pods already use."""
    if previous is None:
        return
    if previous.edition < Edition.VERSION_0_6 <= cluster.edition:
        yield "DNS: a Service such as my-db also resolves as my_db, which Compose projects need."
    if added := sorted(cluster.spec.spec.dns.zones.keys() - previous.spec.spec.dns.zones.keys()):
        yield (
            f"DNS: names in {join_names(added)} are no longer forwarded to upstream servers, so pods can resolve only "
            "those in the zone files. To add one name to an existing domain, create a zone for that name only."
        )


def list_network_notes(cluster: Cluster) -> Iterator[str]:
    """Yield a note for each protection that the spec requests and its network does not provide."""
    config = cluster.spec.spec
    is_cis = resolve_security(cluster).is_cis
    if is_cis and config.monitoring.expose_components:
        yield (
            "Security: monitoring.exposeComponents opens metrics ports that the CIS benchmark restricts to 127.0.0.1. "
            "Pods can connect to them."
        )
    if not config.network.has_custom_cni:
        return
    yield "Network: with `plugin: none`, Fairlead does not enforce NetworkPolicies or check pod traffic between nodes."
    if config.tenants:
        yield (
            "Network: Fairlead cannot guarantee tenant isolation. It creates the tenants' NetworkPolicies, but your "
            "CNI must enforce them, and some CNIs always let a pod connect to its own node."
        )
    if is_cis:
        yield (
            "Network: the pod firewall of the CIS profile is not available. Pods can connect to etcd, the kubelets and "
            "the controller, unless a policy of your CNI blocks them."
        )
