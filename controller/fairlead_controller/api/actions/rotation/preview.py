"""Describes the effects of a rotation or its undo before it starts."""

from __future__ import annotations

from fairlead.api.v1 import certificates_pb2
from fairlead_controller.api.actions.rotation.dependents import find_dependents
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import CLUSTERS, format_resource_name
from fairlead_controller.api.views.phases import convert_phases
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.rolling_operation import RollingOperation
from fairlead_controller.plan.operations.restore.progress import PENDING, PhaseProgress
from fairlead_controller.plan.status.keys.effects import predict_effects


async def build_rotation_preview(
    deps: ApiDependencies, state: ClusterState, candidate: RollingOperation
) -> certificates_pb2.RotationPreview:
    """Return the preview of `candidate`, which starts a rotation or undoes the cluster's current one."""
    effects = predict_effects(state, candidate)
    return certificates_pb2.RotationPreview(
        cluster=format_resource_name(CLUSTERS, state.cluster.name),
        keys=candidate.rotation.keys,
        phases=convert_phases(
            PhaseProgress(phase.name, phase.title, PENDING, "", phase.can_roll_back) for phase in effects.phases
        ),
        restarts=[
            certificates_pb2.ComponentRestart(component=restart.component, nodes=restart.nodes, times=restart.times)
            for restart in effects.restarts
        ],
        certificates=effects.certificates,
        outage=effects.has_outage,
        dependents=await find_dependents(deps, state, candidate),
        restarted_addons=effects.addons,
    )
