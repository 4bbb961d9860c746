"""The gRPC service that rehearses a spec on an etcd snapshot."""

from __future__ import annotations

from typing import Any

from fairlead.api.v1 import rehearsals_pb2, rehearsals_pb2_grpc
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.actions.planning import compute_plan
from fairlead_controller.api.actions.spec_sources import parse_next_revision
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import NODES, SNAPSHOTS, format_resource_name, parse_resource_name
from fairlead_controller.api.services.snapshots import build_snapshot_message
from fairlead_wire.errors import Missing
from fairlead_wire.protocol.codec import to_message
from fairlead_wire.reasons import Reason


class RehearsalService(rehearsals_pb2_grpc.RehearsalServiceServicer):
    """Tests a spec change in temporary containers, without changing the cluster."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def RehearseCluster(
        self, request: rehearsals_pb2.RehearseClusterRequest, context: Any
    ) -> rehearsals_pb2.RehearseClusterResponse:
        """Start the spec's control plane on a snapshot, and return the startup errors and unreadable objects."""
        source = await parse_next_revision(self._deps, request.source)
        snapshot = parse_resource_name(SNAPSHOTS, request.snapshot, "snapshot") if request.snapshot else ""
        if await self._deps.store.read(lambda repositories: repositories.clusters.get(source.spec.name)) is None:
            raise Missing(
                f"Cluster {source.spec.name!r} not found. A rehearsal requires a snapshot of an existing cluster.",
                "To check the spec of a new cluster, run `fairlead plan`.",
                reason=Reason.CLUSTER_NOT_FOUND,
            )
        plan = await compute_plan(self._deps, source)
        rehearsal = await self._deps.backups.rehearse(plan.state.cluster, snapshot, get_caller().name)
        return rehearsals_pb2.RehearseClusterResponse(
            passed=not rehearsal.report.problems,
            snapshot=build_snapshot_message(rehearsal.record),
            node=format_resource_name(NODES, rehearsal.node),
            kubernetes_version=rehearsal.kubernetes_version,
            emulated_version=rehearsal.emulated_version,
            objects=rehearsal.report.objects,
            problems=[to_message(problem, rehearsals_pb2.RehearsalProblem) for problem in rehearsal.report.problems],
        )
