"""Computes the progress of a change: one step for each component on each node, and one for each node's connectivity
checks.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, replace

from fairlead_controller.model.addons import CLUSTER_DNS, MANIFESTS
from fairlead_controller.model.cluster_state import ClusterState, NodeObservations
from fairlead_controller.model.move import Move
from fairlead_controller.model.operation import Step
from fairlead_controller.plan.desired.connectivity_checks import PODS, describe_target
from fairlead_controller.plan.desired.helm_releases import read_helm_releases
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.memo import ClusterMemo
from fairlead_controller.plan.observations import (
    ObservedStatus,
)
from fairlead_controller.plan.rollout.addon_health import AWAITING_CNI, compute_addon_object_statuses
from fairlead_controller.plan.rollout.custom_cni import awaits_cni, find_nodes_without_cni
from fairlead_controller.plan.rollout.node_diff import (
    NodeDiff,
    NodeRemoval,
    compute_cluster_diff,
)
from fairlead_controller.plan.status.cni import CNI, CNI_REMEDY
from fairlead_controller.plan.status.connectivity_results import FailedCheck, find_failed_checks
from fairlead_controller.plan.status.helm_releases import awaits_user, compute_helm_release_statuses
from fairlead_controller.plan.status.node_steps import (
    SETTLED_STATES,
    WAITING,
    NodeStepBuilder,
    describe_failure,
    describe_node_failures,
)
from fairlead_controller.plan.status.pod_startup import describe_blocking_condition, find_startup_blockers
from fairlead_wire.display.log_excerpts import shorten_excerpt
from fairlead_wire.protocol.hook_logs import has_hook_log
from fairlead_wire.protocol.task import TaskState


@dataclass(frozen=True)
class Progress:
    """The status of each step of a cluster change, and whether the change has finished or failed so far.

    `done` covers everything except the connectivity checks, which `answered` covers. `failure` is an error message with
    the next step, or empty. All values can change until the operation ends.

    Helm releases are separate, so that a failed release cannot stop a rotation or the replacement of a node.
    """

    steps: tuple[Step, ...]
    done: bool
    failure: str
    answered: bool = True
    are_releases_done: bool = True
    release_failure: str = ""

    def include_helm_releases(self) -> Progress:
        """Return the progress of an `apply`. A failed release is often the cause of a failed add-on or manifest."""
        return replace(self, done=self.done and self.are_releases_done, failure=self.release_failure or self.failure)


def compute_progress(state: ClusterState, moves: tuple[Move, ...]) -> Progress:
    """Return the progress of a cluster toward its spec, given the planned changes that are still outstanding."""
    progress_by_node = _compute_progress_by_node(state, moves)
    are_nodes_done = all(progress.done for progress in progress_by_node.values())
    cni_steps = tuple(_build_cni_steps(state))
    failure = _find_node_failure(state, progress_by_node)
    if are_nodes_done and not failure:
        failure = _find_cni_failure(cni_steps)
    base = Progress(
        steps=(*_list_node_steps(state, progress_by_node), *cni_steps),
        done=are_nodes_done and not cni_steps,
        failure=failure,
        answered=not find_failed_checks(state),
    )
    with_addons = _add_addon_progress(base, compute_addon_object_statuses(state))
    progress = _add_blocking_condition(state, _add_release_progress(state, base, with_addons))
    if progress.failure and not base.failure:
        return replace(progress, failure=_explain_addon_failure(state, progress.failure))
    return progress


def _list_node_diffs(state: ClusterState) -> tuple[NodeDiff | NodeRemoval, ...]:
    cluster_diff = compute_cluster_diff(state)
    return (*cluster_diff.staying, *cluster_diff.leaving)


def _compute_progress_by_node(state: ClusterState, moves: tuple[Move, ...]) -> Mapping[str, Progress]:
    """Return the progress of each staying and each leaving node, by node ID. Only changed nodes are recomputed."""
    moves_by_node: dict[str, list[Move]] = {}
    for move in moves:
        moves_by_node.setdefault(move.node_id, []).append(move)
    requests = []
    for node_diff in _list_node_diffs(state):
        node_id = node_diff.node.id
        inputs = (node_diff, tuple(moves_by_node.get(node_id, ())), state.get_observations(node_id))
        requests.append((node_id, inputs))
    return _NODE_PROGRESS_MEMO.get_many(state.cluster.name, requests)


def _list_node_steps(state: ClusterState, progress_by_node: Mapping[str, Progress]) -> list[Step]:
    """Return the steps of all nodes. The connectivity checks of a node follow its other steps."""
    failed_checks = find_failed_checks(state)
    without_cni = find_nodes_without_cni(state)
    steps: list[Step] = []
    for node_diff in _list_node_diffs(state):
        node_id = node_diff.node.id
        progress = progress_by_node[node_id]
        steps += progress.steps
        # Other nodes have no failed checks only because their results are ignored.
        if node_id in state.fleet.reachable and node_id not in without_cni:
            steps += _build_connectivity_step(
                node_diff, progress.done, failed_checks.get(node_id, ()), node_id in state.fleet.slow
            )
    return steps


def _find_node_failure(state: ClusterState, progress_by_node: Mapping[str, Progress]) -> str:
    """Return the failure of the first reachable node that has one, or an empty string.

    An unreachable node may have recovered, so it is waited for. Its failures are retried when it reconnects.
    """
    for node_id, progress in progress_by_node.items():
        if progress.failure and node_id in state.fleet.reachable:
            return progress.failure
    return ""


def _find_cni_failure(cni_steps: Iterable[Step]) -> str:
    failed_steps = (step for step in cni_steps if step.state == TaskState.FAILED.word)
    return next((f"the CNI on {step.node} failed: {step.message}" for step in failed_steps), "")


def _add_blocking_condition(state: ClusterState, progress: Progress) -> Progress:
    """Return `progress` with a Node condition that blocks pods in the messages of unfinished add-ons and releases.

    The scheduler reports such a condition only as an untolerated taint.
    """

    def is_affected(step: Step) -> bool:
        has_started = bool(step.message) and step.state != TaskState.PENDING.word
        return not step.node and has_started and step.state not in SETTLED_STATES

    condition = describe_blocking_condition(state) if any(map(is_affected, progress.steps)) else ""
    if not condition:
        return progress

    def explain(message: str) -> str:
        if not message or has_hook_log(message):  # a pod with a log has been scheduled
            return message
        return f"{message.rstrip('.')}. {condition}"

    steps = (replace(step, message=explain(step.message)) if is_affected(step) else step for step in progress.steps)
    return replace(progress, steps=tuple(steps), release_failure=explain(progress.release_failure))


def _explain_addon_failure(state: ClusterState, failure: str) -> str:
    """Return an add-on's error with its likely cause. The error is often only a symptom, such as a pending pod."""
    blocker = next(find_startup_blockers(state), None)
    if blocker is None:
        return failure
    sentences = (f"{failure.rstrip('.')}.", blocker.reason, blocker.cause, blocker.cure)
    return " ".join(filter(None, sentences)).rstrip(".")


def _add_release_progress(state: ClusterState, base: Progress, progress: Progress) -> Progress:
    """Return `progress` with the releases. Like add-ons, they fail only once everything in `base` is done."""
    releases = _add_addon_progress(replace(base, steps=(), failure=""), _select_awaited_releases(state))
    failure = "" if base.failure else releases.failure
    steps = (*progress.steps, *releases.steps)
    return replace(progress, steps=steps, are_releases_done=releases.done, release_failure=failure)


def _select_awaited_releases(state: ClusterState) -> dict[str, ObservedStatus]:
    """Return the status of each Helm release that an `apply` waits for, by the name of its step."""
    releases = read_helm_releases(state.cluster)
    statuses = {
        f"release {key}": status
        for key, status in compute_helm_release_statuses(state).items()
        if not (releases[key].is_removal and status.is_settled and releases[key].revision < state.cluster.revision)
    }
    awaited = {name: status for name, status in statuses.items() if not awaits_user(status)}
    if awaits_cni(state):
        return {name: status if status.is_settled else AWAITING_CNI for name, status in awaited.items()}
    return awaited


def _build_cni_steps(state: ClusterState) -> Iterator[Step]:
    """Yield a step for each node on which a custom CNI has not started the DNS pod yet.

    A CNI can write its configuration minutes before it works, which exceeds the time limit of connectivity checks.
    """
    statuses = compute_addon_object_statuses(state)
    if CLUSTER_DNS not in statuses or awaits_cni(state):
        return
    waiting = {*find_nodes_without_cni(state), *(() if statuses[CLUSTER_DNS].is_settled else find_failed_checks(state))}
    causes = _select_awaited_releases(state) | {
        name: statuses[name] for name in (MANIFESTS, CLUSTER_DNS) if name in statuses
    }
    failed = next((name for name, status in causes.items() if status.failed), "")
    for node in (diff.node for diff in compute_cluster_diff(state).staying if diff.node.id in waiting):
        if failed:
            message = f"{failed}: {shorten_excerpt(causes[failed].message).rstrip('.')}. {CNI_REMEDY.rstrip('.')}"
            yield Step(node.name, CNI, TaskState.FAILED.word, message)
        else:
            yield Step(node.name, CNI, WAITING, "waiting for the CNI and the DNS pod")


def _add_addon_progress(base: Progress, addons: Mapping[str, ObservedStatus]) -> Progress:
    """Return the progress of a cluster change with one more step for the status of each add-on.

    Add-ons affect the result only after everything else is done, because any other problem also delays them.
    """
    steps = (*base.steps, *(Step("", name, status.state.word, status.message) for name, status in addons.items()))
    if not base.done or not base.answered:
        return replace(base, steps=steps)
    failures = (failure for name, status in addons.items() for failure in describe_failure(name, status))
    return Progress(
        steps,
        all(status.is_settled or status is AWAITING_CNI for status in addons.values()),
        base.failure or next(failures, ""),
    )


def _build_connectivity_step(
    node_diff: NodeDiff | NodeRemoval, done: bool, failed_checks: tuple[FailedCheck, ...], is_slow: bool
) -> Iterator[Step]:
    """Yield the step that shows whether pods work on a node. They may not, even if all components are healthy."""
    if not isinstance(node_diff, NodeDiff) or not node_diff.current.questions:
        return
    if not failed_checks or not done:  # checks start only after the components are running
        yield Step(node_diff.node.name, PODS, (TaskState.PENDING if failed_checks else TaskState.HEALTHY).word)
        return
    confirmed = [failure for failure in failed_checks if failure.is_confirmed]
    targets = join_names([describe_target(failure.check.name) for failure in confirmed or failed_checks])
    if is_slow:
        targets += " (the node is slow)"
    if confirmed:
        yield Step(node_diff.node.name, PODS, TaskState.UNHEALTHY.word, f"no response from {targets}")
    else:
        yield Step(node_diff.node.name, PODS, WAITING, f"waiting for a response from {targets}")


def _compute_node_progress(
    node_diff: NodeDiff | NodeRemoval, moves: tuple[Move, ...], observed: NodeObservations
) -> Progress:
    """Return how far one node's components, files and objects have progressed toward their desired state."""
    steps = tuple(NodeStepBuilder(node_diff, moves, observed).build_steps())
    is_settled = all(step.state in SETTLED_STATES for step in steps)
    return Progress(steps, is_settled and not moves, next(describe_node_failures(node_diff, observed), ""))


_NODE_PROGRESS_MEMO = ClusterMemo(_compute_node_progress)
