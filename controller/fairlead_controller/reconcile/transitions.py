"""Advances a cluster's operations and records their events, as part of a round's transaction.

This module is the driver of two kinds of operations. It has no task and no state of its own. The phase is stored with
the cluster, and the functions in `plan.operations` decide on the next phase. A phase is committed together with the
round's assignments and events, so a restarted controller continues where the previous one stopped.

- A restore or recovery (`Cluster.phased`) runs through the phases of its table, and then awaits a user's confirmation.
  After that, the nodes discard the previous data. A failure before the point of no return rolls the operation back. If
  there is nothing to roll back to, the operation halts.
- An upgrade, rotation, conversion or reboot (`Cluster.rolling`) advances phase by phase. In a wave, each node is
  drained, changed and uncordoned, and then the workloads recover. A failure can stop the operation until a user resumes
  it.

A user can pause, cancel or replace an operation while a round is planned. That changes the cluster's record, so
`write_round` rejects the round before it calls this module. The round's own writes can also outdate its plan, by ending
a phase of a restore or by retrying failed work. The rolling operation then waits for the next round.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from fairlead_controller.fleet_state.operation_state import store_operations
from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.event import Event
from fairlead_controller.model.operation import Operation, OperationState, Step
from fairlead_controller.model.phased_operation import (
    DISCARDING,
    HALTED,
    ROLLING_BACK,
    PhasedOperation,
)
from fairlead_controller.model.rolling_operation import RollingOperation, WaveStage
from fairlead_controller.plan import rolling_tables
from fairlead_controller.plan.operations import lifecycle
from fairlead_controller.plan.operations.kinds import KINDS
from fairlead_controller.plan.operations.progress import describe_wait
from fairlead_controller.plan.operations.restore import tables
from fairlead_controller.plan.operations.restore.advance import PhasePlan, advance_phase
from fairlead_controller.plan.operations.restore.phase import Transition
from fairlead_controller.plan.operations.wave_workloads import describe_baseline_wait, find_baseline
from fairlead_controller.plan.status.node_steps import WAITING
from fairlead_controller.plan.status.progress import Progress
from fairlead_controller.plan.status.restored_health import find_restore_problem, get_verify_deadline
from fairlead_controller.reconcile.lost_nodes import mark_node_lost
from fairlead_controller.reconcile.operations import make_operation_end_event
from fairlead_controller.store.port import Repositories


def write_transition(
    repositories: Repositories, state: ClusterState, plan: PhasePlan, cause_id: int, at: float
) -> Transition | None:
    """Store and return the transition to the next phase, if the cluster's current phase has ended."""
    phased = state.cluster.phased
    name = state.cluster.name
    if phased is None:
        return None
    names = {record.name for record in repositories.snapshots.all(name)} if phased.is_running else set()
    transition = advance_phase(state, plan, at, names)
    if transition is None:
        return None
    for node_id in transition.lost_ids:
        mark_node_lost(repositories, state, node_id, cause_id, at)
    for claim in transition.claims:
        repositories.claims.add(claim)
    if transition.snapshot is not None and (fleet := repositories.fleets.get()):
        repositories.snapshots.put(replace(transition.snapshot, lineage=fleet.lineage))
    store_operations(repositories, lifecycle.advance_restore(state.cluster, transition.phased))
    if phased.phase == ROLLING_BACK:
        _revert_revision(repositories, state.cluster, phased, cause_id, at)
    elif phased.phase == DISCARDING:
        message = f"Deleted the etcd data from before the {phased.noun} of cluster {name}."
        repositories.events.append(Event("phase-completed", message, name, cause_id=cause_id), at)
    elif transition.phased is not None:
        repositories.events.append(
            Event("phase-started", _describe_start(transition.phased), name, cause_id=cause_id), at
        )
    return transition


def update_phased_operation(
    repositories: Repositories, state: ClusterState, operation: Operation, transition: Transition | None, at: float
) -> Operation:
    """Decide whether a running multi-phase operation has ended, store any change, and return the operation."""
    phased = state.cluster.phased
    following = transition.phased if transition else None
    if phased is None or phased.operation_id != operation.id:
        ended = replace(operation, state=OperationState.SUPERSEDED)
    elif transition is not None and phased.phase == ROLLING_BACK:
        ended = replace(operation, state=OperationState.FAILED, error=f"{phased.error}. The etcd data was not changed")
    elif following is not None and following.phase == HALTED:
        error = f"{following.error}. The control plane stays stopped until another restore succeeds"
        ended = replace(operation, state=OperationState.FAILED, error=error)
    elif not phased.is_running:
        is_late = at >= get_verify_deadline(state, phased)
        problem = "" if phased.phase == DISCARDING else find_restore_problem(state, phased, is_late)
        if problem and not is_late:
            return operation
        if problem:
            error = (
                f"The data was restored, but the cluster does not work yet: {problem}. Run "
                f"`fairlead why {operation.cluster}`, or `fairlead backup snapshot undo {operation.cluster}`"
            )
            ended = replace(operation, state=OperationState.FAILED, error=error)
        else:
            ended = replace(operation, state=OperationState.SUCCEEDED, error="")
    else:
        return operation
    ended = replace(ended, ended_at=at)
    repositories.operations.put(ended)
    repositories.events.append(make_operation_end_event(ended), at)
    return ended


def _revert_revision(
    repositories: Repositories, cluster: Cluster, phased: PhasedOperation, cause_id: int, at: float
) -> None:
    """Return a cluster to the spec that it had before a restore that has rolled back."""
    number = phased.version_change.previous_revision if phased.version_change else cluster.revision
    number = min(number, phased.renamed_from or number)
    source = repositories.clusters.get(cluster.name, number)
    revision = repositories.clusters.get_revision(cluster.name, number)
    if source and revision and number != cluster.revision:
        repositories.clusters.add_revision(
            source.spec, revision.spec_yaml, source.files, at, "", source.image_pins, source.edition
        )
        message = (
            f"Stored revision {number} of cluster {cluster.name} again as revision {cluster.revision + 1}, because the "
            "restore was rolled back."
        )
        repositories.events.append(Event("revision-accepted", message, cluster.name, cause_id=cause_id), at)


def _describe_start(phased: PhasedOperation) -> str:
    cause = f" Cause: {phased.error}." if phased.error else ""
    return f"The {phased.noun} entered phase {phased.phase}: {tables.get_current_phase(phased).title}.{cause}"


def add_rolling_progress(state: ClusterState, progress: Progress) -> Progress:
    """Return a cluster's progress with a waiting step for its rolling operation, if it has one."""
    rolling = state.cluster.rolling
    if rolling is None:
        return progress
    step = Step("", rolling.kind.value, WAITING, describe_wait(state, rolling))
    failure = progress.failure if KINDS[rolling.kind].stops_on_failure else ""
    return replace(progress, steps=(step, *progress.steps), done=False, failure=failure)


def write_rolling_operation(
    repositories: Repositories, state: ClusterState, failure: str, is_outdated: bool, cause_id: int, at: float
) -> RollingOperation | None:
    """Stop the cluster's rolling operation after a failure, or else advance it. Store and return the result.

    `is_outdated` is set if this round has ended a phase of a restore, or has made agents retry their failed work.
    """
    before = state.cluster
    after = before if is_outdated else lifecycle.advance(state, failure, at)
    if after.rolling != before.rolling:
        store_operations(repositories, after)
        if before.rolling is not None:
            for event in _list_events(state, before.rolling, after.rolling):
                repositories.events.append(replace(event, cluster=before.name, cause_id=cause_id), at)
    return after.rolling


def _list_events(state: ClusterState, before: RollingOperation, after: RollingOperation | None) -> Iterator[Event]:
    if after is None:
        yield Event("phase-completed", f"The {before.kind} completed its last phase.")
        return
    if after.phase != before.phase:
        yield Event(
            "phase-started", f"The {after.kind} entered phase {after.phase}: {rolling_tables.get_phase(after).title}."
        )
    if before.baseline is None and after.baseline is not None and find_baseline(state) is None:
        message = f"The wave continues and will not wait for workloads. It stopped {describe_baseline_wait(state)}"
        yield Event("wave-workloads-skipped", f"{message.rstrip('.')}.")
    stages = {entry.node_id: entry.stage for entry in before.wave}
    if state.cluster.reboot:
        work = "Rebooting"
    elif state.cluster.conversion:
        work = "Converting"
    else:
        work = "Upgrading"
    verbs = {WaveStage.DRAIN: "Draining", WaveStage.WORK: work, WaveStage.UNCORDON: "Uncordoning"}
    for entry in after.wave:
        if entry.stage in verbs and stages.get(entry.node_id) is not entry.stage:
            node = state.fleet.get_node(entry.node_id).name
            yield Event("wave-stage-started", f"{verbs[entry.stage]} {node}.", node=node)
