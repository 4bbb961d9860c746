"""Operations complete on a cluster with `network.plugin: none`, before and after its CNI is installed."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path

import pytest

from fairlead_agent.machine import host_results
from fairlead_agent.machine.outcomes import NodeStatus, ProbeResult
from fairlead_controller.model.operation import OperationState
from fairlead_controller.model.security.keys import KeyName
from fairlead_testing.simulation.host import SimulatedProber
from fairlead_testing.simulation.mixed.scenario import MixedScenario
from fairlead_testing.simulation.restore.scenario import run_scenario
from fairlead_testing.simulation.upgrade.scenario import change_spec
from fairlead_wire.protocol.conditions import MISSING_CNI
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.task import Probe

pytestmark = pytest.mark.slow
DNS_PODS = "/apis/apps/v1/namespaces/kube-system/daemonsets/coredns"
CNI = "{apiVersion: v1, kind: ConfigMap, metadata: {name: cni, namespace: default}, data: {path: /etc/cni/net.d}}"


class CniScenario(MixedScenario):
    """A cluster of two nodes whose CNI works at first."""

    def __init__(self, directory: Path, monkeypatch: pytest.MonkeyPatch) -> None:
        super().__init__(directory, servers=2, control_planes=1, seed=1)
        self.intent = change_spec(self.intent, network={"plugin": "none"})
        for server in self.fleet.servers:
            server.facts = server.host.host_facts = replace(
                server.facts, capabilities=(*server.facts.capabilities, Capability.CUSTOM_NETWORK.value)
            )
        run_probe = SimulatedProber.probe

        async def probe_node(prober: SimulatedProber, probe: Probe, seconds: float) -> ProbeResult:
            result = await run_probe(prober, probe, seconds)
            node = NodeStatus("uid", True, conditions={MISSING_CNI: self.fleet.objects.lacking.get(DNS_PODS, "")})
            return replace(result, node=node) if probe.tolerates_missing_cni and result.healthy else result

        monkeypatch.setattr(SimulatedProber, "probe", probe_node)
        for timeout in ("CNI_TIMEOUT_SECONDS", "READY_TIMEOUT_SECONDS"):
            monkeypatch.setattr(host_results, timeout, 20.0)

    async def remove_cni(self) -> None:
        self.fleet.objects.lacking = {DNS_PODS: "no CNI"}
        await self.fleet.advance_time(60.0)

    async def assert_result(self, state: OperationState = OperationState.SUCCEEDED) -> None:
        [running] = self.list_running()
        await self.finish()
        operation = await self.wait_for_end(running.id)
        assert operation.state is state, operation.error


@pytest.mark.parametrize("has_cni", [True, False])
def test_upgrade_rotation_restore_and_conversion(
    has_cni: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test(scenario: CniScenario) -> None:
        if not has_cni:
            await scenario.remove_cni()
        scenario.approval_phase = "await-finalize"
        await scenario.start_upgrade()
        await scenario.assert_result()
        scenario.approval_phase = "await-drop"
        await scenario.rotate(KeyName.CLUSTER)
        await scenario.assert_result()
        await scenario.save_snapshot()
        await scenario.restore_newest()
        await scenario.start_conversion()
        await scenario.assert_result()

    run_scenario(lambda: CniScenario(tmp_path, monkeypatch), test, tmp_path)


@pytest.mark.parametrize("works", [True, False])
def test_late_cni_in_manifests_gets_a_new_time_limit(
    works: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def test(scenario: CniScenario) -> None:
        await scenario.remove_cni()
        intent = change_spec(scenario.intent, manifests=["cni.yaml"])
        await scenario.apply(replace(intent, files=(*intent.files, ("cni.yaml", CNI))))
        await scenario.fleet.advance_time(25.0)
        if works:
            scenario.fleet.objects.lacking = {}
        await scenario.assert_result(OperationState.SUCCEEDED if works else OperationState.FAILED)

    run_scenario(lambda: CniScenario(tmp_path, monkeypatch), test, tmp_path)
