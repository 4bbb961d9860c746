"""Concerns about why new pods cannot start although all components are healthy.

They are derived from `fairlead_wire.protocol.conditions`. The planner never reads them, so they block no change.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from fairlead_controller.model.cluster_state import ClusterState, NodeObservations
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.pools import list_workload_members
from fairlead_controller.plan.catalog import APISERVER, KUBELET
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.observations import get_active_condition, get_check_status
from fairlead_controller.plan.status.cni import CNI, check_cni_config, check_cni_present, check_sandboxes
from fairlead_controller.plan.status.cordons import find_cordoned, is_component_healthy
from fairlead_controller.plan.status.facts import HealthFacts, MemberFacts
from fairlead_wire.protocol import conditions
from fairlead_wire.protocol.assignment import CONNECTIVITY_CHECK_PORT, Assignment, Subject
from fairlead_wire.protocol.task import TaskState

PRESSURE = "pressure"
NETWORK = "network"
ADMISSION = "admission"
SCHEDULING = "scheduling"
SUBJECTS = (PRESSURE, NETWORK, CNI, ADMISSION, SCHEDULING)
READMISSION_SECONDS = 120.0
"""The time for a node that reaches other nodes to end its exclusion. An etcd restore can bring back an old one."""

_NODE_CONDITIONS: Mapping[str, tuple[str, str, str]] = {
    conditions.DISK_PRESSURE: (
        PRESSURE,
        "The node's free disk space or inodes are below the kubelet's eviction threshold.",
        "Free up disk space on {node}, or lower `spec.components.kubelet.config.evictionHard`. "
        "Run `fairlead node show {node}` to see its disks and its largest volumes. " + conditions.PRESSURE_DELAY_NOTE,
    ),
    conditions.MEMORY_PRESSURE: (
        PRESSURE,
        "The node's available memory is below the kubelet's eviction threshold. Only pods with resource requests "
        "are admitted.",
        "Free up memory on {node}, or lower `spec.components.kubelet.config.evictionHard`. "
        + conditions.PRESSURE_DELAY_NOTE,
    ),
    conditions.PID_PRESSURE: (
        PRESSURE,
        "The node's available process IDs are below the kubelet's eviction threshold.",
        "Stop processes on {node}, raise `kernel.pid_max`, or lower `spec.components.kubelet.config.evictionHard`. "
        + conditions.PRESSURE_DELAY_NOTE,
    ),
    conditions.NETWORK_UNAVAILABLE: (
        NETWORK,
        "The Node reports: {message}.",
        "Run `docker restart fairlead-flannel` on {node}, or restart your own CNI's pod on that node. The network "
        "plugin clears the NetworkUnavailable condition when it starts.",
    ),
}
"""The subject, cause and remedy of each Node condition."""


def find_startup_blockers(state: ClusterState) -> Iterator[Concern]:
    """Yield the reasons why new pods cannot start during an operation, which cordons and taints nodes on purpose."""
    facts = HealthFacts(state)
    for check in (check_cni_present, check_sandboxes, check_admission):
        yield from check(facts)
    for name, observed in _list_reachable_nodes(facts):
        member = MemberFacts(name, Assignment(), observed, is_changing=True)
        yield from check_node_conditions(member)
        yield from check_exclusion(member)
        yield from check_cni_config(member)


def _list_reachable_nodes(facts: HealthFacts) -> Iterator[tuple[str, NodeObservations]]:
    state = facts.state
    return ((node.name, state.get_observations(node.id)) for node in facts.nodes if node.id in state.fleet.reachable)


def describe_blocking_condition(state: ClusterState) -> str:
    """Return a Node condition that blocks new pods, with its nodes and remedy and without a final period, or ""."""
    fleet = state.fleet
    reachable = [claim.node_id for claim in fleet.list_claims(state.cluster.name) if claim.node_id in fleet.reachable]
    observations = {fleet.get_node(node_id).name: state.get_observations(node_id) for node_id in reachable}
    for name, (_, _, fix) in _NODE_CONDITIONS.items():
        nodes = [
            node
            for node, observed in observations.items()
            if get_active_condition(observed, name) and is_component_healthy(observed, KUBELET)
        ]
        if nodes:
            names = join_names(sorted(nodes))
            return f"{_describe_condition(names, name)} {fix.format(node=names)}".rstrip(".")
    return ""


def _describe_condition(nodes: str, condition: str) -> str:
    return f"New pods cannot start on {nodes} because of the node condition {condition}."


def check_node_conditions(facts: MemberFacts) -> Iterator[Concern]:
    """Report a Node condition that blocks new pods, such as DiskPressure."""
    node = facts.name
    observed = facts.observed
    if not is_component_healthy(observed, KUBELET):
        return  # the conditions are outdated, and the kubelet has its own concern
    for name, (subject, cause, fix) in _NODE_CONDITIONS.items():
        if observation := get_active_condition(observed, name):
            reason = _describe_condition(node, name)
            cause = cause.format(message=observation.message.rstrip("."))
            yield Concern((node,), subject, reason, cause, fix.format(node=node), observation.observed_ms / 1000)


def check_exclusion(facts: MemberFacts) -> Iterator[Concern]:
    """Report a node that gets no pods and no traffic, because its pods cannot reach other nodes."""
    node = facts.name
    if observation := get_active_condition(facts.observed, conditions.NODE_EXCLUDED):
        ipv4_checks = (check for check in facts.assignment.questions if ":" not in check.host)  # as in the exclusion
        checks = (check for check in ipv4_checks if check.port == CONNECTIVITY_CHECK_PORT)
        reaches_peer = any(get_check_status(facts.observed, check).state is TaskState.HEALTHY for check in checks)
        yield Concern(
            (node,),
            NETWORK,
            f"{node} is excluded: it gets no new pods and no ingress traffic, and pods that need its volumes are "
            "pending.",
            f"Pods on {node} could not reach other nodes, while those nodes could reach each other.",
            f"Run `fairlead node check {node}`, and repair its network. The node returns automatically within a "
            "minute.",
            observation.observed_ms / 1000,
            min_delay=READMISSION_SECONDS if reaches_peer else 0.0,
        )


def check_admission(facts: HealthFacts) -> Iterator[Concern]:
    """Report that an admission webhook or policy rejects every new pod.

    The concern names nodes only if other API servers admit pods, as when one node cannot reach a webhook.
    """
    reports = {
        node: observation
        for node, observed in _list_reachable_nodes(facts)
        if (observation := observed.get((Subject.CONDITION, conditions.ADMISSION)))
        and is_component_healthy(observed, APISERVER)
    }
    rejecting = {
        node: observation for node, observation in sorted(reports.items()) if observation.state is TaskState.UNHEALTHY
    }
    if not rejecting:
        return
    first = min(rejecting.values(), key=lambda observation: observation.observed_ms)
    resource, _, error = first.message.partition(": ")
    names = tuple(rejecting) if len(rejecting) < len(reports) else ()
    yield Concern(
        names,
        ADMISSION,
        f"Admission control rejects every new pod{f' at the API server on {join_names(names)}' if names else ''}.",
        f"Creating a test pod (dry run) returned: {error.rstrip('.')}.",
        f"Repair the webhook or policy, or remove it with `kubectl delete {resource}`.",
        first.observed_ms / 1000,
    )


def check_scheduling(facts: HealthFacts) -> Iterator[Concern]:
    """Report that all nodes that could run workloads are cordoned or tainted."""
    if facts.is_changing:  # an operation cordons and taints nodes on purpose
        return
    state = facts.state
    candidates = _list_workload_nodes(state)
    cordoned = find_cordoned(state)
    tainted: dict[str, str] = {}
    for node, observed in candidates.items():
        if node not in cordoned:
            if (observation := get_active_condition(observed, conditions.TAINTS)) is None:
                return
            tainted[node] = conditions.split_items(observation.message)[0]
    if not candidates:
        return
    cordoned_candidates = sorted(cordoned.intersection(candidates))
    causes = [f"cordoned ({join_names(cordoned_candidates)})"] if cordoned_candidates else []
    causes += (
        [f"tainted ({join_names([f'{node} with {taint}' for node, taint in tainted.items()])})"] if tainted else []
    )
    if cordoned_candidates:
        fix = f"Run `fairlead node uncordon {cordoned_candidates[0]}`, or add a worker node."
    else:
        node, taint = next(iter(tainted.items()))
        fix = f"Remove a taint with `kubectl taint node {node} {taint}-`, or add a worker node."
    yield Concern(
        (),
        SCHEDULING,
        "No node accepts new pods.",
        f"All nodes that could run workloads are {' or '.join(causes)}.",
        fix,
    )


def _list_workload_nodes(state: ClusterState) -> dict[str, NodeObservations]:
    """Return the observations of the nodes that the spec lets run ordinary pods, by node name."""
    members = [(claim, state.fleet.get_node(claim.node_id)) for claim in state.fleet.list_claims(state.cluster.name)]
    workload_members = list_workload_members(state.cluster.spec.spec, members)
    return {node.name: state.get_observations(node.id) for _, node in workload_members}
