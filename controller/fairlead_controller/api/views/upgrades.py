"""Converts the steps of a minor upgrade to an API message. No I/O."""

from __future__ import annotations

from collections.abc import Iterable

from fairlead.api.v1 import clusters_pb2
from fairlead_controller.api.views.phases import convert_phases
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.plan.operations.restore.progress import PENDING, PhaseProgress
from fairlead_controller.plan.operations.wave_order import Wave
from fairlead_controller.plan.rolling_tables import POINT_OF_NO_RETURN, get_phase, list_phases
from fairlead_controller.plan.validation.upgrade.evictions import Eviction


def build_review_message(
    state: ClusterState, waves: Iterable[Wave], evictions: Iterable[Eviction]
) -> clusters_pb2.UpgradeReview | None:
    """Return the remaining phases, waves and evictions of a planned upgrade, or None if the state has no upgrade."""
    rolling = state.cluster.rolling
    if rolling is None:
        return None
    phases = list_phases(state.cluster)
    by_node: dict[str, list[clusters_pb2.Eviction]] = {}
    for eviction in evictions:
        by_node.setdefault(eviction.node, []).append(
            clusters_pb2.Eviction(
                pod=eviction.name,
                node=eviction.node,
                unmanaged=eviction.is_unmanaged,
                has_empty_dir=eviction.has_empty_dir,
            )
        )
    return clusters_pb2.UpgradeReview(
        from_version=rolling.upgrade.from_version,
        to_version=rolling.upgrade.to_version,
        phases=convert_phases(
            PhaseProgress(phase.name, phase.title, PENDING, "", phase.can_roll_back)
            for phase in phases[phases.index(get_phase(rolling)) :]
        ),
        point_of_no_return=POINT_OF_NO_RETURN.name,
        waves=[
            clusters_pb2.NodeWave(
                nodes=[diff.node.name for diff in wave.nodes],
                drains=bool(wave.drained_ids),
                evictions=[eviction for diff in wave.nodes for eviction in by_node.get(diff.node.name, ())],
            )
            for wave in waves
        ],
    )
