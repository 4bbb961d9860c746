"""Describes the progress of a cluster's rolling operation, and how to continue it."""

from __future__ import annotations

from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation
from fairlead_controller.plan import rolling_tables as tables
from fairlead_controller.plan.phases.progress import DONE, PENDING, RUNNING, PhaseProgress, join_messages
from fairlead_controller.plan.rolling.advance import list_phase_waits
from fairlead_controller.plan.rolling.upgrade_requests import can_undo


def describe_phases(state: ClusterState) -> tuple[PhaseProgress, ...]:
    """Return the phases of the cluster's rolling operation in order, or nothing if there is none."""
    rolling = state.cluster.rolling
    if rolling is None:
        return ()
    phases = tables.list_phases(state.cluster)
    position = phases.index(tables.get_phase(rolling))
    return tuple(
        PhaseProgress(
            phase.name,
            phase.title,
            DONE if index < position else RUNNING if index == position else PENDING,
            describe_wait(state, rolling) if index == position else "",
            phase.can_roll_back,
        )
        for index, phase in enumerate(phases)
    )


def describe_wait(state: ClusterState, rolling: RollingOperation) -> str:
    """Return what the current phase waits for."""
    if rolling.error:
        return f"stopped: {rolling.error}"
    if state.cluster.paused:
        return f"paused (run `fairlead rollout resume {state.cluster.name}` to continue)"
    return join_messages(list_phase_waits(state, rolling))


def get_newest_snapshot(rolling: RollingOperation) -> str:
    """Return the name of the newest snapshot that an upgrade has created, or an empty string."""
    return rolling.upgrade.final_snapshot or rolling.upgrade.snapshot


def describe_failure(cluster: Cluster, rolling: RollingOperation) -> str:
    """Return the error of the operation that a stopped rolling operation fails with."""
    next_step = describe_next_step(cluster, rolling).removesuffix(".")
    return f"the {rolling.kind} stopped in phase {rolling.phase}: {rolling.error}. {next_step}"


def describe_next_step(cluster: Cluster, rolling: RollingOperation) -> str:
    """Return the commands that continue or undo a paused or stopped operation, or nothing while it is running."""
    command = f"`fairlead rollout resume {cluster.name}`"
    if rolling.error:
        alternative = ", or apply a corrected spec" if rolling.kind.changes_version else ""
        return f"Fix the cause and run {command}{alternative}.{describe_undo(cluster, rolling)}"
    return f"Run {command} to continue.{describe_undo(cluster, rolling)}" if cluster.paused else ""


def describe_undo(cluster: Cluster, rolling: RollingOperation) -> str:
    """Return a sentence, with a leading space, about how to abandon the operation."""
    version = rolling.upgrade.from_version
    if rolling.kind is RollingKind.REBOOT:
        return f" To cancel the reboot, run `fairlead node reboot --cluster {cluster.name} --cancel`."
    if rolling.kind is RollingKind.ROTATION:
        return f" To return to the old keys, run `fairlead rollout undo {cluster.name}`." if can_undo(rolling) else ""
    if rolling.kind is RollingKind.ROLLBACK:
        return ""
    if can_undo(rolling):
        return f" To return to {version}, run `fairlead rollout undo {cluster.name}`."
    return (
        f" Returning to {version} now requires `fairlead snapshot restore {get_newest_snapshot(rolling)}`, which "
        "discards all changes to Kubernetes objects since that snapshot."
    )
