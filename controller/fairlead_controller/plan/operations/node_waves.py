"""Takes the nodes of a wave through their stages: drain, replace or reboot, wait until healthy, and uncordon.

Every control plane node gets the drain request among its objects, and one report of success is enough. The request
stays until the node is healthy again. Its removal uncordons the Node. The next wave starts when every reachable control
plane node has completed that removal. A sliding window would be faster, but `plan` could not list the waves in advance.

Two stages belong to the whole wave. Before the first drain, it records which workloads are ready. After the last
uncordon, it waits until they are as ready again. It cannot wait earlier, because a pod may need its cordoned node.

Each stage has one function, such as `_check_drain_stage`. It returns what the node waits for and which stage follows.
`_advance_node` has the exceptions to that sequence.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator
from dataclasses import dataclass, replace
from math import inf

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation, WaveBaseline, WaveNode, WaveStage
from fairlead_controller.plan import catalog
from fairlead_controller.plan.desired.wave_requests import build_reboot_actions
from fairlead_controller.plan.formatting import join_names
from fairlead_controller.plan.memo import cache_per_instance
from fairlead_controller.plan.observations import ObservedStatus, get_action_status, get_task_status
from fairlead_controller.plan.operations import wave_workloads
from fairlead_controller.plan.operations.conversion import find_conversion_blocker
from fairlead_controller.plan.operations.wave_order import (
    get_drain_seconds,
    is_available,
    list_remaining_waves,
    needs_drain,
    needs_turn,
)
from fairlead_controller.plan.placement import quorum
from fairlead_controller.plan.rollout.custom_cni import describe_cni_wait
from fairlead_controller.plan.rollout.draining import check_drain
from fairlead_controller.plan.rollout.node_diff import NodeDiff, compute_cluster_diff, sort_for_replacement
from fairlead_wire.protocol.object_targets import NodeDrain
from fairlead_wire.protocol.slowness import extend_timeout

RETURN_TIMEOUT_SECONDS = 20 * 60
"""The time limit for a node to become healthy again. Physical servers can take many minutes to boot."""
WORKLOAD_TIMEOUT_SECONDS = 10 * 60
"""The time limit for the workloads to become ready again, after the last node of a wave is back in service."""
UNDRAINED_RECORD_SECONDS = 30
"""How long a wave without drains waits for the count of its workloads. A reboot may be the fix for a failed API."""
_PREPARATIONS = (WaveStage.RECORD, WaveStage.DRAIN)


@dataclass(frozen=True)
class _StageStatus:
    """What a node waits for in its stage, and the stage that follows.

    `wait` is empty if the stage is complete. `next_stage` is None if the node then leaves the wave.
    """

    wait: str
    next_stage: WaveStage | None


@dataclass(frozen=True)
class StageDeadline:
    """The Unix time by which a node must complete its stage. It includes `extension_seconds` for a slow node."""

    node: str
    stage: WaveStage
    expires_at: float
    extension_seconds: int


def list_wave_waits(state: ClusterState, rolling: RollingOperation) -> Iterator[str]:
    """Yield what the current wave or the start of the next one waits for, or nothing after the last wave."""
    for entry, node in _list_wave_nodes(state, rolling):
        yield _check_stage(state, rolling, entry, node).wait or f"waiting for {node.node.name}"
    if not rolling.wave and (waves := list_remaining_waves(state)):
        first = waves[0].nodes[0]
        yield _find_start_blocker(state, rolling, first) or f"waiting for the wave with {first.node.name} to start"


def advance_wave(state: ClusterState, rolling: RollingOperation, now: float) -> RollingOperation:
    """Return the operation with each node of the wave in its next stage, or with a new wave, if possible.

    While the operation is paused or stopped, nodes return to service, but no node is taken out of service.
    """
    may_start = _can_start_work(state, rolling)
    if not rolling.wave:
        return _start_wave(state, rolling, now) if may_start else rolling
    if may_start and (baseline := _find_new_baseline(state, rolling, now)):
        return replace(rolling, baseline=baseline)
    if may_start and _is_count_overdue(rolling, now):
        # A node is unreachable, as after a restart of the controller. Its agent needs time to report after it connects.
        return replace(rolling, wave=_restart_time_limits(rolling.wave, now))
    return _advance_nodes(state, rolling, now)


def _can_start_work(state: ClusterState, rolling: RollingOperation) -> bool:
    """Return whether a node may be taken out of service, because the operation is neither paused nor stopped."""
    return not state.cluster.paused and not rolling.error


def _advance_nodes(state: ClusterState, rolling: RollingOperation, now: float) -> RollingOperation:
    """Return the operation with each node advanced, and without the nodes that have completed their last stage."""
    wave = []
    rebooted_ids = []
    for entry, node in _list_wave_nodes(state, rolling):
        if advanced := _advance_node(state, rolling, entry, node, now):
            wave.append(advanced)
        elif rolling.kind is RollingKind.REBOOT:
            rebooted_ids.append(entry.node_id)
    reboot = replace(rolling.reboot, done_ids=(*rolling.reboot.done_ids, *rebooted_ids))
    if _is_last_node_back(rolling, wave):
        return replace(rolling, wave=_restart_time_limits(wave, now), reboot=reboot)
    return replace(rolling, wave=tuple(wave), reboot=reboot)


def _advance_node(
    state: ClusterState, rolling: RollingOperation, entry: WaveNode, node: NodeDiff, now: float
) -> WaveNode | None:
    """Return a node's entry after at most one change of its stage, or None if the node leaves the wave.

    A failed reboot and a corrected spec come first, because they interrupt a stage that may never complete.
    """
    may_start = _can_start_work(state, rolling)
    if rolling.error and (reboot := _get_reboot_status(state, node)) and reboot.failed:
        # Withdraw the action, so that the agent does not retry until a resume has checked quorum again.
        return replace(entry, stage=WaveStage.DRAIN)
    if may_start and _needs_correction(state, rolling, entry, node):
        drains = needs_drain(state, rolling, node)
        return WaveNode(entry.node_id, WaveStage.RECORD, drains, now, now, is_correction=True)
    status = _check_stage(state, rolling, entry, node)
    is_held_back = entry.stage in _PREPARATIONS and not may_start
    if status.wait or is_held_back:
        return entry
    if status.next_stage is None:
        return None
    return replace(entry, stage=status.next_stage, since=now)


def _restart_time_limits(wave: Collection[WaveNode], now: float) -> tuple[WaveNode, ...]:
    return tuple(replace(entry, since=now) for entry in wave)


def _find_new_baseline(state: ClusterState, rolling: RollingOperation, now: float) -> WaveBaseline | None:
    """Return the baseline that a wave is waiting for. It is empty if the wave must continue without one."""
    if rolling.baseline is not None or not _is_in_stage(rolling.wave, WaveStage.RECORD):
        return None
    is_reachable = all(entry.node_id in state.fleet.reachable for entry, _ in _list_wave_nodes(state, rolling))
    is_overdue = is_reachable and _is_count_overdue(rolling, now)
    fallback = WaveBaseline() if is_overdue or not wave_workloads.can_await_workloads(state) else None
    return wave_workloads.find_baseline(state) or fallback


def _is_count_overdue(rolling: RollingOperation, now: float) -> bool:
    """Return whether a wave without drains has waited long enough for its baseline."""
    return all(
        _awaits_optional_baseline(rolling, entry) and now >= entry.since + UNDRAINED_RECORD_SECONDS
        for entry in rolling.wave
    )


def _needs_correction(state: ClusterState, rolling: RollingOperation, entry: WaveNode, node: NodeDiff) -> bool:
    """Return whether a corrected spec changes a node again. The workloads may need that change to recover."""
    return entry.stage is WaveStage.RECOVER and not state.cluster.reboot and needs_turn(rolling, node)


def _is_last_node_back(rolling: RollingOperation, wave: Collection[WaveNode]) -> bool:
    """Return whether `wave` is the first in which all nodes wait for the workloads, which starts their time limit."""
    return _is_in_stage(wave, WaveStage.RECOVER) and not _is_in_stage(rolling.wave, WaveStage.RECOVER)


def _is_in_stage(wave: Collection[WaveNode], stage: WaveStage) -> bool:
    return all(entry.stage is stage for entry in wave)


def find_wave_failure(state: ClusterState, rolling: RollingOperation, now: float) -> str:
    """Return why a node of the wave has failed or exceeded the time limit of its stage, or an empty string."""
    for entry, node in _list_wave_nodes(state, rolling):
        name, seconds = node.node.name, _get_stage_seconds(state, rolling, entry)
        if (status := _get_reboot_status(state, node)) and status.failed:
            return f"{name} could not be rebooted: {status.message}"
        if _is_unreachable_too_long(state, rolling, entry, now):
            seconds = RETURN_TIMEOUT_SECONDS
        elif now < entry.since + seconds or not _can_time_out(state, rolling, entry):
            continue
        if not (wait := _check_stage(state, rolling, entry, node).wait):
            continue
        if entry.stage is WaveStage.RECOVER:
            names = join_names([other.node.name for _, other in _list_wave_nodes(state, rolling)])
            return f"the workloads did not recover within {seconds} s after the {rolling.kind} of {names} ({wait})"
        if entry.stage is WaveStage.RECORD:
            return f"the {rolling.kind} of {name} could not start within {seconds} s ({wait})"
        step = "drain" if entry.stage is WaveStage.DRAIN else rolling.kind
        return f"{name} did not finish its {step} within {seconds} s ({wait})"
    return ""


def _can_time_out(state: ClusterState, rolling: RollingOperation, entry: WaveNode) -> bool:
    """Return whether the time limit of a node's stage is running, and stops the operation when it is exceeded."""
    if entry.stage is WaveStage.RECOVER:
        return _is_in_stage(rolling.wave, WaveStage.RECOVER)
    if entry.stage is WaveStage.RECORD:
        return not state.cluster.paused and not _awaits_optional_baseline(rolling, entry)
    return True


def _is_unreachable_too_long(state: ClusterState, rolling: RollingOperation, entry: WaveNode, now: float) -> bool:
    """Return whether a node has had all of its extensions of the time for an optional baseline."""
    is_extended = _awaits_optional_baseline(rolling, entry) and entry.node_id not in state.fleet.reachable
    return is_extended and not state.cluster.paused and now >= entry.admitted_at + RETURN_TIMEOUT_SECONDS


def _awaits_optional_baseline(rolling: RollingOperation, entry: WaveNode) -> bool:
    return entry.stage is WaveStage.RECORD and not entry.drains and rolling.baseline is None


def get_wave_deadline(state: ClusterState, now: float) -> float:
    """Return the next Unix time at which a node of the wave exceeds a time limit or the window closes, or infinity."""
    rolling = state.cluster.rolling
    deadlines = [entry.since + _get_stage_seconds(state, rolling, entry) for entry in rolling.wave] if rolling else []
    if rolling and not rolling.wave:
        deadlines.append(rolling.reboot.window_closes_at)
    return min((deadline for deadline in deadlines if deadline > now), default=inf)


def find_stage_deadline(state: ClusterState, rolling: RollingOperation) -> StageDeadline | None:
    """Return the earliest deadline at which the wave stops the operation, or None if no time limit is running."""
    deadlines = []
    for entry, node in _list_wave_nodes(state, rolling):
        if _can_time_out(state, rolling, entry) and not rolling.error:
            seconds, extension = _get_stage_limit(state, rolling, entry)
            deadlines.append(StageDeadline(node.node.name, entry.stage, entry.since + seconds + extension, extension))
    return min(deadlines, key=lambda deadline: deadline.expires_at, default=None)


def _get_stage_seconds(state: ClusterState, rolling: RollingOperation, entry: WaveNode) -> int:
    return sum(_get_stage_limit(state, rolling, entry))


def _get_stage_limit(state: ClusterState, rolling: RollingOperation, entry: WaveNode) -> tuple[int, int]:
    """Return the seconds that a node's stage may take, and the extension for a slow node. A drain timeout has none."""
    if _awaits_optional_baseline(rolling, entry):
        return UNDRAINED_RECORD_SECONDS, 0
    if entry.stage in _PREPARATIONS and (drain_seconds := get_drain_seconds(state, rolling)):
        return drain_seconds, 0
    seconds = WORKLOAD_TIMEOUT_SECONDS if entry.stage is WaveStage.RECOVER else RETURN_TIMEOUT_SECONDS
    extension = int(extend_timeout(seconds)) - seconds if entry.node_id in state.fleet.slow else 0
    return seconds, extension


def _list_wave_nodes(state: ClusterState, rolling: RollingOperation) -> list[tuple[WaveNode, NodeDiff]]:
    """Return the entries of the wave with their nodes, without the nodes that are leaving the cluster."""
    staying = {node.node.id: node for node in compute_cluster_diff(state).staying} if rolling.wave else {}
    return [(entry, staying[entry.node_id]) for entry in rolling.wave if entry.node_id in staying]


def _start_wave(state: ClusterState, rolling: RollingOperation, now: float) -> RollingOperation:
    waves = list_remaining_waves(state)
    if not waves:
        return rolling
    if 0 < rolling.reboot.window_closes_at <= now:
        return replace(rolling, reboot=replace(rolling.reboot, node_ids=rolling.reboot.done_ids))
    drained_ids = waves[0].drained_ids
    entries = (
        WaveNode(id, _choose_first_stage(state, id in drained_ids), id in drained_ids, now, now)
        for id in (node.node.id for node in waves[0].nodes if not _find_start_blocker(state, rolling, node))
    )
    return replace(rolling, wave=tuple(entries), baseline=None)


def _choose_first_stage(state: ClusterState, drains: bool) -> WaveStage:
    if wave_workloads.can_await_workloads(state):
        return WaveStage.RECORD
    return WaveStage.DRAIN if drains else WaveStage.WORK


def _find_start_blocker(state: ClusterState, rolling: RollingOperation, node: NodeDiff) -> str:
    """Return why a node must not be taken out of service now, or an empty string."""
    if rolling.kind is RollingKind.CONVERSION:
        return describe_disconnection(state, node) or find_conversion_blocker(state, node)
    stops_etcd = rolling.kind is RollingKind.REBOOT and node.claim.has_etcd_member
    return (
        describe_disconnection(state, node)
        or (quorum.find_stop_blocker(state, node.node.id) if stops_etcd else "")
        or (_describe_unavailable_peer(state, rolling, node) if rolling.reboot.window_closes_at else "")
    )


def _describe_unavailable_peer(state: ClusterState, rolling: RollingOperation, node: NodeDiff) -> str:
    """Return a wait message if another node is unavailable, and the wave has not taken that node out of service.

    A node whose drain has started does not wait, because its reboot is the fastest way back into service.
    """
    started_ids = {entry.node_id for entry in rolling.wave if entry.stage is not WaveStage.RECORD}
    if node.node.id in started_ids:
        return ""
    for other in compute_cluster_diff(state).staying:
        is_peer = other.node.id != node.node.id and other.node.id not in started_ids
        if is_peer and not is_available(state, other):
            return describe_disconnection(state, other) or f"waiting for {other.node.name} to become healthy"
    return ""


def _check_stage(state: ClusterState, rolling: RollingOperation, entry: WaveNode, node: NodeDiff) -> _StageStatus:
    """Return what a node waits for in its current stage, and which stage follows."""
    match entry.stage:
        case WaveStage.RECORD:
            return _check_record_stage(state, rolling, entry, node)
        case WaveStage.DRAIN:
            return _check_drain_stage(state, rolling, node)
        case WaveStage.WORK:
            return _check_work_stage(state, rolling, entry, node)
        case WaveStage.UNCORDON:
            return _check_uncordon_stage(state, rolling, node)
        case WaveStage.RECOVER:
            return _check_recover_stage(state, rolling)


def _check_record_stage(
    state: ClusterState, rolling: RollingOperation, entry: WaveNode, node: NodeDiff
) -> _StageStatus:
    """Return the status of a node that waits for the wave's baseline, and then until it may go out of service."""
    if rolling.baseline is None:
        wait = describe_disconnection(state, node) or wave_workloads.describe_baseline_wait(state)
    else:
        wait = _find_start_blocker(state, rolling, node)
    return _StageStatus(wait, WaveStage.DRAIN if entry.drains else _choose_stage_after_drain(state, node))


def _check_drain_stage(state: ClusterState, rolling: RollingOperation, node: NodeDiff) -> _StageStatus:
    """Return the status of a node that waits for its drain, and then until its components may stop."""
    # A corrected spec can turn the drain off, or return to the node's current runtime.
    is_required = get_drain_seconds(state, rolling) > 0 and not _is_conversion_skipped(state, node)
    drain = check_drain(state, compute_cluster_diff(state), node.node) if is_required else None
    wait = drain.wait_message if drain else _find_start_blocker(state, rolling, node)
    return _StageStatus(wait, _choose_stage_after_drain(state, node))


def _check_work_stage(state: ClusterState, rolling: RollingOperation, entry: WaveNode, node: NodeDiff) -> _StageStatus:
    """Return the status of a node that waits for its reboot, and until its components are current and healthy."""
    if (reboot := _get_reboot_status(state, node)) and not reboot.is_settled:
        wait = f"waiting for {node.node.name} to reboot"
    else:
        wait = (
            describe_disconnection(state, node)
            or describe_unfinished_component(state, node, catalog.REPLACEMENT_ORDER)
            or describe_cni_wait(state, node.node)
        )
    return _StageStatus(wait, WaveStage.UNCORDON if entry.drains else _choose_stage_after_uncordon(rolling))


def _check_uncordon_stage(state: ClusterState, rolling: RollingOperation, node: NodeDiff) -> _StageStatus:
    """Return the status of a node that waits for the removal of its drain request."""
    wait = f"waiting for {node.node.name} to be uncordoned" if _has_drain_request(state, node) else ""
    return _StageStatus(wait, _choose_stage_after_uncordon(rolling))


def _check_recover_stage(state: ClusterState, rolling: RollingOperation) -> _StageStatus:
    """Return the status of a node that waits for the rest of its wave, and then for the workloads."""
    if _is_in_stage(rolling.wave, WaveStage.RECOVER):
        wait = wave_workloads.describe_recovery_wait(state, rolling.baseline or WaveBaseline())
    else:
        wait = "waiting for the other nodes of the wave"
    return _StageStatus(wait, next_stage=None)


def _choose_stage_after_drain(state: ClusterState, node: NodeDiff) -> WaveStage:
    return WaveStage.UNCORDON if _is_conversion_skipped(state, node) else WaveStage.WORK


def _choose_stage_after_uncordon(rolling: RollingOperation) -> WaveStage | None:
    has_baseline = rolling.baseline is not None and not rolling.baseline.is_empty
    return WaveStage.RECOVER if has_baseline else None


def _is_conversion_skipped(state: ClusterState, node: NodeDiff) -> bool:
    """Return whether a conversion has no work on a node, because the node already has the runtime of the spec."""
    return state.cluster.conversion is not None and not node.has_old_runtime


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
