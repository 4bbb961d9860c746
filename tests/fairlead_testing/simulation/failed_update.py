"""A cluster that an API caller updates to a patch of Kubernetes whose scheduler does not start."""

from __future__ import annotations

from fairlead.api.v1 import clusters_pb2
from fairlead.api.v1.clusters_pb2_grpc import ClusterServiceStub
from fairlead_controller.model.operation import Operation, OperationState
from fairlead_testing.simulation.mixed.scenario import MixedScenario
from fairlead_testing.simulation.restore.scenario import CLUSTER_NAME
from fairlead_testing.simulation.upgrade.scenario import OLD
from fairlead_testing.simulation.user import CLUSTER

PATCH = "v1.36.90"


class FailedUpdateScenario(MixedScenario):
    async def start_broken_update(self, version: str = PATCH) -> None:
        for server in self.fleet.servers:
            server.engine.unstartable_image = f"registry.k8s.io/kube-scheduler:{version}"
        update = clusters_pb2.VersionUpdate(cluster=CLUSTER_NAME, kubernetes=version)
        request = clusters_pb2.ApplyClusterRequest(update=update, request_id=self._next_id(), skip_checks=["bundle"])
        await self._call(ClusterServiceStub, "ApplyCluster", request)

    def list_operations(self) -> list[Operation]:
        """Return the cluster's operations, oldest first."""
        return list(reversed(self.fleet.database.now(lambda stored: stored.operations.all(CLUSTER))))

    async def assert_undone_once(self) -> None:
        await self.wait_until(lambda: not self.list_running(), "the end of the update and its undo")
        outcomes = [(operation.revision, operation.state) for operation in self.list_operations()]
        assert outcomes == [(1, OperationState.SUCCEEDED), (2, OperationState.FAILED), (3, OperationState.SUCCEEDED)]
        assert self.fleet.read_cluster().spec.spec.kubernetes == OLD
        self._acknowledge(self.intent, 3)
        await self.wait_for_convergence()
