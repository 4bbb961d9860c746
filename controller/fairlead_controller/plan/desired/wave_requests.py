"""The drains, workload checks and reboot actions for the nodes in the current wave of a rolling operation."""

from __future__ import annotations

from collections.abc import Mapping

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.rolling_operation import RollingKind, WaveNode, WaveStage
from fairlead_wire.protocol.actions import Action, ActionKind
from fairlead_wire.protocol.assignment import ObjectSpec
from fairlead_wire.protocol.draining import build_drain_spec
from fairlead_wire.protocol.workloads import ReadinessRequest, encode_request


def build_wave_drains(cluster: Cluster, names_by_id: Mapping[str, str]) -> tuple[ObjectSpec, ...]:
    """Build the requests that keep the wave's nodes cordoned and drained. `names_by_id` has the nodes that stay."""
    return tuple(
        build_drain_spec(names_by_id[entry.node_id], f"{entry.node_id}/{entry.admitted_at}")
        for entry in _get_wave(cluster)
        if entry.drains and entry.stage in (WaveStage.DRAIN, WaveStage.WORK) and entry.node_id in names_by_id
    )


def build_readiness_requests(cluster: Cluster, names_by_id: Mapping[str, str]) -> tuple[ObjectSpec, ...]:
    """Build the request that counts the ready pods before a wave, or the one that waits for them after it.

    A resume changes `since`, so it never relies on a report from before the pause.
    """
    wave = [entry for entry in _get_wave(cluster) if entry.node_id in names_by_id]
    if cluster.rolling is None or not wave:
        return ()
    baseline = cluster.rolling.baseline
    stages = {entry.stage for entry in wave}
    nodes = tuple(names_by_id[entry.node_id] for entry in wave)
    occasion = f"{cluster.rolling.id}/{max(entry.since for entry in wave)}"
    if baseline is None and WaveStage.RECORD in stages:
        return (encode_request(ReadinessRequest(nodes), occasion),)
    if baseline is not None and baseline.workloads and stages == {WaveStage.RECOVER}:
        return (encode_request(ReadinessRequest(nodes, baseline.workloads), occasion),)
    return ()


def build_reboot_actions(cluster: Cluster, node_id: str) -> tuple[Action, ...]:
    """Build the action that reboots a node's server, if it is the node's turn."""
    rolling = cluster.rolling
    if rolling is None or rolling.kind is not RollingKind.REBOOT:
        return ()
    is_due = any(entry.node_id == node_id and entry.stage is WaveStage.WORK for entry in rolling.wave)
    return (Action(ActionKind.REBOOT, rolling.id),) if is_due else ()


def _get_wave(cluster: Cluster) -> tuple[WaveNode, ...]:
    return cluster.rolling.wave if cluster.rolling else ()
