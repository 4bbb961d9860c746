"""Describes the progress of a cluster's rolling operation, and how to continue it."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead_controller.model.cluster_state import Cluster, ClusterState
from fairlead_controller.model.rolling_operation import RollingOperation, WaveStage
from fairlead_controller.plan import catalog
from fairlead_controller.plan import rolling_tables as tables
from fairlead_controller.plan.desired.objects import iter_core_objects
from fairlead_controller.plan.observations import count_unwritten_files, get_object_status
from fairlead_controller.plan.operations.kinds import KINDS
from fairlead_controller.plan.operations.node_waves import (
    describe_disconnection,
    describe_unfinished_component,
    list_wave_waits,
)
from fairlead_controller.plan.operations.restore.progress import DONE, PENDING, RUNNING, PhaseProgress, join_messages
from fairlead_controller.plan.operations.rotation import list_key_waits
from fairlead_controller.plan.placement.etcd_members import plan_membership
from fairlead_controller.plan.rolling_tables import Awaited
from fairlead_controller.plan.rollout.custom_cni import awaits_cni
from fairlead_controller.plan.rollout.node_diff import NodeDiff, compute_cluster_diff
from fairlead_controller.plan.rollout.prefetch import describe_image_waits
from fairlead_wire.protocol.object_targets import HelmTarget


def describe_phases(state: ClusterState) -> tuple[PhaseProgress, ...]:
    """Return the phases of the cluster's rolling operation in order, or nothing if there is none."""
    rolling = state.cluster.rolling
    if rolling is None:
        return ()
    phases = tables.list_phases(state.cluster)
    position = phases.index(tables.get_phase(rolling))
    described = []
    for index, phase in enumerate(phases):
        if index == position:
            phase_state = RUNNING
            wait = describe_wait(state, rolling)
        else:
            phase_state = DONE if index < position else PENDING
            wait = ""
        described.append(PhaseProgress(phase.name, phase.title, phase_state, wait, phase.can_roll_back))
    return tuple(described)


def describe_wait(state: ClusterState, rolling: RollingOperation) -> str:
    """Return what the current phase waits for."""
    if rolling.error:
        return f"stopped: {rolling.error}"
    if tables.is_paused_by_user(state.cluster):
        return f"paused (run `fairlead rollout resume {state.cluster.name}` to continue)"
    return join_messages(list_phase_waits(state, rolling))


def describe_failure(cluster: Cluster, rolling: RollingOperation) -> str:
    """Return the error of the operation that a stopped rolling operation fails with."""
    next_step = describe_next_step(cluster, rolling).removesuffix(".")
    return f"the {rolling.kind} stopped in phase {rolling.phase}: {rolling.error}. {next_step}"


def describe_next_step(cluster: Cluster, rolling: RollingOperation) -> str:
    """Return the commands that continue or undo a paused or stopped operation, or nothing while it is running."""
    command = f"`fairlead rollout resume {cluster.name}`"
    if rolling.error:
        alternative = ", or apply a corrected spec" if rolling.kind.changes_version else ""
        skip = ""
        workload_stage = WaveStage.RECORD if rolling.baseline is None else WaveStage.RECOVER
        if rolling.wave and all(entry.stage is workload_stage for entry in rolling.wave):
            skip = " To continue although workloads may be down, resume with `--skip-workloads`."
        return f"Fix the cause and run {command}{alternative}.{skip}{describe_undo(cluster, rolling)}"
    if cluster.paused and not tables.is_paused_by_user(cluster):
        step = "drop the old keys" if cluster.rotation else "finalize the upgrade"
        command = f"`fairlead rollout confirm {cluster.name}`"
        return f"To {step}, which cannot be undone, run {command}.{describe_undo(cluster, rolling)}"
    return f"Run {command} to continue.{describe_undo(cluster, rolling)}" if cluster.paused else ""


def describe_undo(cluster: Cluster, rolling: RollingOperation) -> str:
    """Return a sentence, with a leading space, about how to abandon the operation."""
    return f" {KINDS[rolling.kind].describe_undo(cluster.name, rolling)}".rstrip()


def list_phase_waits(state: ClusterState, rolling: RollingOperation) -> tuple[str, ...]:
    """Return a message for everything that the current phase waits for. The phase is complete if there is none."""
    return tuple(dict.fromkeys(filter(None, (*_list_awaited(state, rolling), *_list_component_waits(state, rolling)))))


def list_other_changes(state: ClusterState) -> Iterator[str]:
    """Yield what the reachable nodes still have to do for a change that passes an operation in its approval phase."""
    if not (state.cluster.rotation or tables.find_open_upgrade(state.cluster)):
        return
    diff = compute_cluster_diff(state)
    reachable = state.fleet.reachable
    yield plan_membership(state).waits_for
    for removal in diff.leaving:
        if removal.node.id in reachable:
            yield f"waiting for {removal.node.name} to leave"
    for node in diff.staying:
        if node.node.id in reachable:
            yield describe_unfinished_component(state, node, catalog.REPLACEMENT_ORDER)
            if not _has_applied_configuration(state, node):
                yield f"waiting for {node.node.name} to apply its files and objects"


def _has_applied_configuration(state: ClusterState, node: NodeDiff) -> bool:
    """Return whether a node needs no move, has written its files and has applied its objects, except Helm releases."""
    observed = state.get_observations(node.node.id)
    objects = iter_core_objects(node.current) if awaits_cni(state) else node.current.objects
    awaited = (spec for spec in objects if spec.path and not isinstance(spec.target, HelmTarget))
    are_objects_applied = all(get_object_status(observed, spec).is_settled for spec in awaited)
    return node.is_converged and are_objects_applied and not count_unwritten_files(observed, node.current)


def _list_component_waits(state: ClusterState, rolling: RollingOperation) -> Iterator[str]:
    """Yield a message for each control plane node whose components of this phase are outdated or unhealthy.

    Before the point of no return, every control plane node must also be reachable.
    """
    phase = tables.get_phase(rolling)
    for node in compute_cluster_diff(state).staying:
        if node.is_control_plane and phase.replaces:
            yield describe_unfinished_component(state, node, phase.replaces)
            yield describe_disconnection(state, node) if phase.can_roll_back else ""


def _list_awaited(state: ClusterState, rolling: RollingOperation) -> Iterator[str]:
    upgrade = rolling.upgrade
    match tables.get_phase(rolling).awaits:
        case Awaited.IMAGES:
            waits = describe_image_waits(state, compute_cluster_diff(state))
            yield from (message for node_id, message in waits.items() if node_id in state.fleet.reachable)
        case Awaited.SNAPSHOT if not upgrade.snapshot:
            yield "waiting for the snapshot to be created"
        case Awaited.FINAL_SNAPSHOT if not upgrade.final_snapshot:
            yield "waiting for the snapshot to be created"
        case Awaited.REHEARSAL if not upgrade.is_rehearsed:
            yield f"waiting for {upgrade.to_version} to start on snapshot {upgrade.snapshot}"
        case Awaited.RESUME:
            yield from list_other_changes(state)
            yield f"waiting for `fairlead rollout confirm {state.cluster.name}`" if state.cluster.paused else ""
        case Awaited.WAVES:
            yield from list_wave_waits(state, rolling)
        case Awaited.KEYS:
            yield from list_key_waits(state, rolling)
