"""Reports an unfinished minor upgrade, rollback or reboot as concerns and as a `fairlead why` explanation."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.explanation import Explanation, Fact
from fairlead_controller.model.operation import Operation
from fairlead_controller.plan.operations.progress import describe_next_step, describe_wait
from fairlead_controller.plan.rolling_tables import get_phase, is_paused_by_user, list_phases
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_controller.plan.status.facts import ClusterFacts, HealthFacts


def check_stop(facts: HealthFacts) -> Iterator[Concern]:
    """Report an upgrade, rotation, conversion or reboot that a failure has stopped."""
    cluster = facts.cluster
    rolling = cluster.rolling
    if rolling is not None and rolling.error:
        reason = f"The {rolling.kind} of cluster {cluster.name} stopped in phase {rolling.phase}: {rolling.error}."
        yield Concern((), rolling.kind.value, reason, cure=describe_next_step(cluster, rolling))


def check_pause(facts: ClusterFacts) -> Iterator[Concern]:
    """Warn about a paused rollout, or about an operation that is paused or awaits approval."""
    cluster = facts.cluster
    rolling = cluster.rolling
    if rolling is not None and cluster.paused and not rolling.error:
        reason = f"The {rolling.kind} of cluster {cluster.name} {_describe_pause(cluster)} in phase {rolling.phase}."
        yield Concern((), rolling.kind.value, reason, cure=describe_next_step(cluster, rolling))
    elif rolling is None and cluster.paused and compute_cluster_diff(facts.state).has_replacements:
        reason = f"The rollout of cluster {cluster.name} is paused, and some components are not updated yet."
        remedy = f"Run `fairlead rollout resume {cluster.name}` to continue."
        yield Concern((), "rollout", reason, cure=remedy)


def explain_phase(state: ClusterState, operation: Operation, default_remedy: str) -> Iterator[Explanation]:
    """Yield the current phase of the cluster's rolling operation, with what it waits for and who requested it."""
    cluster = state.cluster
    rolling = state.cluster.rolling
    if rolling is None:
        return
    phases = list_phases(cluster)
    phase = get_phase(rolling)
    position = f"phase {phases.index(phase) + 1} of {len(phases)}: {phase.title}"
    request = f"{operation.principal or 'a user'} requested {operation.subject}"
    remark = ""
    if rolling.error:
        verb = "stopped"
        remark = f"Error: {rolling.error.rstrip('.')}."
    elif cluster.paused:
        verb = _describe_pause(cluster)
    else:
        verb = "is"
        if wait := describe_wait(state, rolling):
            remark = f"Status: {wait.rstrip('.')}."
    yield Explanation(
        cluster.name,
        (
            Fact(f"The {rolling.kind} of cluster {cluster.name} {verb} in {position}", rolling.phase_started_at, True),
            Fact(request, operation.created_at, event_id=operation.cause_id),
        ),
        describe_next_step(cluster, rolling) or default_remedy,
        remark,
    )


def _describe_pause(cluster: Cluster) -> str:
    return "is paused" if is_paused_by_user(cluster) else "awaits approval"
