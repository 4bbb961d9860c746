"""Rotations complete or are undone although each party fails in each phase, and nobody is ever locked out."""

from __future__ import annotations

from pathlib import Path

import pytest

from fairlead_controller.model.security.keys import KeyName
from fairlead_controller.plan import paths
from fairlead_controller.plan.catalog import APISERVER, CONTROLLER_MANAGER, ETCD, KUBELET
from fairlead_controller.plan.desired.certificates import get_client_cert_path
from fairlead_testing.simulation.rotation.scenario import (
    PHASES,
    REVERSIBLE_PHASES,
    UNDO_PHASES,
    RotationScenario,
    run_rotation_scenario,
)
from fairlead_testing.simulation.schedule import Fault

CAS_AND_SIGNING_KEY = (KeyName.CLUSTER, KeyName.FRONT_PROXY, KeyName.ETCD, KeyName.SERVICE_ACCOUNT)
ROTATIONS = pytest.mark.parametrize("keys", [CAS_AND_SIGNING_KEY, (KeyName.ENCRYPTION,)], ids=["cas", "encryption"])
FIRST_CONTROL_PLANE, SECOND_CONTROL_PLANE, WORKER = 0, 1, 3
FAULTS = {
    "controller": Fault(0.0, "kill_controller", 0, 5.0),
    "controller-later": Fault(2.5, "kill_controller", 0, 5.0),
    "rewriting-agent": Fault(0.5, "kill_agent", FIRST_CONTROL_PLANE, 10.0),
    "worker-agent": Fault(0.0, "kill_agent", WORKER, 40.0),
    "control-plane-reboot": Fault(2.5, "reboot", SECOND_CONTROL_PLANE, 30.0),
    "worker-reboot": Fault(0.5, "reboot", WORKER, 30.0),
    "partition": Fault(0.0, "cut", SECOND_CONTROL_PLANE, 70.0),
    "apiserver": Fault(1.0, "crash", SECOND_CONTROL_PLANE, 15.0, component=APISERVER),
    "controller-manager": Fault(1.0, "crash", FIRST_CONTROL_PLANE, 15.0, component=CONTROLLER_MANAGER),
    "etcd": Fault(0.0, "crash", FIRST_CONTROL_PLANE, 15.0, component=ETCD),
    "kubelet": Fault(0.0, "crash", WORKER, 15.0, component=KUBELET),
}


def list_changed(before: dict[KeyName, str], scenario: RotationScenario) -> set[KeyName]:
    return {name for name, key_id in scenario.read_active_ids().items() if key_id != before[name]}


@pytest.mark.parametrize(
    ("key", "restarted"),
    [
        (KeyName.ETCD, {ETCD, APISERVER}),
        (KeyName.ENCRYPTION, {APISERVER}),
        pytest.param(KeyName.FRONT_PROXY, {APISERVER}, marks=pytest.mark.slow),
        pytest.param(KeyName.SERVICE_ACCOUNT, {APISERVER, CONTROLLER_MANAGER, KUBELET}, marks=pytest.mark.slow),
    ],
)
def test_rotation_restarts_only_the_readers_of_its_key(key: KeyName, restarted: set[str], tmp_path: Path) -> None:
    async def test(scenario: RotationScenario) -> None:
        before = scenario.read_active_ids()
        scenario.fleet.starts.clear()
        await scenario.rotate(key)
        await scenario.finish()
        await scenario.assert_only_active_keys()
        assert list_changed(before, scenario) == {key}
        assert {component for _, component in scenario.fleet.starts} == restarted

    run_rotation_scenario(test, tmp_path, servers=2, control_planes=1)


@pytest.mark.slow
def test_renewal_replaces_each_key_of_the_nodes_and_restarts_nothing(tmp_path: Path) -> None:
    async def test(scenario: RotationScenario) -> None:
        path, ids = paths.get_key_path(get_client_cert_path(KUBELET)), scenario.read_active_ids()
        before = scenario.fleet.read_files(path)
        scenario.fleet.starts.clear()
        await scenario.rotate()
        await scenario.finish()
        await scenario.assert_only_active_keys()
        assert len(before | scenario.fleet.read_files(path)) == 2 * len(scenario.fleet.servers)
        assert (list_changed(ids, scenario), scenario.fleet.starts) == (set(), [])

    run_rotation_scenario(test, tmp_path)


@pytest.mark.matrix
@pytest.mark.slow
@ROTATIONS
@pytest.mark.parametrize("fault", FAULTS.values(), ids=FAULTS)
def test_rotation_completes_after_a_fault_in_every_phase(
    fault: Fault, keys: tuple[KeyName, ...], tmp_path: Path
) -> None:
    async def test(scenario: RotationScenario) -> None:
        before = scenario.read_active_ids()
        scenario.inject_in_phases(dict.fromkeys(PHASES, fault))
        await scenario.rotate(*keys)
        await scenario.finish(len(PHASES) if fault.kind == "crash" else 0)
        await scenario.assert_only_active_keys()
        assert list_changed(before, scenario) == set(keys)
        assert set(PHASES) - set(scenario.fleet.rolling_phases) == (set() if KeyName.CLUSTER in keys else {"switch"})

    run_rotation_scenario(test, tmp_path)


@pytest.mark.matrix
@pytest.mark.slow
@ROTATIONS
@pytest.mark.parametrize("fault", FAULTS.values(), ids=FAULTS)
def test_undo_completes_after_a_fault_in_every_phase(fault: Fault, keys: tuple[KeyName, ...], tmp_path: Path) -> None:
    async def test(scenario: RotationScenario) -> None:
        before = scenario.read_active_ids()
        scenario.inject_in_phases(dict.fromkeys(UNDO_PHASES, fault))
        await scenario.rotate(*keys)
        await scenario.wait_for_phase("await-drop")
        await scenario.undo_rotation()
        await scenario.finish(len(UNDO_PHASES) if fault.kind == "crash" else 0)
        await scenario.assert_only_active_keys()
        assert list_changed(before, scenario) == set()

    run_rotation_scenario(test, tmp_path)


@pytest.mark.matrix
@pytest.mark.slow
@pytest.mark.parametrize(
    ("keys", "phase"),
    [
        *((CAS_AND_SIGNING_KEY, phase) for phase in REVERSIBLE_PHASES),
        *(((KeyName.ENCRYPTION,), phase) for phase in REVERSIBLE_PHASES[:3]),
    ],
)
def test_undo_in_the_middle_of_a_phase_allows_another_rotation(
    keys: tuple[KeyName, ...], phase: str, tmp_path: Path
) -> None:
    async def test(scenario: RotationScenario) -> None:
        before = scenario.read_active_ids()
        await scenario.rotate(*keys)
        if phase == "switch":
            await scenario.wait_for_phase("await-drop")
            scenario.inject(FAULTS["worker-agent"])
            await scenario.fleet.advance_time(1.0)
            await scenario.resume()
        await scenario.wait_for_phase(phase)
        await scenario.fleet.advance_time(0.5 if phase == "switch" else 1.0)  # The switch can end within a second.
        await scenario.undo_rotation()
        await scenario.finish()
        await scenario.assert_only_active_keys()
        assert list_changed(before, scenario) == set()
        await scenario.rotate(*keys)
        await scenario.finish()
        await scenario.assert_only_active_keys()
        assert list_changed(before, scenario) == set(keys)

    run_rotation_scenario(test, tmp_path)
