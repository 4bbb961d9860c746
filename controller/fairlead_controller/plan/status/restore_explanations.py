"""Builds the `fairlead why` explanations for a running restore."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import replace

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.explanation import Explanation, Fact
from fairlead_controller.model.operation import Operation
from fairlead_controller.plan.operations.restore.progress import describe_phases
from fairlead_controller.plan.status.blockers import WATCH_HINT


def explain_running_restore(
    state: ClusterState, operation: Operation, concerns: Iterable[Concern]
) -> list[Explanation]:
    """Explain the current phase of a restore or recovery, followed by the concerns that may delay it."""
    name, phases = state.cluster.name, describe_phases(state)
    since = state.cluster.phased.phase_started_at if state.cluster.phased else 0.0
    request = Fact(f"{operation.principal or 'a user'} requested {operation.subject}", operation.created_at)
    explanations = [
        Explanation(
            name,
            (
                Fact(f"Cluster {name} is in phase {number} of {len(phases)}: {phase.title}", since, True),
                replace(request, event_id=operation.cause_id),
            ),
            WATCH_HINT,
            phase.message and f"{phase.message[0].upper()}{phase.message[1:].rstrip('.')}.",
        )
        for number, phase in enumerate(phases, 1)
        if phase.state == "running"
    ]
    return [*explanations, *map(explain_concern, concerns)]


def explain_concern(concern: Concern) -> Explanation:
    """Return a concern as an explanation, without searching the event log for its causes."""
    fact = Fact(concern.reason.rstrip("."), concern.since, True, concern.nodes)
    return Explanation(concern.cluster, (fact,), concern.cure, concern.cause, concern.warning, concern.code)
