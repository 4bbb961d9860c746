"""Collects host information from agents and runs the preflight checks on it, before a revision is stored."""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, field, replace
from itertools import chain

from fairlead.api.v1 import nodes_pb2
from fairlead_controller.api.actions.added_images import check_added_images
from fairlead_controller.api.actions.former_tenants import check_inherited_data
from fairlead_controller.api.actions.image_checks import check_planned_images
from fairlead_controller.api.actions.planning import Plan
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import NODES, format_resource_name
from fairlead_controller.concurrency.offload import run_planner, run_sized
from fairlead_controller.model.addons import (
    DEFAULT_ADDONS,
    get_enabled_addons,
    has_ingress_host_ports,
)
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.node import Fleet, Node, NodeRole
from fairlead_controller.model.operation import ALL_OPERATIONS
from fairlead_controller.model.pools import find_pool_name, get_pool_runtime
from fairlead_controller.model.preflight import Finding, InspectionResult
from fairlead_controller.model.spec_sections.network import Network
from fairlead_controller.plan import ports
from fairlead_controller.plan.addresses import get_load_balancer_ranges
from fairlead_controller.plan.catalog import KUBELET
from fairlead_controller.plan.desired.addons.registry import ADDONS
from fairlead_controller.plan.desired.components.kubelet_legacy import is_legacy_task
from fairlead_controller.plan.desired.eviction import (
    find_eviction_thresholds,
    has_bounded_reserve,
)
from fairlead_controller.plan.operations.conversion import needs_conversion, preview_conversion
from fairlead_controller.plan.placement import nodes
from fairlead_controller.plan.validation.preflight.checks import (
    CHECK_NAMES,
    NEW_ADDRESS_CHECKS,
    NEW_HOST_PORT_CHECKS,
    NEW_KUBELET_CHECKS,
    NEW_RUNTIME_CHECKS,
    build_unreachable_finding,
    list_blocking_errors,
    list_unknown_checks,
    run_checks,
    select_findings,
    sort_errors_first,
)
from fairlead_controller.plan.validation.preflight.context import PreflightContext
from fairlead_controller.plan.validation.preflight.firewall import list_required_packets
from fairlead_controller.plan.validation.preflight.images import check_bundle
from fairlead_controller.plan.validation.preflight.indexes import FleetIndex, PeerIndex
from fairlead_controller.plan.validation.preflight.updates import check_reverted_update, is_patch_downgrade
from fairlead_controller.plan.validation.upgrade.names import SKIPPABLE_CHECKS
from fairlead_wire.errors import FairleadError, Invalid, Problem, Refused, Unreachable
from fairlead_wire.images.proxy import ProxySettings
from fairlead_wire.protocol.inspection import InspectHost
from fairlead_wire.reasons import Reason

INSPECT_TIMEOUT_SECONDS = 10.0
"""The agent's own timeout is 5 s. The rest allows for network delay and for a concurrent inspection."""
MAX_CONCURRENT_NODES = 64
CONTROL_PLANE_PORTS = (ports.ETCD_CLIENT, ports.ETCD_PEER, ports.APISERVER)


@dataclass(frozen=True)
class PreflightTarget:
    """A node to run preflight checks on, with the role and cluster to check it for.

    - `cluster`: None if the node has no cluster yet.
    - `claimed`: whether the node is already in the cluster.
    - `kubelet_sees_image`: whether its kubelet is of the first edition and uses its image's file system.
    - `peers`: all servers of the cluster, including this node.
    - `addresses`: the IP addresses that the node probes for conflicts on its network.
    - `only_ports`: run only the `firewall` check, and only for these ports.
    """

    node: Node
    role: NodeRole
    cluster: Cluster | None
    claimed: bool = False
    kubelet_sees_image: bool = False
    peers: PeerIndex = field(default_factory=PeerIndex)
    addresses: tuple[str, ...] = ()
    only_ports: tuple[int, ...] = ()

    @property
    def is_control_plane(self) -> bool:
        """Whether the node is checked as a control plane node."""
        return self.role is NodeRole.CONTROL_PLANE

    @property
    def network(self) -> Network:
        """The cluster's network settings, or the defaults if there is no cluster."""
        return self.cluster.spec.spec.network if self.cluster else Network()

    @property
    def uses_containerd(self) -> bool:
        """Whether the spec selects containerd for the node's pods."""
        if self.cluster is None:
            return False
        spec = self.cluster.spec.spec
        return get_pool_runtime(spec, find_pool_name(spec, self.node, self.role)) == "containerd"


@dataclass(frozen=True)
class PreflightResult:
    """The findings of the preflight checks on one node. `inspection` is None if its agent did not respond."""

    target: PreflightTarget
    findings: tuple[Finding, ...]
    inspection: InspectionResult | None = None


async def run_preflight(
    deps: ApiDependencies, targets: Sequence[PreflightTarget], fleet: Fleet
) -> tuple[PreflightResult, ...]:
    """Run the preflight checks on all targets concurrently, and return the results in the same order."""
    semaphore = asyncio.Semaphore(MAX_CONCURRENT_NODES)
    record = await deps.store.read(lambda repositories: repositories.fleets.get())
    controllers = tuple(dict.fromkeys(item.host for item in record.known_endpoints)) if record is not None else ()
    proxy = await deps.store.read(lambda repositories: repositories.registries.get_node_proxy())
    index = await run_sized(len(targets), FleetIndex, fleet.nodes, deps.sessions.get_connected_ids())

    async def run_limited(target: PreflightTarget) -> PreflightResult:
        async with semaphore:
            return await _check_target(deps, target, index, controllers, proxy)

    results = tuple(await asyncio.gather(*map(run_limited, targets)))
    for target in targets:
        if target.cluster is not None and not target.claimed:
            deps.join_findings.reviewed[target.node.id] = target.cluster.name
    return results


async def run_plan_preflight(deps: ApiDependencies, plan: Plan) -> tuple[Finding, ...]:
    """Run the preflight checks that a plan needs and return the findings, errors first.

    Joining nodes get all checks. Existing members are checked only for data that would be lost with the kubelet's
    container, and for the requirements of new images, add-ons, addresses and control plane nodes.
    """
    targets = await run_planner(plan.state, _list_targets, plan, deps.sessions.get_connected_ids())
    results = await run_preflight(deps, targets, plan.state.fleet) if targets else ()
    host_findings = [
        finding for item in results for finding in select_findings(item.findings, _choose_checks(plan, item.target))
    ]
    cluster, fleet = plan.state.cluster, plan.state.fleet
    if plan.previous and (new_ids := await run_planner(plan.state, _list_new_control_plane_ids, cluster, fleet)):
        reported = {(finding.node, finding.check) for finding in host_findings}
        blocked = await check_control_plane_firewalls(deps, cluster, fleet, new_ids)
        host_findings += (finding for finding in blocked if (finding.node, finding.check) not in reported)
    converting = await run_planner(plan.state, preview_conversion, plan.state)
    image_findings = check_planned_images(converting or plan.state, deps.images.inventory)
    bundle_findings: list[Finding] = []
    if not plan.is_undo:
        bundle_findings = await check_added_images(deps, plan) or [*check_bundle(plan.previous, plan.state.cluster)]
    spec_findings = (*await check_inherited_data(deps, plan), *await _check_outdated_spec(deps, plan))
    findings = chain(bundle_findings, spec_findings, image_findings, host_findings)
    return await run_planner(plan.state, sort_errors_first, findings)


async def _check_outdated_spec(deps: ApiDependencies, plan: Plan) -> list[Finding]:
    planned = plan.source.spec.spec.kubernetes
    if plan.previous is None or plan.is_undo or not is_patch_downgrade(plan.previous.spec.spec.kubernetes, planned):
        return []
    revisions = await deps.store.read(lambda stored: stored.clusters.list_revisions(plan.cluster))
    operations = await deps.store.read(lambda stored: stored.operations.all(plan.cluster, limit=ALL_OPERATIONS))
    return list(check_reverted_update(planned, revisions, operations)) if revisions else []


async def check_control_plane_firewalls(
    deps: ApiDependencies, cluster: Cluster, fleet: Fleet, new_ids: Collection[str]
) -> list[Finding]:
    """Return the firewalls that would block etcd or the API once the nodes in `new_ids` run the control plane.

    A server's rules cover only the roles that the nodes had when they joined. A departing member counts, because it
    leaves only after its successor votes. Disconnected nodes do not count.
    """
    roles = {claim.node_id: claim.role for claim in fleet.claims if claim.cluster == cluster.name}
    roles |= dict.fromkeys(new_ids, NodeRole.CONTROL_PLANE)
    connected = deps.sessions.get_connected_ids()
    members = tuple((node, roles[node.id]) for node in fleet.nodes if node.id in roles and node.id in connected)
    peers = PeerIndex.from_members(members)
    targets = [
        PreflightTarget(node, role, cluster, claimed=True, peers=peers, only_ports=CONTROL_PLANE_PORTS)
        for node, role in members
        if role is NodeRole.CONTROL_PLANE
    ]
    results = await run_preflight(deps, targets, fleet)
    return [finding for result in results for finding in select_findings(result.findings, ("firewall",))]


def _list_new_control_plane_ids(cluster: Cluster, fleet: Fleet) -> set[str]:
    roles = nodes.select_roles(cluster, fleet)
    planned = {node_id for node_id, role in roles.items() if role is NodeRole.CONTROL_PLANE}
    return planned - {claim.node_id for claim in fleet.claims if claim.role is NodeRole.CONTROL_PLANE}


def _list_targets(plan: Plan, connected: frozenset[str]) -> list[PreflightTarget]:
    """Return the nodes that a plan needs preflight checks on. `connected` has the IDs of the connected nodes."""
    fleet = plan.state.fleet
    cluster = plan.state.cluster
    claimed_ids = {claim.node_id for claim in fleet.claims}
    claims = nodes.place_nodes(cluster, fleet).claims
    assignments = plan.state.assignments
    cluster_nodes = tuple((fleet.get_node(claim.node_id), claim.role) for claim in claims)
    peers = PeerIndex.from_members(cluster_nodes)
    joining = [
        PreflightTarget(node, role, cluster, peers=peers) for node, role in cluster_nodes if node.id not in claimed_ids
    ]
    members = (
        PreflightTarget(node, role, cluster, True, is_legacy_task(assignments[node.id].find_task(KUBELET)), peers)
        for node, role in cluster_nodes
        if node.id in claimed_ids and node.id in assignments
    )
    targets = [item for item in (*joining, *members) if _choose_checks(plan, item)]
    # One node probes the new addresses, because every node would get the same responses.
    prober = next((item for item in targets if item.is_control_plane and item.node.id in connected), None)
    return [replace(item, addresses=plan.new_addresses) if item is prober else item for item in targets]


def _choose_checks(plan: Plan, target: PreflightTarget) -> tuple[str, ...]:
    """Return the names of the preflight checks that apply to a node in this plan."""
    if not target.claimed:
        return CHECK_NAMES
    had_host_ports = plan.previous is not None and has_ingress_host_ports(plan.previous.spec.spec)
    return (
        *(NEW_KUBELET_CHECKS if target.kubelet_sees_image else ()),
        *(NEW_RUNTIME_CHECKS if needs_conversion(plan.state, target.node, target.role) else ()),
        *(check for name in plan.new_addons for check in ADDONS[name].preflight_checks),
        *(NEW_HOST_PORT_CHECKS if has_ingress_host_ports(plan.source.spec.spec) and not had_host_ports else ()),
        *(NEW_ADDRESS_CHECKS if plan.new_addresses and target.is_control_plane else ()),
    )


def validate_check_names(names: Iterable[str]) -> None:
    """Raise `Invalid` if any name is not the name of a preflight check or of an upgrade check that can be skipped."""
    if unknown := list_unknown_checks(name for name in names if name not in SKIPPABLE_CHECKS):
        raise Invalid(
            f"Unknown preflight check: {', '.join(unknown)}.",
            f"Use any of: {', '.join((*CHECK_NAMES, *SKIPPABLE_CHECKS))}.",
            [Problem("skip_checks", f"{name} is not a preflight check") for name in unknown],
        )


def require_checks_passed(cluster: str, all_findings: Iterable[Finding], skipped: Sequence[str]) -> None:
    """Raise `Refused` with all preflight errors that the user has not chosen to skip."""
    if errors := list_blocking_errors(all_findings, skipped):
        names = " ".join(f"--skip-check {name}" for name in dict.fromkeys(finding.check for finding in errors))
        raise Refused(
            f"Preflight checks failed for cluster {cluster}. Nothing was changed.",
            f"Fix the listed problems and apply again. To skip the failed checks at your own risk, add `{names}`.",
            [Problem(finding.node, f"[{finding.check}] {finding.reason} {finding.cure}") for finding in errors],
            Reason.CHECKS_FAILED,
        )


def describe_skipped_errors(all_findings: Iterable[Finding], skipped: Sequence[str]) -> str:
    """Return the event message that lists the skipped preflight errors, or "" if there are none."""
    descriptions = [
        f"{finding.check}{finding.node and f' on {finding.node}'} ({finding.reason.rstrip('.')})"
        for finding in all_findings
        if finding.is_error
    ]
    return f"Applied despite failed preflight checks: {'; '.join(descriptions)}." if skipped and descriptions else ""


def build_finding_message(finding: Finding) -> nodes_pb2.Finding:
    """Convert a preflight finding to its API message."""
    return nodes_pb2.Finding(
        check=finding.check,
        severity=nodes_pb2.Severity.Value(f"SEVERITY_{finding.severity.name}"),
        node=finding.node,
        reason=finding.reason,
        cure=finding.cure,
    )


def build_node_check_message(result: PreflightResult) -> nodes_pb2.NodeCheck:
    """Convert a node's preflight result to its API message."""
    return nodes_pb2.NodeCheck(
        node=format_resource_name(NODES, result.target.node.name),
        role=result.target.role.value,
        findings=[build_finding_message(finding) for finding in result.findings],
        clock_offset_seconds=result.inspection.clock_offset if result.inspection else 0.0,
    )


async def _check_target(
    deps: ApiDependencies,
    target: PreflightTarget,
    fleet: FleetIndex,
    controllers: tuple[str, ...],
    proxy: ProxySettings | None,
) -> PreflightResult:
    """Inspect one node's host and run all preflight checks on the result."""
    node = target.node
    neighbors = target.peers.iter_others(target.node.address)
    addons = get_enabled_addons(target.cluster) if target.cluster else frozenset(DEFAULT_ADDONS)
    virtual_ip = target.cluster.spec.spec.control_plane.address if target.cluster else None
    packets = list_required_packets(target.network, target.role, neighbors, addons, virtual_ip is not None)
    if target.only_ports:
        packets = tuple(packet for packet in packets if packet.port in target.only_ports)
    ipv6_address = node.facts.ipv6_address if target.network.is_dual_stack else ""
    request = InspectHost(
        tuple(packet for packet in packets if ipv6_address or packet.version == 4),  # older agents fail on IPv6
        target.addresses,
        ipv6_address=ipv6_address,
        uses_containerd=target.uses_containerd,
        uses_wireguard=target.network.encryption == "wireguard",
    )
    try:
        inspection = await deps.inspections.inspect(node.id, INSPECT_TIMEOUT_SECONDS, request)
    except (Unreachable, Refused) as error:
        return PreflightResult(target, (_build_unreachable_finding(node, error),))
    case = PreflightContext(
        node,
        target.role,
        inspection,
        target.network,
        claimed=target.claimed,
        fleet=fleet,
        kubelet_sees_image=target.kubelet_sees_image,
        peers=target.peers,
        controllers=controllers,
        shared_address=virtual_ip,
        addons=addons,
        proxy=proxy,
        ingress_host_ports=target.cluster is not None and has_ingress_host_ports(target.cluster.spec.spec),
    )
    if (cluster := target.cluster) is not None:
        spec = cluster.spec.spec
        pool = find_pool_name(spec, node, target.role)
        case = replace(
            case,
            eviction=find_eviction_thresholds(spec, pool, has_bounded_reserve(cluster.edition, node)),
            runs_pods_in_docker=not request.uses_containerd,
            dns=spec.dns,
            files=cluster.files,
            balancer=get_load_balancer_ranges(spec),
        )
    findings = run_checks(case)
    if target.only_ports:
        findings = tuple(select_findings(findings, ("firewall",)))
    return PreflightResult(target, findings, inspection)


def _build_unreachable_finding(node: Node, error: FairleadError) -> Finding:
    remedy = error.next_step or "Run `docker logs fairlead-agent` on the node to check the agent's log."
    return build_unreachable_finding(node.name, error.message, remedy)
