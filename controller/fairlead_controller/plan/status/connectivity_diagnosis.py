"""Derives the faulty nodes and the likely cause from failed connectivity checks.

A server that drops forwarded packets fails its own checks and the checks that target its pods. So a failed check
between two nodes is attributed to the node with the larger share of failures.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Collection, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.concern import Concern
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.connectivity_checks import (
    APISERVER,
    CONFIGURATION,
    DNS,
    ETCD,
    KUBELET,
    NODE,
    NODE_IPV6,
    OUTSIDE,
    OUTSIDE_NAMES,
    PODS,
    TARGET_DESCRIPTIONS,
    describe_target,
    get_target_node,
)
from fairlead_controller.plan.formatting import MAX_NAMES, join_names
from fairlead_controller.plan.memo import cache_per_instance
from fairlead_controller.plan.observations import get_task_status
from fairlead_controller.plan.status.cni import CNI_REMEDY
from fairlead_controller.plan.status.connectivity_results import FailedCheck, find_failed_checks
from fairlead_controller.plan.status.facts import HealthFacts
from fairlead_wire.protocol.overlays import Overlay

REQUIRED_COMPONENTS = (
    catalog.ETCD,
    *(component for component in catalog.NODE_COMPONENTS if component != catalog.API_PROXY),
)
"""If one of these is unhealthy, it is reported instead of the checks that fail because of it."""
NODE_CHECK_REMEDY = "Run `fairlead node check{nodes}` to find the firewall rules that block this traffic."
COREDNS_LOGS_HINT = "Run `fairlead docker logs --tail 20 --node {node} fairlead-coredns` to see the error."


@dataclass(frozen=True)
class _FaultType:
    """The message templates for one kind of connectivity fault.

    `{nodes}` stands for the names of the affected nodes, and `{node}` for the first name.
    """

    subject: str
    reason: str
    cause: str
    resolved_message: str
    remedy: str = NODE_CHECK_REMEDY


_TARGET_NAMES = {kind: TARGET_DESCRIPTIONS[kind] for kind in (DNS, APISERVER, OUTSIDE)} | {
    NODE: "pods on other nodes",
    NODE_IPV6: "the IPv6 addresses of pods on other nodes",
}
"""Display names of the targets that pods may fail to reach."""
_FORWARDING_CAUSE = "The node's firewall drops forwarded packets."
_CAUSES = (
    (
        DNS,
        "A firewall on the node blocks traffic from pods, or a route on the node (such as a VPN route) sends "
        "the replies to the wrong interface.",
    ),
    (APISERVER, _FORWARDING_CAUSE),
    (OUTSIDE, _FORWARDING_CAUSE),
    (NODE, "A firewall on the node drops forwarded packets, or {port} is blocked between nodes."),
    (NODE_IPV6, "A firewall drops forwarded IPv6 packets, or {port} between the nodes' {family} addresses."),
)
"""The first match applies, because the checks that still succeed say more than those that fail."""
_FAULTS_BY_KIND = {
    ETCD: _FaultType(
        catalog.ETCD,
        "etcd on {nodes} is rejecting all writes.",
        "The etcd database is full. The agent checks every minute for space that it can reclaim.",
        "etcd on {nodes} accepts writes again.",
        "Delete unneeded Kubernetes objects, or raise etcd's `quota-backend-bytes` in the spec (see "
        "docs/reference/disaster-recovery.md).",
    ),
    CONFIGURATION: _FaultType(
        catalog.COREDNS,
        "CoreDNS on {nodes} has not loaded its latest configuration.",
        "The new configuration is invalid, so CoreDNS keeps using the previous one.",
        "CoreDNS on {nodes} has loaded its latest configuration.",
        f"{COREDNS_LOGS_HINT} Fix the spec, then run `fairlead apply` again.",
    ),
    OUTSIDE_NAMES: _FaultType(
        DNS,
        "Pods on {nodes} cannot resolve external DNS names.",
        "The upstream DNS servers are not responding to CoreDNS.",
        "Pods on {nodes} can resolve external DNS names again.",
        f"{COREDNS_LOGS_HINT} To use other DNS servers, set spec.dns.forward.",
    ),
    KUBELET: _FaultType(
        catalog.KUBELET,
        "The API server cannot reach the kubelet on {nodes}, so `kubectl logs` and `kubectl exec` hang for its pods.",
        "A firewall blocks TCP port 10250.",
        "The API server can reach the kubelet on {nodes} again.",
    ),
}

_SECONDARY_KINDS = (OUTSIDE_NAMES, KUBELET)
"""Not reported for a node whose pods fail more basic checks, because the cause is the same."""
NodeFailure = tuple[str, FailedCheck]
"""The name of the node that runs a check, and the failed check."""


def check_etcd_writes(facts: HealthFacts) -> list[Concern]:
    """Report that etcd rejects all writes, because its database is full."""
    return _select_concerns(facts, catalog.ETCD)


def check_dns_configuration(facts: HealthFacts) -> list[Concern]:
    """Report that CoreDNS has rejected its latest configuration."""
    return _select_concerns(facts, catalog.COREDNS)


def check_pod_connectivity(facts: HealthFacts) -> list[Concern]:
    """Report the nodes whose pods cannot reach DNS, the API server, other pods or the outside."""
    return _select_concerns(facts, PODS)


def check_external_dns(facts: HealthFacts) -> list[Concern]:
    """Report the nodes whose pods cannot resolve external DNS names."""
    return _select_concerns(facts, DNS)


def check_kubelet_access(facts: HealthFacts) -> list[Concern]:
    """Report the kubelets that the API server cannot reach."""
    return _select_concerns(facts, catalog.KUBELET)


def _select_concerns(facts: HealthFacts, subject: str) -> list[Concern]:
    return [concern for concern in list_connectivity_concerns(facts.state) if concern.subject == subject]


@cache_per_instance
def list_connectivity_concerns(state: ClusterState) -> tuple[Concern, ...]:
    """Return the connectivity faults that keep pods from working although all components run.

    Nodes with the same fault share one concern.
    """
    if not find_failed_checks(state):
        return ()
    names = _map_node_names(state)
    failures = [
        (names[node_id], failure)
        for node_id, node_failures in find_failed_checks(state).items()
        for failure in node_failures
        if failure.is_confirmed
    ]
    assessable = select_assessable_nodes(
        state, {name for source, failure in failures for name in (source, get_target_node(failure.check.name))}
    )
    confirmed = [
        (source, failure)
        for source, failure in failures
        if {source, get_target_node(failure.check.name)} - {""} <= assessable
    ]
    network = state.cluster.spec.spec.network
    faults = _attribute_faults(confirmed, _count_checks_per_node(state, names) if confirmed else Counter())
    concerns = _group_into_concerns(faults, network.overlay)
    if not network.has_custom_cni:
        return tuple(concerns)
    cause = "The CNI or its service proxy does not work on the node, or a firewall blocks traffic from pods."
    return tuple(replace(item, cause=cause, cure=CNI_REMEDY) if item.subject == PODS else item for item in concerns)


def describe_connectivity_failure(state: ClusterState) -> str:
    """Return the error message for an operation that failed only because of connectivity checks."""
    first, *more = list_connectivity_concerns(state) or _list_pending_check_concerns(state)
    rest = " Run `fairlead status` to see the other problems." if more else ""
    return f"All components are running, but connectivity checks did not pass. {first.full_message}{rest}"


def _list_pending_check_concerns(state: ClusterState) -> Iterator[Concern]:
    """Yield a concern for each node whose checks have neither succeeded nor definitely failed."""
    names = _map_node_names(state)
    for node_id, failures in find_failed_checks(state).items():
        failed_targets = join_names([describe_target(failure.check.name) for failure in failures])
        reason = f"The agent on {names[node_id]} is still waiting for a response from {failed_targets}."
        yield Concern((names[node_id],), PODS, reason, cure="Run `docker logs fairlead-agent` on that server.")


def select_nodes_passing_checks(state: ClusterState, nodes: Collection[str]) -> frozenset[str]:
    """Return the given nodes that are not involved in any failed connectivity check, so that pods work on them."""
    names = _map_node_names(state)
    failing = {
        end
        for node_id, failures in find_failed_checks(state).items()
        for failure in failures
        for end in (names[node_id], *_list_suspect_nodes(names[node_id], failure))
    }
    return select_assessable_nodes(state, nodes) - failing


def select_assessable_nodes(state: ClusterState, nodes: Collection[str]) -> frozenset[str]:
    """Return the given nodes whose check results are meaningful: they are reachable and their required components are
    healthy.
    """
    if not nodes:
        return frozenset()
    names = _map_node_names(state)
    selected = set(nodes)
    candidates = (
        (name, state.assignments.get(node_id), state.get_observations(node_id))
        for node_id, name in names.items()
        if name in selected
    )
    reachable = {names[node_id] for node_id in state.fleet.reachable if node_id in names}
    return frozenset(
        name
        for name, assignment, observed in candidates
        if assignment is not None
        and name in reachable
        and all(
            get_task_status(observed, task).is_settled
            for task in assignment.tasks
            if task.component in REQUIRED_COMPONENTS
        )
    )


def _map_node_names(state: ClusterState) -> Mapping[str, str]:
    """Return the names of the cluster's nodes by node ID."""
    claimed = {claim.node_id for claim in state.fleet.list_claims(state.cluster.name)}
    return {node.id: node.name for node in state.fleet.nodes if node.id in claimed}


def _count_checks_per_node(state: ClusterState, names: Mapping[str, str]) -> Counter[str]:
    """Count the node-to-node checks in which each node is the source or the target."""
    checks = (
        (name, check.name)
        for node_id, name in names.items()
        if node_id in state.fleet.reachable and node_id in state.assignments
        for check in state.assignments[node_id].questions
    )
    return Counter(
        end
        for name, check_name in checks
        if check_name.startswith((NODE, NODE_IPV6))
        for end in (name, get_target_node(check_name))
    )


def _attribute_faults(
    confirmed: Sequence[NodeFailure], check_counts: Counter[str]
) -> Mapping[str, Mapping[str, float]]:
    """Attribute failed checks to nodes, and return when each kind of check began to fail for each node."""
    failure_counts = Counter(
        end
        for name, failure in confirmed
        if failure.check.name.startswith((NODE, NODE_IPV6))
        for end in _list_suspect_nodes(name, failure)
    )
    # A node that also fails checks of other targets is the first suspect.
    isolated = {name for name, failure in confirmed if failure.check.name in (DNS, APISERVER, OUTSIDE)}
    scores = {name: failure_counts[name] / check_counts[name] for name in failure_counts}
    for name in isolated & scores.keys():
        scores[name] += 1
    faults: dict[str, dict[str, float]] = {}
    for name, failure in confirmed:
        ends = _list_suspect_nodes(name, failure)
        since = failure.status.at / 1000
        kind = failure.check.name.removesuffix(get_target_node(failure.check.name))
        worst = max(scores.get(end, 0.0) for end in ends)
        for end in ends:
            if scores.get(end, 0.0) == worst:
                since_by_kind = faults.setdefault(end, {})
                since_by_kind[kind] = min(since, since_by_kind.get(kind, since))
    return faults


def _list_suspect_nodes(source: str, failure: FailedCheck) -> tuple[str, ...]:
    """Return the nodes that may have caused a failed check.

    Either end may cause a node-to-node check to fail. A kubelet check points to its target, and other checks to their
    source.
    """
    name = failure.check.name
    if name.startswith((NODE, NODE_IPV6)):
        return (source, get_target_node(name))
    return (get_target_node(name) or source,)


def _group_into_concerns(faults: Mapping[str, Mapping[str, float]], overlay: Overlay) -> Iterator[Concern]:
    """Yield one concern for each group of nodes with the same connectivity fault."""
    nodes_by_fault: dict[_FaultType, dict[str, float]] = {}
    for node, kinds in sorted(faults.items()):
        failed_targets = [kind for kind in _TARGET_NAMES if kind in kinds]
        node_faults = [(_build_pod_fault(failed_targets, overlay), failed_targets)] if failed_targets else []
        node_faults += [
            (_FAULTS_BY_KIND[kind], [kind])
            for kind in _FAULTS_BY_KIND
            if kind in kinds and not (failed_targets and kind in _SECONDARY_KINDS)
        ]
        for fault, fault_kinds in node_faults:
            nodes_by_fault.setdefault(fault, {})[node] = min(kinds[kind] for kind in fault_kinds)
    for fault, nodes in nodes_by_fault.items():
        yield _build_concern(fault, nodes)


def _build_pod_fault(failed_targets: Sequence[str], overlay: Overlay) -> _FaultType:
    """Return the fault type for pods that cannot reach these kinds of targets."""
    targets = join_names([_TARGET_NAMES[kind] for kind in failed_targets])
    template = next(cause for kind, cause in _CAUSES if kind in failed_targets)
    family = "IPv6" if overlay.uses_ipv6 else "IPv4"
    cause = template.format(port=f"UDP port {overlay.port} ({overlay.name})", family=family)
    return _FaultType(
        PODS, f"Pods on {{nodes}} cannot reach {targets}.", cause, "Pods on {nodes} pass all connectivity checks again."
    )


def _build_concern(fault: _FaultType, nodes: Mapping[str, float]) -> Concern:
    """Build the concern about a connectivity fault that these nodes share, dated by its earliest start."""
    names = tuple(nodes)
    # Without arguments, the command checks all nodes.
    arguments = "".join(f" {name}" for name in names) if len(names) <= MAX_NAMES else ""
    reason = fault.reason.format(nodes=join_names(names))
    remedy = fault.remedy.format(node=names[0], nodes=arguments)
    return Concern(names, fault.subject, reason, fault.cause, remedy, min(nodes.values()), fault.resolved_message)
