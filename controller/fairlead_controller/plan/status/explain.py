"""Builds the explanations of `fairlead why`: a state, its causes, who requested the change, and the next step.

This module combines the results of `checks` and `blockers` with the event log.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import replace

from fairlead_controller.model.cluster_state import ClusterPhase, ClusterState
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.explanation import Explanation, Fact
from fairlead_controller.model.node import NodeRole
from fairlead_controller.model.operation import Operation, OperationState
from fairlead_controller.plan.catalog import COREDNS, REPLACEMENT_ORDER
from fairlead_controller.plan.desired.connectivity_checks import DNS, PODS
from fairlead_controller.plan.formatting import choose_verb, join_names
from fairlead_controller.plan.observations import get_task_status
from fairlead_controller.plan.placement.outages import GRACE_SECONDS
from fairlead_controller.plan.status.blockers import WATCH_HINT, BlockingConcern, ExplainScope
from fairlead_controller.plan.status.causes import (
    CauseChain,
    EventHistory,
    Place,
    RequestedChange,
    find_causes,
    find_last_transition_time,
)
from fairlead_controller.plan.status.change_concerns import CHANGE
from fairlead_controller.plan.status.checks import DOCKER_UNREACHABLE
from fairlead_controller.plan.status.connectivity_diagnosis import select_nodes_passing_checks
from fairlead_controller.plan.status.helm_concerns import SUBJECT_PREFIX, describe_helm_release
from fairlead_controller.plan.status.node_concerns import NODE, PLACEMENT
from fairlead_wire.protocol.assignment import Assignment

HEALTHY_REMARK = "No problems found."
EXPLAINABLE_SUBJECTS = (*REPLACEMENT_ORDER, PODS, DNS)
"""The subjects that can be explained in addition to nodes and clusters."""


def list_places_to_explain(
    state: ClusterState, blockers: Iterable[BlockingConcern], scope: ExplainScope
) -> tuple[Place, ...]:
    """Return the nodes and components whose events are needed for an explanation."""
    affected = [(node, blocker.concern.subject) for blocker in blockers for node in blocker.concern.nodes[:1]]
    return tuple(affected) or tuple(_find_components_in_scope(state, scope))[:1]


def build_explanations(
    state: ClusterState, blockers: Sequence[BlockingConcern], scope: ExplainScope, history: EventHistory
) -> tuple[Explanation, ...]:
    """Return the `fairlead why` explanations: one for each blocking problem, or a single one if there is none."""
    if blockers:
        return tuple(_explain_concern(state, blocker, scope, history) for blocker in blockers)
    if scope.release:
        return (_explain_helm_release(state, scope.release),)
    latest_change = history.newest
    is_whole_cluster = not (scope.node or scope.component)
    if is_whole_cluster and latest_change is not None and latest_change.operation.state is OperationState.RUNNING:
        return (_explain_running_change(state, latest_change),)
    return (_explain_healthy_state(state, scope, history),)


def _explain_concern(
    state: ClusterState, blocker: BlockingConcern, scope: ExplainScope, history: EventHistory
) -> Explanation:
    """Return the explanation of one concern: the work that it blocks, its state, its causes and the remedy."""
    concern = blocker.concern
    name = state.cluster.name
    subject = "" if concern.subject == NODE else concern.subject
    since = concern.since or find_last_transition_time(history, (_get_first_node(concern), subject), is_healthy=False)
    state_fact = Fact(concern.reason.rstrip("."), since, True, concern.nodes, subject)
    likely_causes = [Fact(concern.cause.rstrip("."), nodes=concern.nodes)] if concern.cause else []
    cause_chain = _find_concern_causes(concern, history)
    facts = (state_fact, *likely_causes, *cause_chain.facts)
    is_requester_named = history.newest is not None and any(
        fact.event_id == history.newest.event.id for fact in cause_chain.facts
    )
    is_out_of_scope = not any(scope.covers(node, concern.subject) for node in concern.nodes)
    if blocker.waiting and (is_out_of_scope or not is_requester_named):
        facts = (_describe_blocked_work(state, blocker.waiting, history, is_requester_named), *facts)
    remark = "" if cause_chain.facts or blocker.waiting else _rule_out_spec_change(concern, history)
    remark = remark or _suggest_forgetting_node(state, blocker)
    return Explanation(name, facts, cause_chain.remedy or concern.cure, remark, code=concern.code)


def _get_first_node(concern: Concern) -> str:
    """Return the name of the first node that a cluster problem affects, or "". All of its nodes have the same fault."""
    return concern.nodes[0] if concern.nodes else ""


def _find_concern_causes(concern: Concern, history: EventHistory) -> CauseChain:
    """Trace a cluster problem to its component's logged events, or else to the latest change if that caused it."""
    cause_chain = CauseChain()
    if concern.subject in REPLACEMENT_ORDER:
        place = (_get_first_node(concern), concern.subject)
        is_docker_down = concern.code == DOCKER_UNREACHABLE
        cause_chain = find_causes(history, place, concern.since, concern.describes_exit, is_docker_down=is_docker_down)
    if not cause_chain.facts and history.newest is not None and _is_caused_by_change(concern, history.newest.operation):
        return CauseChain((history.newest.fact,))
    return cause_chain


def _is_caused_by_change(concern: Concern, latest_operation: Operation) -> bool:
    """Return whether a cluster problem means that the latest spec change cannot be applied.

    This includes CoreDNS, which keeps its previous configuration if it rejects a new one.
    """
    if concern.subject.startswith(SUBJECT_PREFIX):
        return concern.task_failed and concern.subject in latest_operation.error
    is_rejected = concern.subject == PLACEMENT or (
        concern.subject == COREDNS and latest_operation.created_at <= concern.since
    )
    return concern.subject == CHANGE or (is_rejected and latest_operation.state is not OperationState.SUCCEEDED)


def _rule_out_spec_change(concern: Concern, history: EventHistory) -> str:
    """Return a remark that no spec change caused a cluster problem, or "" if that is not certain.

    Users suspect a change first. An operation succeeds only after all connectivity checks have passed.
    """
    if history.newest is None or concern.subject not in EXPLAINABLE_SUBJECTS:
        return ""
    operation = history.newest.operation
    if operation.state is not OperationState.SUCCEEDED or operation.ended_at >= concern.since:
        return ""
    return f"This was not caused by a spec change: revision {operation.revision} succeeded before the problem started."


def _suggest_forgetting_node(state: ClusterState, blocker: BlockingConcern) -> str:
    """Return advice to run `fairlead node forget` if a change waits for an unreachable node, or ""."""
    if not blocker.waiting or not blocker.concern.may_forget:
        return ""
    claims = state.fleet.list_claims(state.cluster.name)
    is_active = state.cluster.phase is ClusterPhase.ACTIVE
    needed = {claim.node_id for claim in claims if is_active and claim.role is NodeRole.CONTROL_PLANE}
    names = set(blocker.concern.nodes)
    unreachable = [node for node in state.fleet.nodes if node.name in names]
    if is_active and (leaving := next((node.name for node in unreachable if node.leaves), "")):
        return (
            f"If etcd has quorum without {leaving}, Fairlead forgets {leaving} automatically after "
            f"{GRACE_SECONDS:.0f} s: the node is deleted from the fleet, but its server is not cleaned up. To skip "
            f"the wait, run `fairlead node forget {leaving}`."
        )
    forgettable = next((node.name for node in unreachable if node.id not in needed), "")
    if not forgettable:
        return ""
    return f"If {forgettable} is permanently lost, run `fairlead node forget {forgettable}` to continue without it."


def _describe_blocked_work(
    state: ClusterState, waiting: Sequence[Place], history: EventHistory, is_requester_named: bool
) -> Fact:
    """Return a statement for `fairlead why` that lists the components or nodes on which a change is waiting.

    `is_requester_named` is set if another fact already names the user who requested the change.
    """
    cluster = state.cluster
    change = history.newest
    nodes = tuple(dict.fromkeys(node for node, _ in waiting))
    if cluster.phase is ClusterPhase.DELETING:
        condition = f"not yet removed from cluster {cluster.name}"
        request_verb = "deleted"
    elif change is not None and change.operation.node:
        condition = f"blocked during {change.operation.subject}"
        request_verb = "requested"
    else:
        condition = f"not yet updated to revision {cluster.revision} of cluster {cluster.name}"
        request_verb = "applied"
    message = f"{_name_waiting_work(waiting, nodes)} {condition}"
    if change is None:
        return Fact(message, 0.0, True, nodes)
    if change.event.principal and not is_requester_named:
        message += f", which {change.event.principal} {request_verb}"
    return Fact(message, change.operation.created_at, True, nodes)


def _name_waiting_work(waiting: Sequence[Place], nodes: Sequence[str]) -> str:
    """Return the waiting components, or else their nodes, with a verb, such as "etcd on lab-1 is"."""
    components = [f"{component} on {node}" for node, component in waiting if component in REPLACEMENT_ORDER]
    if len(components) > 1:
        return f"{len(components)} components on {join_names(nodes)} are"
    if components:
        return f"{components[0]} is"
    return f"{join_names(nodes)} {choose_verb(nodes)}"


def _explain_running_change(state: ClusterState, latest_change: RequestedChange) -> Explanation:
    """Return the `fairlead why` explanation that a cluster change is in progress, and who requested it."""
    name = state.cluster.name
    running_fact = Fact(f"A change to cluster {name} is in progress", latest_change.operation.created_at, True)
    return Explanation(name, (running_fact, latest_change.fact), WATCH_HINT)


def _explain_helm_release(state: ClusterState, key: str) -> Explanation:
    """Return the explanation for a Helm release without a concern. It may wait for something else that has one."""
    name = state.cluster.name
    fact, is_settled = describe_helm_release(state, key)
    if is_settled:
        return Explanation(name, (fact,), remark=HEALTHY_REMARK, well=True)
    return Explanation(name, (fact,), f"Run `fairlead why {name}` to see what the release waits for.")


def _explain_healthy_state(state: ClusterState, scope: ExplainScope, history: EventHistory) -> Explanation:
    """Return the `fairlead why` explanation for a cluster, node or component that has no problems."""
    name = state.cluster.name
    running = _find_components_in_scope(state, scope)
    if not running:
        subject = f"{scope.node or f'Cluster {name}'} is not configured to run {scope.component or 'any components'}"
        return Explanation(name, (Fact(subject, lasts=True),), remark=HEALTHY_REMARK, well=True)
    if len(running) > 1:
        return Explanation(
            name, (_summarize_healthy_components(state, scope, running),), remark=HEALTHY_REMARK, well=True
        )
    [(place, observed_at)] = running.items()
    node, component = place
    since = find_last_transition_time(history, place, is_healthy=True) or observed_at
    state_fact = Fact(f"{component} on {node} is healthy", since, True, (node,), component)
    return Explanation(
        name, (state_fact, *find_causes(history, place, since, is_healthy=True).facts), remark=HEALTHY_REMARK, well=True
    )


def _summarize_healthy_components(state: ClusterState, scope: ExplainScope, running: Mapping[Place, float]) -> Fact:
    """Return one fact for several healthy components, dated when the last of them became healthy."""
    nodes = tuple(dict.fromkeys(node for node, _ in running))
    since = max(running.values())
    if scope.component in REPLACEMENT_ORDER:
        return Fact(f"{scope.component} is healthy on {join_names(nodes)}", since, True, nodes, scope.component)
    location = f"on {scope.node}" if scope.node else f"of cluster {state.cluster.name}"
    if not _all_run_checks(state, nodes):
        pods = "but connectivity checks require an agent upgrade before they can run"
    else:
        pods = (
            "and connectivity checks pass"
            if select_nodes_passing_checks(state, nodes) == set(nodes)
            else "and connectivity checks are in progress"
        )
    return Fact(f"All {len(running)} components {location} are healthy, {pods}", since, True, nodes)


def _all_run_checks(state: ClusterState, nodes: Sequence[str]) -> bool:
    """Return whether all of these nodes run connectivity checks. Older agents run none."""
    names = set(nodes)
    return all(state.assignments[node.id].questions for node in state.fleet.nodes if node.name in names)


def _find_components_in_scope(state: ClusterState, scope: ExplainScope) -> Mapping[Place, float]:
    """Return when each component that a `fairlead why` query covers last reported its status, in node order."""
    component = "" if scope.component in (PODS, DNS) else scope.component
    component_scope = replace(scope, component=component)
    members = {claim.node_id for claim in state.fleet.list_claims(state.cluster.name)}
    return {
        (node.name, task.component): get_task_status(state.get_observations(node.id), task).at / 1000
        for node in state.fleet.nodes
        if node.id in members
        for task in state.assignments.get(node.id, Assignment()).tasks
        if component_scope.covers(node.name, task.component)
    }
