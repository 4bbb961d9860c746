"""Each kind of fault interrupts each phase of a minor upgrade and of its rollback. Both still complete."""

from __future__ import annotations

from pathlib import Path

import pytest

from fairlead_controller.plan.catalog import APISERVER, CONTROLLER_MANAGER, ETCD, KUBELET, SCHEDULER
from fairlead_testing.simulation.schedule import Fault
from fairlead_testing.simulation.upgrade.scenario import (
    NEW,
    OLD,
    PHASES,
    WITH_APPROVAL,
    UpgradeScenario,
    run_upgrade_scenario,
)

pytestmark = pytest.mark.slow

FAULT_SECONDS = {"kill_controller": 5.0, "kill_agent": 10.0, "reboot": 30.0, "cut": 70.0, "crash": 15.0}
"""A partition (`cut`) outlasts the keepalive timeout and the interval at which an agent applies its objects again."""
REPLACED_COMPONENTS = {
    "controllers": CONTROLLER_MANAGER,
    "finalize-controllers": SCHEDULER,
    "undo-controllers": SCHEDULER,
    "etcd": ETCD,
    "nodes": KUBELET,
}
"""The component that crashes in each phase. In all other phases, it is the API server."""
FIRST_CONTROL_PLANE, SECOND_CONTROL_PLANE, FIRST_WORKER = 0, 1, 3
MAX_RESUMES = len(PHASES)


def build_fault(kind: str, phase: str, server: int, delay: float) -> Fault:
    component = REPLACED_COMPONENTS.get(phase, APISERVER) if kind == "crash" else ""
    return Fault(delay, kind, server, FAULT_SECONDS[kind], component=component)


@pytest.mark.matrix
@pytest.mark.parametrize("kind", FAULT_SECONDS)
@pytest.mark.parametrize(("server", "delay"), [(FIRST_CONTROL_PLANE, 0.0), (SECOND_CONTROL_PLANE, 2.5)])
def test_upgrade_completes_after_a_fault_in_every_phase(server: int, delay: float, kind: str, tmp_path: Path) -> None:
    """The first node creates the snapshots and starts each rollout. The second fails in the middle of a rollout."""

    async def test(scenario: UpgradeScenario) -> None:
        scenario.inject_in_phases({phase: build_fault(kind, phase, server, delay) for phase in PHASES})
        await scenario.upgrade(upgrades=WITH_APPROVAL)
        await scenario.finish(MAX_RESUMES if kind == "crash" else 0)
        await scenario.assert_version(NEW)
        assert tuple(scenario.fleet.rolling_phases) == PHASES

    run_upgrade_scenario(test, tmp_path, servers=4)


@pytest.mark.matrix
@pytest.mark.parametrize("kind", FAULT_SECONDS)
@pytest.mark.parametrize("server", [SECOND_CONTROL_PLANE, FIRST_WORKER], ids=["drainer", "worker"])
def test_upgrade_completes_after_a_fault_during_a_drain(server: int, kind: str, tmp_path: Path) -> None:
    async def test(scenario: UpgradeScenario) -> None:
        await scenario.upgrade()
        await scenario.wait_until(lambda: scenario.fleet.objects.cordoned, "the first cordon")
        scenario.inject(build_fault(kind, "nodes" if server == FIRST_WORKER else "", server, delay=1.0))
        await scenario.finish(MAX_RESUMES if kind == "crash" else 0)
        await scenario.assert_version(NEW)

    run_upgrade_scenario(test, tmp_path)


@pytest.mark.matrix
@pytest.mark.parametrize("kind", FAULT_SECONDS)
def test_rollback_completes_after_a_fault_in_both_phases(kind: str, tmp_path: Path) -> None:
    async def test(scenario: UpgradeScenario) -> None:
        phases = ("undo-controllers", "undo-apiservers")
        scenario.inject_in_phases({phase: build_fault(kind, phase, SECOND_CONTROL_PLANE, 1.0) for phase in phases})
        await scenario.upgrade(upgrades=WITH_APPROVAL)
        await scenario.wait_for_phase("await-finalize")
        await scenario.undo_upgrade()
        await scenario.finish(MAX_RESUMES if kind == "crash" else 0)
        await scenario.assert_version(OLD)

    run_upgrade_scenario(test, tmp_path, servers=3)
