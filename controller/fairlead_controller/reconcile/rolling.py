"""Stores the progress and the failures of a rolling operation, as part of a round's transaction."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.event import Event
from fairlead_controller.model.operation import Step
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation, WaveStage
from fairlead_controller.pki.key_rings import apply_key_step
from fairlead_controller.plan import rolling_tables as tables
from fairlead_controller.plan.rolling.advance import advance_rolling_operation
from fairlead_controller.plan.rolling.node_waves import find_wave_failure
from fairlead_controller.plan.rolling.progress import describe_failure, describe_wait
from fairlead_controller.plan.rolling.rotation_waits import find_action_failure
from fairlead_controller.plan.status.progress import WAITING, Progress
from fairlead_controller.store.port import Repositories


def add_rolling_progress(state: ClusterState, progress: Progress) -> Progress:
    """Return a cluster's progress with a waiting step for its rolling operation, if it has one.

    A reboot ignores failures of other nodes, because it did not cause them. Its waves have their own time limits.
    """
    rolling = state.cluster.rolling
    if rolling is None:
        return progress
    step = Step("", rolling.kind.value, WAITING, describe_wait(state, rolling))
    failure = "" if rolling.kind is RollingKind.REBOOT else progress.failure
    return replace(progress, steps=(step, *progress.steps), done=False, failure=failure)


def write_rolling_operation(
    repositories: Repositories, state: ClusterState, failure: str, is_retrying: bool, cause_id: int, at: float
) -> RollingOperation | None:
    """Stop the cluster's rolling operation after a failure, or else advance it. Store and return the result.

    `is_retrying` is set if this round has made agents retry their failed work, so that the failures are outdated.
    """
    rolling, name = state.cluster.rolling, state.cluster.name
    if rolling is None or is_retrying or (state.cluster.phased is not None and state.cluster.phased.is_running):
        return rolling
    error = (
        "" if rolling.error else failure or find_wave_failure(state, rolling, at) or find_action_failure(state, rolling)
    )
    updated = replace(rolling, error=error.rstrip(".")) if error else advance_rolling_operation(state, rolling, at)
    if updated == rolling:
        return rolling
    repositories.clusters.set_rolling_operation(name, updated)
    if updated is not None and updated.phase != rolling.phase:
        _enter_phase(repositories, name, updated)
    for event in _list_events(state, rolling, updated):
        repositories.events.append(replace(event, cluster=name, cause_id=cause_id), at)
    return updated


def _enter_phase(repositories: Repositories, cluster: str, rolling: RollingOperation) -> None:
    phase = tables.get_phase(rolling)
    if phase.awaits is tables.Awaited.RESUME:
        repositories.clusters.set_paused(cluster, True)
    if phase.key_step is not None:
        apply_key_step(repositories, cluster, rolling.rotation.keys, phase.key_step)


def get_operation_failure(state: ClusterState, rolling: RollingOperation) -> str:
    """Return the error with which the cluster's running operation fails, or nothing unless `rolling` has stopped."""
    return describe_failure(state.cluster, rolling) if rolling.error else ""


def _list_events(state: ClusterState, before: RollingOperation, after: RollingOperation | None) -> Iterator[Event]:
    if after is None:
        yield Event("phase-completed", f"The {before.kind} completed its last phase.")
        return
    if after.phase != before.phase:
        yield Event("phase-started", f"The {after.kind} entered phase {after.phase}: {tables.get_phase(after).title}.")
    stages = {entry.node_id: entry.stage for entry in before.wave}
    work = "Rebooting" if after.kind is RollingKind.REBOOT else "Upgrading"
    verbs = {WaveStage.DRAIN: "Draining", WaveStage.WORK: work, WaveStage.UNCORDON: "Uncordoning"}
    for entry in after.wave:
        if stages.get(entry.node_id) is not entry.stage:
            node = state.fleet.get_node(entry.node_id).name
            yield Event("wave-stage-started", f"{verbs[entry.stage]} {node}.", node=node)
