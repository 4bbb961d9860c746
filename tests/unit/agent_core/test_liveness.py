"""A hung component is restarted, and nothing else causes a restart loop."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import replace
from itertools import pairwise

import pytest

from fairlead_agent.machine.liveness import compute_restart_backoff, derive_liveness_probe
from fairlead_agent.machine.outcomes import LivenessResult, LivenessVerdict
from fairlead_testing.agent import harness
from fairlead_testing.agent.harness import AgentHarness, run_agent
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.assignment import ObservationReason
from fairlead_wire.protocol.task import Probe, ProbeKind, TaskState

MINUTE = 60
APISERVER = "kube-apiserver"
PORTS = {"etcd": 1, APISERVER: 2, "kubelet": 3, "api-proxy": 4, "kube-proxy": 5, "keepalived": 6, "cri-dockerd": 7}
ALIVE = LivenessResult(LivenessVerdict.ALIVE)
SILENT = LivenessResult(LivenessVerdict.SILENT, "no response")
ERROR = LivenessResult(LivenessVerdict.ERROR, "HTTP 500")
UNKNOWN = LivenessResult(LivenessVerdict.UNKNOWN)


@pytest.fixture(autouse=True)
def rare_engine_ticks(monkeypatch: pytest.MonkeyPatch) -> None:
    """No container exits here, so hours of virtual time need few ticks."""
    monkeypatch.setattr(harness, "_TICK_SECONDS", 30)


class Node:
    """An agent whose components fail their probes on request. A fault lasts until `heal`."""

    agent: AgentHarness

    def __init__(self) -> None:
        self.results: dict[str, LivenessResult | OSError] = {}
        self.probe_count = 0

    async def probe_liveness(self, component: str, probe: Probe) -> LivenessResult:
        self.probe_count += 1
        result = self.results.get(component, ALIVE)
        if isinstance(result, OSError):
            raise result
        await asyncio.sleep(15 if result.verdict is LivenessVerdict.SILENT else 0)
        return result

    def fail(self, component: str, result: LivenessResult | OSError = SILENT) -> None:
        self.agent.prober.unhealthy[PORTS[component]] = "not ready"
        self.results[component] = result

    def heal(self) -> None:
        self.agent.prober.unhealthy.clear()
        self.results.clear()

    async def expect_no_restart(self, minutes: float) -> None:
        self.agent.clear_history()
        await self.agent.advance_time(minutes * MINUTE)
        assert not self.agent.calls("stop", "start")

    async def expect_restart(self, component: str, after: float, before: float) -> None:
        """Require a restart of only this component, between `after` and `before` minutes from now."""
        await self.expect_no_restart(after)
        await self.agent.until(lambda: bool(self.agent.calls("start")), (before - after) * MINUTE, step=1)
        assert self.agent.calls("create", "stop", "start") == [
            f"{verb} fairlead-{component}" for verb in ("stop", "start")
        ]


def run_scenario(scenario: Callable[[Node], Awaitable[None]], *components: str) -> None:
    """Run a scenario on a node whose components have been healthy for two minutes."""

    async def main() -> None:
        node = Node()
        async with run_agent("etcd:2", *(f"{name}:1" for name in components), liveness=node) as node.agent:
            await node.agent.assign(build_assignment(*(build_service(name, port=PORTS[name]) for name in components)))
            await node.agent.until_healthy(*components)
            node.agent.prober.takes = lambda: 2
            await node.agent.advance_time(2 * MINUTE)
            assert node.probe_count <= (2 if APISERVER in components else 0)
            await scenario(node)

    run_virtual(main())


def test_hung_component_is_restarted_without_the_controller_and_reported_for_an_hour() -> None:
    async def scenario(node: Node) -> None:
        agent = node.agent
        agent.offline()
        node.fail("kubelet")
        await node.expect_restart("kubelet", 3, 5)
        node.heal()
        report = await agent.until_state("kubelet", TaskState.HEALTHY)
        assert (report.restarts, report.reason) == (1, ObservationReason.LIVENESS_RESTART)
        event = await agent.happenings.peek()
        assert (event.kind, event.component) == ("container-hung", "kubelet")
        await node.expect_no_restart(61)
        report = await agent.until_state("kubelet", TaskState.HEALTHY)
        assert (report.restarts, report.reason, report.message) == (1, ObservationReason.UNSPECIFIED, "")

    run_scenario(scenario, "kubelet")


def test_repeated_restarts_back_off() -> None:
    async def scenario(node: Node) -> None:
        for minutes in (3, 9.5, 19.5):
            node.fail("etcd")
            await node.expect_restart("etcd", minutes, minutes + 2)
            node.heal()
            await node.agent.until_healthy("etcd")

    run_scenario(scenario, "etcd")
    delays = [compute_restart_backoff(count) for count in (1, 2, 3, 4, 5, 10_000)]
    assert all(first < second <= 4 * 3600 for first, second in pairwise(delays))


@pytest.mark.parametrize(
    "faults",
    [
        pytest.param({"etcd": ALIVE, APISERVER: ERROR}, id="lost quorum"),
        pytest.param({"kubelet": ALIVE}, id="no API server or a bad certificate"),
        pytest.param({"kube-proxy": ERROR}, id="an error that may be a dependency's"),
        pytest.param({"keepalived": SILENT}, id="a hung API server at the VIP"),
        pytest.param({"etcd": UNKNOWN}, id="firewall"),
        pytest.param({"etcd": OSError("too many open files")}, id="the agent's own fault"),
        pytest.param({"etcd": replace(SILENT, is_defragmenting=True)}, id="defragmentation"),
    ],
)
def test_other_faults_restart_nothing(faults: dict[str, LivenessResult | OSError]) -> None:
    async def scenario(node: Node) -> None:
        for component, result in faults.items():
            node.fail(component, result)
        await node.expect_no_restart(18)

    run_scenario(scenario, *faults)


@pytest.mark.parametrize("sign", ["readiness", "liveness"])
def test_any_sign_of_life_resets_the_limit(sign: str) -> None:
    async def scenario(node: Node) -> None:
        for _ in range(4):
            node.fail("etcd")
            await node.expect_no_restart(2.5)
            if sign == "readiness":
                node.agent.prober.unhealthy.clear()
                await node.agent.until_healthy("etcd")
            else:
                node.results.clear()
                await node.expect_no_restart(0.5)

    run_scenario(scenario, "etcd")


@pytest.mark.parametrize(
    ("result", "minutes"), [(ERROR, 3), (replace(SILENT, is_overloaded=True), 15)], ids=["error", "overload"]
)
def test_lasting_error_or_overload_causes_only_one_restart(result: LivenessResult, minutes: int) -> None:
    async def scenario(node: Node) -> None:
        node.fail("etcd", result)
        await node.expect_restart("etcd", minutes, minutes + 2)
        await node.expect_no_restart(20)

    run_scenario(scenario, "etcd")


def test_starting_process_gets_more_time_once_its_dependency_is_healthy() -> None:
    async def scenario(node: Node) -> None:
        node.fail("etcd", ALIVE)
        node.fail(APISERVER)
        await node.expect_restart(APISERVER, 3, 5)
        await node.expect_no_restart(18)
        node.heal()
        node.fail(APISERVER)
        await node.expect_restart(APISERVER, 15, 17)

    run_scenario(scenario, "etcd", APISERVER)


def test_new_agent_restarts_a_process_that_already_hung() -> None:
    async def scenario(node: Node) -> None:
        node.fail("etcd")
        await node.agent.restart()
        await node.expect_restart("etcd", 15, 18)

    run_scenario(scenario, "etcd")


def test_time_without_docker_does_not_count() -> None:
    async def scenario(node: Node) -> None:
        node.fail("cri-dockerd")
        node.agent.runtime.stop_engine()
        await node.expect_no_restart(6)
        node.agent.runtime.start_engine()
        await node.expect_restart("cri-dockerd", 3, 5)

    run_scenario(scenario, "cri-dockerd")


def test_restore_is_not_interrupted() -> None:
    async def scenario(node: Node) -> None:
        await node.agent.assign(replace(node.agent.view.assignment, revision=2, stopped=("kube-controller-manager",)))
        node.fail("etcd")
        await node.expect_no_restart(18)

    run_scenario(scenario, "etcd")


def test_replacement_is_left_to_its_start_timeout_and_the_restored_container_is_protected() -> None:
    async def scenario(node: Node) -> None:
        node.fail("etcd")
        task = build_service("etcd", "etcd:2", PORTS["etcd"], seconds=20 * MINUTE)
        await node.agent.assign(build_assignment(task, revision=2))
        await node.agent.advance_time(MINUTE)
        await node.expect_no_restart(18)
        await node.agent.until_state("etcd", TaskState.FAILED)
        await node.agent.advance_time(MINUTE)
        await node.expect_restart("etcd", 14, 17)

    run_scenario(scenario, "etcd")


def test_hung_api_proxy_is_restarted_although_its_readiness_probe_passes() -> None:
    async def scenario(node: Node) -> None:
        node.fail("kubelet", ALIVE)
        node.results["api-proxy"] = SILENT
        await node.agent.until_state("api-proxy", TaskState.UNHEALTHY)
        await node.expect_restart("api-proxy", 2.5, 4)

    run_scenario(scenario, "api-proxy", "kubelet")


def test_ready_api_server_is_restarted_when_its_loopback_certificate_has_expired() -> None:
    async def scenario(node: Node) -> None:
        node.results[APISERVER] = SILENT  # readiness disproves this
        await node.expect_no_restart(6)
        node.results[APISERVER] = ERROR
        await node.expect_restart(APISERVER, 3, 5)

    run_scenario(scenario, "etcd", APISERVER)


def test_liveness_probes_need_no_other_component() -> None:
    ready = Probe(ProbeKind.HTTPS, "127.0.0.1", 6443, "/readyz")
    assert derive_liveness_probe("etcd", ready) == replace(ready, path="/livez")
    assert derive_liveness_probe(APISERVER, ready) == replace(ready, path="/livez?exclude=etcd")
    kubelet = derive_liveness_probe("kubelet", replace(ready, kind=ProbeKind.NODE_READY))
    assert kubelet == Probe(ProbeKind.HTTP, "127.0.0.1", 10248, "/healthz")
