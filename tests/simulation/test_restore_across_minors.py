"""A restore returns a cluster to the minor version of its snapshot, and a recovery keeps the versions that run."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from pathlib import Path

import pytest

from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.operation import OperationState
from fairlead_controller.plan.catalog import CONTROL_PLANE, ETCD, get_kubernetes_release, get_minor_number
from fairlead_testing.agent.fake_runtime import FakeContainer
from fairlead_testing.simulation.database import TableStore
from fairlead_testing.simulation.restore.node import EtcdNode
from fairlead_testing.simulation.restore.scenario import run_scenario
from fairlead_testing.simulation.schedule import Fault, Schedule
from fairlead_testing.simulation.upgrade.fleet import UpgradeFleet
from fairlead_testing.simulation.upgrade.scenario import NEW, OLD, WITH_APPROVAL, UpgradeScenario, change_spec
from fairlead_testing.simulation.user import CLUSTER, Intent

pytestmark = pytest.mark.slow


@dataclass
class DowngradeFleet(UpgradeFleet):
    """Records the control plane images that start on the data of each etcd cluster, by cluster token.

    The invariants of an upgrade do not apply, because the kubelets are newer than the API servers after a restore.
    """

    images: dict[str, set[str]] = field(default_factory=dict)

    def _check_start(self, node: EtcdNode, container: FakeContainer) -> None:
        if container.component in CONTROL_PLANE and container.spec is not None and node.cluster is not None:
            self.images.setdefault(node.cluster.id.token, set()).add(container.spec.image)


class DowngradeScenario(UpgradeScenario):
    fleet: DowngradeFleet

    def _create_fleet(self, schedule: Schedule, directory: Path) -> DowngradeFleet:
        return DowngradeFleet(schedule, TableStore(), directory=directory)

    @property
    def stored(self) -> Cluster:
        cluster = self.fleet.database.now(lambda repositories: repositories.clusters.get(CLUSTER))
        assert cluster is not None
        return cluster

    async def assert_returned(self, operation_id: str, snapshot: str, intent: Intent, version: str) -> None:
        """Check that only one version has used the restored data, and that all components converge on it."""
        operation = await self.wait_for_end(operation_id)
        assert operation.state is OperationState.SUCCEEDED, operation.error
        assert (self.stored.rolling, self.stored.paused, self.stored.revision) == (None, False, operation.revision)
        self._acknowledge(intent, operation.revision)
        await self.wait_for_write()
        await self.wait_for_convergence()
        assert self.cluster.initial.writes == self.read_writes(snapshot)
        assert self.fleet.images[f"restore-{operation_id}"] == set(
            map(get_kubernetes_release(version).get_image, CONTROL_PLANE)
        )
        minor = get_minor_number(version)
        assert {(instance.binary, instance.effective) for instance in self.fleet.list_instances()} == {(minor, minor)}
        assert not self.fleet.objects.cordoned

    async def start_upgrade(self, phase: str) -> tuple[str, Intent]:
        """Upgrade until a phase, or to the end for "", and return an earlier snapshot and the spec that it leads to."""
        snapshot = await self.create_snapshot()
        await self.upgrade(upgrades=WITH_APPROVAL if phase == "await-finalize" else {})
        await self.wait_for_phase(phase)
        return snapshot, change_spec(self.intent, kubernetes=OLD)


def run_test(test: Callable[[DowngradeScenario], Awaitable[None]], directory: Path) -> None:
    run_scenario(lambda: DowngradeScenario(directory, 4, 3, 1), test, directory)


@pytest.mark.matrix
@pytest.mark.parametrize("phase", ["apiservers", "await-finalize", "finalize-controllers", "etcd", "nodes"])
def test_restore_during_an_upgrade_returns_to_the_old_version(phase: str, tmp_path: Path) -> None:
    async def test(scenario: DowngradeScenario) -> None:
        snapshot, original = await scenario.start_upgrade(phase)
        await scenario.fleet.advance_time(2.0)
        await scenario.assert_returned(await scenario.restore(snapshot), snapshot, original, OLD)

    run_test(test, tmp_path)


def test_restore_after_an_upgrade_and_its_undo_each_change_the_version(tmp_path: Path) -> None:
    async def test(scenario: DowngradeScenario) -> None:
        snapshot, original = await scenario.start_upgrade("")
        upgraded = scenario.intent
        await scenario.assert_returned(await scenario.restore(snapshot), snapshot, original, OLD)
        assert scenario.fleet.phased is not None
        saved = scenario.fleet.phased.restore.undo_snapshot
        await scenario.assert_returned(await scenario.undo(), saved, upgraded, NEW)

    run_test(test, tmp_path)


@pytest.mark.matrix
@pytest.mark.parametrize("phase", ["stage", "save", "switch", "start-apiservers"])
def test_restore_survives_a_controller_crash(phase: str, tmp_path: Path) -> None:
    async def test(scenario: DowngradeScenario) -> None:
        snapshot, original = await scenario.start_upgrade("")
        scenario.fleet.on_phase = lambda started: (
            scenario.inject(Fault(0.0, "kill_controller", seconds=3.0)) if started == phase else None
        )
        await scenario.assert_returned(await scenario.restore(snapshot), snapshot, original, OLD)
        assert scenario.stored.revision == 3

    run_test(test, tmp_path)


def test_aborted_restore_leaves_the_upgrade_resumable(tmp_path: Path) -> None:
    async def test(scenario: DowngradeScenario) -> None:
        snapshot, _ = await scenario.start_upgrade("etcd")
        data, operation_id = scenario.cluster, await scenario.restore(snapshot)
        await scenario.wait_until(lambda: "stop-etcd" in scenario.fleet.phases, "etcd to stop", 0.01)
        await scenario.undo()
        assert (await scenario.wait_for_end(operation_id)).state is OperationState.FAILED
        assert (scenario.stored.spec.spec.kubernetes, scenario.phase, bool(scenario.error)) == (NEW, "etcd", True)
        scenario.fleet.user.revision = scenario.stored.revision
        await scenario.finish(max_resumes=1)
        await scenario.assert_version(NEW)
        assert scenario.cluster is data

    run_test(test, tmp_path)


@pytest.mark.parametrize("version", [OLD, NEW])
def test_recovery_keeps_the_old_etcd_and_the_upgrade_can_end_either_way(version: str, tmp_path: Path) -> None:
    async def test(scenario: DowngradeScenario) -> None:
        await scenario.start_upgrade("await-finalize")
        scenario.power_off("lab-2", "lab-3")
        await scenario.fleet.advance_time(30.0)
        operation_id = await scenario.recover()
        assert (await scenario.wait_for_end(operation_id)).state is OperationState.SUCCEEDED
        await scenario.wait_for_write()
        assert {get_kubernetes_release(OLD).get_image(ETCD)} == {
            image for image in scenario.fleet.images[f"restore-{operation_id}"] if ETCD in image
        }
        assert (scenario.phase, bool(scenario.error)) == ("await-finalize", True)

        scenario.boot("lab-2", "lab-3")
        await scenario.fleet.advance_time(30.0)
        await (scenario.undo_upgrade() if version == OLD else scenario.resume())
        await scenario.finish()
        await scenario.wait_for_convergence()
        assert {instance.binary for instance in scenario.fleet.list_instances()} == {get_minor_number(version)}

    run_test(test, tmp_path)


def test_recovery_keeps_the_flag_that_protects_the_members_of_the_old_etcd(tmp_path: Path) -> None:
    async def test(scenario: DowngradeScenario) -> None:
        await scenario.start_upgrade("controllers")
        scenario.power_off("lab-2", "lab-3")
        await scenario.fleet.advance_time(30.0)
        assert (await scenario.wait_for_end(await scenario.recover())).state is OperationState.SUCCEEDED
        specs = (container.spec for container in scenario.fleet.nodes[0].server.engine.all() if container.spec)
        assert {"--snapshot-count=500" in spec.args for spec in specs if spec.component == ETCD} == {True}

    run_test(test, tmp_path)
