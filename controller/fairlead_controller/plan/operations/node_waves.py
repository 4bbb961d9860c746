"""Takes the nodes of a wave through their stages: drain, replace or reboot, wait until healthy, and uncordon.

Every control plane node gets the drain request among its objects, and one report of success is enough. The request
stays until the node is healthy again. Its removal uncordons the Node. The next wave starts when every reachable control
plane node has completed that removal. A sliding window would be faster, but `plan` could not list the waves in advance.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import replace
from math import inf

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation, WaveNode, WaveStage
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.wave_requests import build_reboot_actions
from fairlead_controller.plan.memo import cache_per_instance
from fairlead_controller.plan.observations import ObservedStatus, get_action_status, get_task_status
from fairlead_controller.plan.operations.conversion import find_conversion_blocker
from fairlead_controller.plan.operations.wave_order import get_drain_seconds, list_remaining_waves
from fairlead_controller.plan.placement import quorum
from fairlead_controller.plan.rollout.custom_cni import describe_cni_wait
from fairlead_controller.plan.rollout.draining import check_drain
from fairlead_controller.plan.rollout.node_diff import NodeDiff, compute_cluster_diff, sort_for_replacement
from fairlead_wire.protocol.object_targets import NodeDrain
from fairlead_wire.protocol.slowness import extend_timeout

RETURN_TIMEOUT_SECONDS = 20 * 60
"""The time limit for a node to become healthy again. Physical servers can take many minutes to boot."""


def list_wave_waits(state: ClusterState, rolling: RollingOperation) -> Iterator[str]:
    """Yield what the current wave or the start of the next one waits for, or nothing after the last wave."""
    for entry, node in _list_wave_nodes(state, rolling):
        yield _describe_stage_wait(state, rolling, entry, node) or f"waiting for {node.node.name}"
    if not rolling.wave and (waves := list_remaining_waves(state)):
        first = waves[0].nodes[0]
        yield _find_start_blocker(state, rolling, first) or f"waiting for the wave with {first.node.name} to start"


def advance_wave(state: ClusterState, rolling: RollingOperation, now: float) -> RollingOperation:
    """Return the operation with each node of the wave in its next stage, or with a new wave, if possible.

    While the operation is paused or stopped, nodes return to service, but no node is taken out of service.
    """
    may_start = not state.cluster.paused and not rolling.error
    if not rolling.wave:
        return _start_wave(state, rolling, now) if may_start else rolling
    wave, finished = [], []
    for entry, node in _list_wave_nodes(state, rolling):
        if rolling.error and (status := _get_reboot_status(state, node)) and status.failed:
            # Withdraw the action, so that the agent does not retry until a resume has checked quorum again.
            wave.append(replace(entry, stage=WaveStage.DRAIN))
        elif _describe_stage_wait(state, rolling, entry, node) or (entry.stage is WaveStage.DRAIN and not may_start):
            wave.append(entry)
        elif entry.stage is WaveStage.DRAIN:
            is_skipped = state.cluster.conversion is not None and not node.has_old_runtime
            wave.append(replace(entry, stage=WaveStage.UNCORDON if is_skipped else WaveStage.WORK, since=now))
        elif entry.stage is WaveStage.WORK and entry.drains:
            wave.append(replace(entry, stage=WaveStage.UNCORDON, since=now))
        elif rolling.kind is RollingKind.REBOOT:
            finished.append(entry.node_id)
    reboot = replace(rolling.reboot, done_ids=(*rolling.reboot.done_ids, *finished))
    return replace(rolling, wave=tuple(wave), reboot=reboot)


def find_wave_failure(state: ClusterState, rolling: RollingOperation, now: float) -> str:
    """Return why a node of the wave has failed or exceeded the time limit of its stage, or an empty string."""
    for entry, node in _list_wave_nodes(state, rolling):
        name, seconds = node.node.name, _get_stage_seconds(state, rolling, entry)
        if (status := _get_reboot_status(state, node)) and status.failed:
            return f"{name} could not be rebooted: {status.message}"
        if now >= entry.since + seconds and (wait := _describe_stage_wait(state, rolling, entry, node)):
            step = "drain" if entry.stage is WaveStage.DRAIN else rolling.kind
            return f"{name} did not finish its {step} within {seconds} s ({wait})"
    return ""


def get_wave_deadline(state: ClusterState, now: float) -> float:
    """Return the next Unix time at which a node of the wave exceeds a time limit, or infinity."""
    rolling = state.cluster.rolling
    deadlines = [entry.since + _get_stage_seconds(state, rolling, entry) for entry in rolling.wave] if rolling else []
    return min((deadline for deadline in deadlines if deadline > now), default=inf)


def _get_stage_seconds(state: ClusterState, rolling: RollingOperation, entry: WaveNode) -> int:
    """Return the time limit of a node's stage. The user's drain timeout also applies to a slow node."""
    if entry.stage is WaveStage.DRAIN and (drain_seconds := get_drain_seconds(state, rolling)):
        return drain_seconds
    return int(extend_timeout(RETURN_TIMEOUT_SECONDS)) if entry.node_id in state.fleet.slow else RETURN_TIMEOUT_SECONDS


def _list_wave_nodes(state: ClusterState, rolling: RollingOperation) -> list[tuple[WaveNode, NodeDiff]]:
    """Return the entries of the wave with their nodes, without the nodes that are leaving the cluster."""
    staying = {node.node.id: node for node in compute_cluster_diff(state).staying} if rolling.wave else {}
    return [(entry, staying[entry.node_id]) for entry in rolling.wave if entry.node_id in staying]


def _start_wave(state: ClusterState, rolling: RollingOperation, now: float) -> RollingOperation:
    waves = list_remaining_waves(state)
    if not waves:
        return rolling
    drained_ids = waves[0].drained_ids
    entries = (
        WaveNode(id, WaveStage.DRAIN if id in drained_ids else WaveStage.WORK, id in drained_ids, now, now)
        for id in (node.node.id for node in waves[0].nodes if not _find_start_blocker(state, rolling, node))
    )
    return replace(rolling, wave=tuple(entries))


def _find_start_blocker(state: ClusterState, rolling: RollingOperation, node: NodeDiff) -> str:
    """Return why a node must not be taken out of service now, or an empty string."""
    if rolling.kind is RollingKind.CONVERSION:
        return describe_disconnection(state, node) or find_conversion_blocker(state, node)
    stops_etcd = rolling.kind is RollingKind.REBOOT and node.claim.has_etcd_member
    return describe_disconnection(state, node) or (quorum.find_stop_blocker(state, node.node.id) if stops_etcd else "")


def _describe_stage_wait(state: ClusterState, rolling: RollingOperation, entry: WaveNode, node: NodeDiff) -> str:
    """Return what a node waits for in its stage, or an empty string if the stage is complete."""
    if entry.stage is WaveStage.UNCORDON:
        return f"waiting for {node.node.name} to be uncordoned" if _has_drain_request(state, node) else ""
    if entry.stage is WaveStage.DRAIN:
        # A corrected spec can turn the drain off, or return to the node's current runtime.
        is_required = get_drain_seconds(state, rolling) > 0 and (node.has_old_runtime or not state.cluster.conversion)
        drain = check_drain(state, compute_cluster_diff(state), node.node) if is_required else None
        return drain.wait_message if drain else _find_start_blocker(state, rolling, node)
    if (status := _get_reboot_status(state, node)) and not status.is_settled:
        return f"waiting for {node.node.name} to reboot"
    return (
        describe_disconnection(state, node)
        or describe_unfinished_component(state, node, catalog.REPLACEMENT_ORDER)
        or describe_cni_wait(state, node.node)
    )


def _get_reboot_status(state: ClusterState, node: NodeDiff) -> ObservedStatus | None:
    actions = build_reboot_actions(state.cluster, node.node.id)
    return get_action_status(state.get_observations(node.node.id), actions[0]) if actions else None


def _has_drain_request(state: ClusterState, node: NodeDiff) -> bool:
    """Return whether a reachable control plane node still has the request to drain a node, or its pending removal.

    While none is reachable, as after a restart of the controller, nothing shows that the Node was uncordoned.
    """
    names = _list_names_on_drainers(state)
    return not names or any(NodeDrain(node.node.name).name in drainer_names for drainer_names in names)


@cache_per_instance
def _list_names_on_drainers(state: ClusterState) -> list[set[str]]:
    """Return the names of the objects and pending removals of each reachable control plane node."""
    return [
        {spec.name for spec in other.current.objects} | {removal.name for removal in other.pending_removals}
        for other in compute_cluster_diff(state).staying
        if other.is_control_plane and other.node.id in state.fleet.reachable
    ]


def describe_unfinished_component(state: ClusterState, node_diff: NodeDiff, components: Collection[str]) -> str:
    """Return a wait message for the first of these components that is unhealthy or outdated, or an empty string."""
    name, observed = node_diff.node.name, state.get_observations(node_diff.node.id)
    pending = (node_diff.new_runtime_task, *node_diff.replacement_tasks)
    outdated = [task.component for task in pending if task and task.component in components]
    statuses = (
        (task.component, get_task_status(observed, task))
        for task in sort_for_replacement(node_diff.current.tasks)
        if task.component in components
    )
    unhealthy = next(
        (f"{component} on {name} ({status.summary})" for component, status in statuses if not status.is_settled), ""
    )
    if not outdated and not unhealthy:
        return ""
    return (
        describe_disconnection(state, node_diff)
        or f"waiting for {unhealthy or f'{outdated[0]} on {name} to be replaced'}"
    )


def describe_disconnection(state: ClusterState, node_diff: NodeDiff) -> str:
    """Return a wait message if the node's agent is not connected, or an empty string."""
    if node_diff.node.id in state.fleet.reachable:
        return ""
    name = node_diff.node.name
    command = f"`fairlead node replace {name}`" if node_diff.is_control_plane else f"`fairlead node forget {name}`"
    return f"waiting for the agent on {name} to reconnect (if the server is permanently lost, run {command})"
