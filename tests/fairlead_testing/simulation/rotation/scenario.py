"""The steps and checks from which the rotation tests are written. The user acts only through the public API."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from pathlib import Path

from fairlead.api.v1 import certificates_pb2, rollbacks_pb2
from fairlead.api.v1.certificates_pb2_grpc import CertificateServiceStub
from fairlead.api.v1.rollbacks_pb2_grpc import RollbackServiceStub
from fairlead_controller.model.operation import OperationState
from fairlead_controller.model.security.keys import KeyName, KeyRing
from fairlead_controller.pki.key_rings import read_rings
from fairlead_controller.plan import paths
from fairlead_controller.plan.desired.components.kube_apiserver import VERIFYING_KEY
from fairlead_testing.simulation.database import TableStore
from fairlead_testing.simulation.restore.scenario import CLUSTER_NAME, run_scenario
from fairlead_testing.simulation.rotation.fleet import RotationFleet
from fairlead_testing.simulation.schedule import Schedule
from fairlead_testing.simulation.upgrade.scenario import UpgradeScenario
from fairlead_testing.simulation.user import CLUSTER

REVERSIBLE_PHASES = ("trust", "reissue", "refresh", "await-drop", "switch")
PHASES = (*REVERSIBLE_PHASES, "drop")
UNDO_PHASES = ("undo-reissue", "undo-refresh", "undo-drop")


class RotationScenario(UpgradeScenario):
    """A cluster with the secure defaults."""

    fleet: RotationFleet
    approval_phase = "await-drop"

    def _create_fleet(self, schedule: Schedule, directory: Path) -> RotationFleet:
        return RotationFleet(schedule, TableStore(), directory=directory)

    def read_rings(self) -> dict[KeyName, KeyRing]:
        return self.fleet.database.now(lambda repositories: read_rings(repositories, CLUSTER))

    def read_active_ids(self) -> dict[KeyName, str]:
        return {name: ring.active.id for name, ring in self.read_rings().items()}

    async def rotate(self, *keys: KeyName) -> None:
        """Start a rotation that waits for approval before it drops the old keys."""
        request = certificates_pb2.RotateKeysRequest(
            cluster=CLUSTER_NAME, keys=keys, pause_before_drop=bool(keys), request_id=self._next_id()
        )
        await self._call(CertificateServiceStub, "RotateKeys", request)

    async def undo_rotation(self) -> None:
        request = rollbacks_pb2.UndoRolloutRequest(cluster=CLUSTER_NAME, request_id=self._next_id())
        await self._call(RollbackServiceStub, "UndoRollout", request)

    async def assert_only_active_keys(self) -> None:
        """Check that the operation succeeds, and that no node or API server has any other version of a key."""
        await self.wait_for_convergence()
        await self.wait_for_write()
        operation, rings = self.fleet.checker.operation(), self.read_rings()
        assert operation is not None
        assert operation.state is OperationState.SUCCEEDED, operation.error
        for name, path in {**paths.CA_FILES, KeyName.SERVICE_ACCOUNT: VERIFYING_KEY}.items():
            assert self.fleet.read_files(path) == {rings[KeyName(name)].active.public}, name
        assert {tuple(ids) for ids in self.fleet.list_encryption_keys()} == {(rings[KeyName.ENCRYPTION].active.id,)}
        assert len(self.fleet.model.clusters) == 1


def run_rotation_scenario(
    test: Callable[[RotationScenario], Awaitable[None]], directory: Path, servers: int = 4, control_planes: int = 3
) -> None:
    """Create a cluster and run a test on it in virtual time. The first servers are control plane nodes."""
    run_scenario(lambda: RotationScenario(directory, servers, control_planes, seed=1), test, directory)
