"""Decides what the current phase of a rolling operation waits for, and when the next phase starts."""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import replace

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.rolling_operation import RollingOperation
from fairlead_controller.plan import rolling_tables as tables
from fairlead_controller.plan.rolling.node_health import describe_disconnection, describe_unfinished_component
from fairlead_controller.plan.rolling.node_waves import advance_wave, list_wave_waits
from fairlead_controller.plan.rolling.rotation_waits import list_key_waits
from fairlead_controller.plan.rolling_tables import Awaited
from fairlead_controller.plan.rollout.node_diff import compute_cluster_diff
from fairlead_controller.plan.rollout.prefetch import describe_image_waits


def list_phase_waits(state: ClusterState, rolling: RollingOperation) -> tuple[str, ...]:
    """Return a message for everything that the current phase waits for. The phase is complete if there is none."""
    return tuple(dict.fromkeys(filter(None, (*_list_awaited(state, rolling), *_list_component_waits(state, rolling)))))


def advance_rolling_operation(state: ClusterState, rolling: RollingOperation, now: float) -> RollingOperation | None:
    """Return the operation after one planning round: unchanged, one step further, or None if it is complete."""
    if tables.get_phase(rolling).awaits is Awaited.WAVES and (advanced := advance_wave(state, rolling, now)) != rolling:
        return advanced
    if rolling.error or state.cluster.paused or list_phase_waits(state, rolling):
        return rolling
    names = [phase.name for phase in tables.list_phases(state.cluster)]
    following = names[names.index(rolling.phase) + 1 :]
    return replace(rolling, phase=following[0], phase_started_at=now) if following else None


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
        case Awaited.RESUME if state.cluster.paused:
            yield f"waiting for `fairlead rollout resume {state.cluster.name}`"
        case Awaited.WAVES:
            yield from list_wave_waits(state, rolling)
        case Awaited.KEYS:
            yield from list_key_waits(state, rolling)
