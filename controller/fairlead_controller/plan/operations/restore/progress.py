"""Describes the progress of a cluster's multi-phase operation."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.operation import Step
from fairlead_controller.model.phased_operation import AWAITING_CONFIRMATION, HALTED, ROLLING_BACK
from fairlead_controller.plan.formatting import MAX_NAMES
from fairlead_controller.plan.operations.restore import tables
from fairlead_wire.display.state_phrases import phrase_state

PENDING, RUNNING, DONE = "pending", "running", "done"


@dataclass(frozen=True)
class PhaseProgress:
    """The state of one phase: "pending", "running" or "done". `message` is what a running phase waits for."""

    name: str
    title: str
    state: str
    message: str = ""
    can_roll_back: bool = False


def is_running(cluster: Cluster) -> bool:
    """Return whether a multi-phase operation controls the cluster, so that other changes must be refused."""
    return cluster.phased is not None and cluster.phased.is_running


def awaits_confirmation(cluster: Cluster) -> bool:
    """Return whether a multi-phase operation has succeeded and can still be undone."""
    return cluster.phased is not None and cluster.phased.phase == AWAITING_CONFIRMATION


def is_rolling_back(cluster: Cluster) -> bool:
    """Return whether a multi-phase operation is being rolled back."""
    return cluster.phased is not None and cluster.phased.phase == ROLLING_BACK


def is_halted(cluster: Cluster) -> bool:
    """Return whether a multi-phase operation has failed without a rollback, so that only a new one can continue."""
    return cluster.phased is not None and cluster.phased.phase == HALTED


def can_abort(cluster: Cluster) -> bool:
    """Return whether a multi-phase operation is running and has not passed its point of no return."""
    phased = cluster.phased
    return phased is not None and not phased.irreversible and tables.get_current_phase(phased).can_roll_back


def describe_phases(state: ClusterState) -> tuple[PhaseProgress, ...]:
    """Return the phases of the cluster's multi-phase operation in order, or nothing if there is none.

    After a failure, the list has the completed phases, followed by the rollback.
    """
    phased = state.cluster.phased
    if phased is None:
        return ()
    phases, current = list(tables.list_phases(phased)), tables.get_current_phase(phased)
    if phased.failed_phase:
        phases = [*phases[: [phase.name for phase in phases].index(phased.failed_phase)], current]
    position = phases.index(current) if current in phases else len(phases)
    message = join_messages(map(_describe_step, current.pending(state, phased))) if current in phases else ""
    return tuple(
        PhaseProgress(
            phase.name,
            phase.title,
            DONE if index < position else RUNNING if index == position else PENDING,
            message if index == position else "",
            phase.can_roll_back and not phased.irreversible and not (phased.restore.needs_server and index > 0),
        )
        for index, phase in enumerate(phases)
    )


def join_messages(messages: Iterable[str]) -> str:
    """Join the first few distinct wait messages of a phase, and count the others."""
    descriptions = list(dict.fromkeys(messages))
    omitted = len(descriptions) - MAX_NAMES
    return "; ".join(descriptions[:MAX_NAMES]) + (f"; and {omitted} more" if omitted > 0 else "")


def _describe_step(step: Step) -> str:
    if step.state == "waiting":
        return step.message
    detail = f": {step.message.rstrip('.')}" if step.message else ""
    return f"{step.component} on {step.node} {phrase_state(step.state)}{detail}"
