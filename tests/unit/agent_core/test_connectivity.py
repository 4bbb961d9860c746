"""When the agent runs connectivity checks, and how it reports their results."""

from __future__ import annotations

import asyncio
from dataclasses import replace

import pytest

from fairlead_agent.machine.connectivity import CHECK_INTERVAL_SECONDS
from fairlead_agent.machine.instructions import JoinPodNetwork
from fairlead_agent.pod_network.probes import TIMEOUT_SECONDS
from fairlead_agent.timeouts import extend_timeouts_while
from fairlead_testing.agent.harness import AgentHarness, run_agent
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.assignment import Observation, Question, QuestionKind, Removal, RemovalKind, Subject
from fairlead_wire.protocol.slowness import extend_timeout
from fairlead_wire.protocol.task import TaskState

POD_ADDRESS = "10.42.0.254"
SERVICE_CHECK = Question("apiserver", QuestionKind.CONNECT, POD_ADDRESS, "10.96.0.1", 443)
DNS_CHECK = Question("dns", QuestionKind.RESOLVE, POD_ADDRESS, "10.96.0.10", 53, "kubernetes.default")
HOST_CHECK = Question("server", QuestionKind.CONNECT, "", "192.0.2.1", 6443)
PROXY = build_service("kube-proxy", port=10256)
NO_RESPONSE = "no response from 10.96.0.1:443"


def get_check_observation(agent: AgentHarness, name: str = SERVICE_CHECK.name) -> Observation | None:
    return agent.get_observation(name, Subject.QUESTION)


async def wait_for_state(
    agent: AgentHarness, state: TaskState, name: str = SERVICE_CHECK.name, seconds: float = 60
) -> Observation:
    await agent.until(lambda: getattr(get_check_observation(agent, name), "state", None) is state, seconds)
    observation = get_check_observation(agent, name)
    assert observation is not None
    return observation


def test_first_result_is_reported_soon_after_components_are_healthy() -> None:
    async def main() -> None:
        async with run_agent("kube-proxy:1") as agent:
            agent.prober.unhealthy[10256] = "not yet"
            await agent.assign(build_assignment(PROXY, SERVICE_CHECK, DNS_CHECK, HOST_CHECK))
            await agent.advance_time(8)
            assert agent.asker.addresses == [POD_ADDRESS], "others may ask for it already"
            assert not agent.asker.rounds
            agent.prober.unhealthy.clear()
            await agent.until_healthy("kube-proxy")
            observation = await wait_for_state(agent, TaskState.HEALTHY, seconds=0.5)
            assert (observation.hash, observation.message) == (SERVICE_CHECK.digest, "")
            assert agent.asker.rounds == [("apiserver", "dns", "server")]

    run_virtual(main())


def test_three_failures_are_reported_once_with_time_of_first() -> None:
    async def main() -> None:
        async with run_agent("kube-proxy:1") as agent:
            await agent.assign(build_assignment(PROXY, SERVICE_CHECK, DNS_CHECK))
            await wait_for_state(agent, TaskState.HEALTHY)
            start_time = agent.steady()
            agent.asker.silent[SERVICE_CHECK.name] = NO_RESPONSE
            observation = await wait_for_state(agent, TaskState.UNHEALTHY)
            assert 2 * CHECK_INTERVAL_SECONDS < agent.steady() - start_time <= 3 * CHECK_INTERVAL_SECONDS + 0.1
            # The virtual clock starts at 08:00:00.
            assert observation.message == f"{NO_RESPONSE} (since 2027-01-15 08:00:05 UTC)"
            await agent.advance_time(60)
            assert get_check_observation(agent) is observation, "what is no news is the same as before"
            assert get_check_observation(agent, DNS_CHECK.name) == await wait_for_state(
                agent, TaskState.HEALTHY, DNS_CHECK.name
            )
            agent.asker.silent.clear()
            assert (await wait_for_state(agent, TaskState.HEALTHY, seconds=CHECK_INTERVAL_SECONDS + 0.1)).message == ""

    run_virtual(main())


def test_two_failures_suffice_if_an_overload_extends_each_check() -> None:
    async def main() -> None:
        async with run_agent("kube-proxy:1") as agent:
            await agent.assign(build_assignment(PROXY, SERVICE_CHECK))
            await wait_for_state(agent, TaskState.HEALTHY)
            run_checks = agent.asker.run_checks

            async def run_checks_slowly(checks):
                await asyncio.sleep(extend_timeout(TIMEOUT_SECONDS))
                return await run_checks(checks)

            agent.asker.run_checks = run_checks_slowly
            agent.asker.silent[SERVICE_CHECK.name] = NO_RESPONSE
            agent.asker.rounds.clear()
            await wait_for_state(agent, TaskState.UNHEALTHY, seconds=120)
            assert len(agent.asker.rounds) == 2

    with extend_timeouts_while(lambda: True):
        run_virtual(main())


def test_single_failed_check_is_not_reported() -> None:
    async def main() -> None:
        async with run_agent("kube-proxy:1") as agent:
            await agent.assign(build_assignment(PROXY, SERVICE_CHECK))
            healthy = await wait_for_state(agent, TaskState.HEALTHY)
            for _ in range(5):
                agent.asker.silent[SERVICE_CHECK.name] = NO_RESPONSE
                await agent.advance_time(2 * CHECK_INTERVAL_SECONDS)
                agent.asker.silent.clear()
                await agent.advance_time(CHECK_INTERVAL_SECONDS)
                assert get_check_observation(agent) is healthy

    run_virtual(main())


def test_clock_step_does_not_shorten_a_series_of_failed_checks() -> None:
    async def main() -> None:
        async with run_agent("kube-proxy:1") as agent:
            await agent.assign(build_assignment(PROXY, SERVICE_CHECK))
            await wait_for_state(agent, TaskState.HEALTHY)
            agent.asker.silent[SERVICE_CHECK.name] = NO_RESPONSE
            await agent.advance_time(CHECK_INTERVAL_SECONDS)
            agent.ahead += 3600
            await agent.advance_time(CHECK_INTERVAL_SECONDS)
            assert get_check_observation(agent).state is TaskState.HEALTHY

    run_virtual(main())


def test_check_that_never_passed_is_starting_and_runs_more_often() -> None:
    async def main() -> None:
        async with run_agent("kube-proxy:1") as agent:
            agent.asker.silent[SERVICE_CHECK.name] = NO_RESPONSE
            await agent.assign(build_assignment(PROXY, SERVICE_CHECK))
            observation = await wait_for_state(agent, TaskState.STARTING)
            assert observation.message.startswith(NO_RESPONSE)
            round_count = len(agent.asker.rounds)
            await agent.advance_time(10)
            assert 9 <= len(agent.asker.rounds) - round_count <= 13
            await wait_for_state(agent, TaskState.UNHEALTHY, seconds=6)
            round_count = len(agent.asker.rounds)
            await agent.advance_time(60)
            assert len(agent.asker.rounds) - round_count <= 12

    run_virtual(main())


def test_only_persistent_change_of_failure_reason_is_reported() -> None:
    async def main() -> None:
        async with run_agent("kube-proxy:1") as agent:
            await agent.assign(build_assignment(PROXY, SERVICE_CHECK))
            await wait_for_state(agent, TaskState.HEALTHY)
            agent.asker.silent[SERVICE_CHECK.name] = "a"
            await wait_for_state(agent, TaskState.UNHEALTHY)
            observations = set()
            for index in range(20):
                agent.asker.silent[SERVICE_CHECK.name] = "ba"[index % 2]
                await agent.advance_time(CHECK_INTERVAL_SECONDS)
                observations.add(get_check_observation(agent))
            assert len(observations) == 1
            agent.asker.silent[SERVICE_CHECK.name] = "c"
            await agent.until(
                lambda: getattr(get_check_observation(agent), "message", "").startswith("c (since"),
                4 * CHECK_INTERVAL_SECONDS,
            )

    run_virtual(main())


def test_probe_address_in_use_is_reported_and_retried() -> None:
    async def main() -> None:
        async with run_agent("kube-proxy:1") as agent:
            agent.asker.taken = "a pod uses the IP address"
            await agent.assign(build_assignment(PROXY, SERVICE_CHECK, HOST_CHECK))
            assert (await wait_for_state(agent, TaskState.PENDING)).message == "a pod uses the IP address"
            await wait_for_state(agent, TaskState.HEALTHY, HOST_CHECK.name)
            await agent.advance_time(120)
            attempts = [item for item in agent.instructions if isinstance(item, JoinPodNetwork)]
            assert 4 < len(attempts) < 30
            agent.asker.taken = ""
            await wait_for_state(agent, TaskState.HEALTHY)

    run_virtual(main())


def test_lost_probe_endpoint_is_recreated_and_reported_if_lost_again() -> None:
    async def main() -> None:
        async with run_agent("kube-proxy:1") as agent:
            await agent.assign(build_assignment(PROXY, SERVICE_CHECK))
            await wait_for_state(agent, TaskState.HEALTHY)
            agent.asker.lost = "the interface was deleted"
            await agent.until(lambda: len(agent.asker.addresses) == 2, CHECK_INTERVAL_SECONDS + 0.1)
            assert "deleted" in (await wait_for_state(agent, TaskState.UNHEALTHY)).message
            await agent.advance_time(60)
            assert len(agent.asker.addresses) < 20
            agent.asker.lost = ""
            await wait_for_state(agent, TaskState.HEALTHY)

    run_virtual(main())


HOST_REMOVAL = Removal(RemovalKind.HOST, "lab", reason="left")


@pytest.mark.parametrize(
    "after",
    [
        build_assignment(PROXY, revision=2),
        replace(build_assignment(SERVICE_CHECK, revision=2), removals=(HOST_REMOVAL,)),
    ],
    ids=["no checks", "leaving the cluster"],
)
def test_probe_endpoint_is_released_when_no_checks_are_assigned(after: object) -> None:
    async def main() -> None:
        async with run_agent("kube-proxy:1") as agent:
            await agent.assign(build_assignment(PROXY, SERVICE_CHECK))
            await wait_for_state(agent, TaskState.HEALTHY)
            await agent.assign(after)  # type: ignore[arg-type]
            await agent.until(lambda: agent.asker.addresses == [POD_ADDRESS, ""], 1)
            round_count = len(agent.asker.rounds)
            await agent.advance_time(60)
            assert (len(agent.asker.rounds), agent.asker.addresses) == (round_count, [POD_ADDRESS, ""])

    run_virtual(main())


def test_changed_address_or_check_definition_is_checked_again() -> None:
    async def main() -> None:
        async with run_agent("kube-proxy:1") as agent:
            await agent.assign(build_assignment(PROXY, SERVICE_CHECK, DNS_CHECK))
            await wait_for_state(agent, TaskState.HEALTHY)
            changed_check = replace(SERVICE_CHECK, source="10.42.7.254")
            agent.asker.silent[SERVICE_CHECK.name] = NO_RESPONSE
            await agent.assign(build_assignment(PROXY, changed_check, revision=2))
            await agent.until(lambda: agent.asker.addresses == [POD_ADDRESS, changed_check.source], 1)
            observation = await wait_for_state(agent, TaskState.STARTING)
            assert observation.hash == changed_check.digest
            assert get_check_observation(agent, DNS_CHECK.name) is None

    run_virtual(main())


def test_restarted_agent_runs_checks_despite_unhealthy_component() -> None:
    """Pods keep running without a kubelet, and other nodes check their connectivity to this node's pod network."""

    async def main() -> None:
        async with run_agent("kube-proxy:1") as agent:
            await agent.assign(build_assignment(PROXY, SERVICE_CHECK))
            await wait_for_state(agent, TaskState.HEALTHY)
            agent.prober.unhealthy[10256] = "no apiserver"
            await agent.restart()
            await wait_for_state(agent, TaskState.HEALTHY, seconds=2)

    run_virtual(main())


def test_checks_forbidden_by_policy_are_reported_as_failed() -> None:
    async def main() -> None:
        async with run_agent("kube-proxy:1") as agent:
            agent.policy.refused["questions"] = "the node policy does not allow pod connectivity checks"
            await agent.assign(build_assignment(PROXY, SERVICE_CHECK))
            assert "policy" in (await wait_for_state(agent, TaskState.FAILED)).message
            await agent.advance_time(30)
            assert (agent.asker.addresses, agent.asker.rounds) == ([], [])

    run_virtual(main())


def test_checks_add_no_loop_iterations_to_idle_agent() -> None:
    async def main() -> None:
        async with run_agent("kube-proxy:1") as agent:
            await agent.assign(build_assignment(PROXY, SERVICE_CHECK, DNS_CHECK))
            await wait_for_state(agent, TaskState.HEALTHY)
            await agent.advance_time(CHECK_INTERVAL_SECONDS)
            iterations_before = agent.turns
            await agent.advance_time(10 * CHECK_INTERVAL_SECONDS)
            assert agent.turns - iterations_before <= 10 * 2 + len(("listing", "inspection")) * 4

    run_virtual(main())


def test_outage_during_a_restore_is_not_reported_as_a_failed_check() -> None:
    async def main() -> None:
        async with run_agent("kube-proxy:1", "kube-apiserver:1", "kube-controller-manager:1") as agent:
            stopped = ("kube-apiserver", "kube-controller-manager")
            assignment = build_assignment(PROXY, SERVICE_CHECK, *map(build_service, stopped))
            await agent.assign(assignment)
            await wait_for_state(agent, TaskState.HEALTHY)
            await agent.assign(replace(assignment, revision=2, stopped=stopped))
            agent.asker.silent[SERVICE_CHECK.name] = NO_RESPONSE
            await agent.advance_time(5 * CHECK_INTERVAL_SECONDS)
            assert get_check_observation(agent).state is TaskState.STARTING
            agent.asker.silent.clear()
            await agent.assign(replace(assignment, revision=3))
            await wait_for_state(agent, TaskState.HEALTHY)

    run_virtual(main())
