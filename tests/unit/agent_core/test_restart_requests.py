"""Restarts that other parts of the agent request from the state machine."""

from dataclasses import replace

from fairlead_agent.machine.instructions import RestartContainer
from fairlead_agent.machine.restart_requests import find_settled_process
from fairlead_testing.agent.harness import run_agent
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_testing.virtual_time import run_virtual

ASSIGNMENT = build_assignment(build_service("kube-proxy", port=10256))


async def count_restarts_after_request(agent, process):
    agent.clear_history()
    agent.loop.request_restart(process)
    await agent.advance_time(60)
    return sum(isinstance(instruction, RestartContainer) for instruction in agent.instructions)


def test_request_restarts_its_process_once_even_without_a_controller():
    async def main():
        async with run_agent("kube-proxy:1") as agent:
            await agent.assign(ASSIGNMENT)
            await agent.until_healthy("kube-proxy")
            agent.loop.on_session_end()
            process = find_settled_process(agent.loop.view, "kube-proxy")
            assert await count_restarts_after_request(agent, process) == 1
            assert await count_restarts_after_request(agent, process) == 0
            assert find_settled_process(agent.loop.view, "kube-proxy") not in (None, process)

    run_virtual(main())


def test_request_does_not_start_a_component_that_a_restore_has_stopped():
    async def main():
        async with run_agent("kube-proxy:1") as agent:
            await agent.assign(ASSIGNMENT)
            await agent.until_healthy("kube-proxy")
            process = find_settled_process(agent.loop.view, "kube-proxy")
            await agent.assign(replace(ASSIGNMENT, revision=ASSIGNMENT.revision + 1, stopped=("kube-proxy",)))
            assert await count_restarts_after_request(agent, process) == 0
            assert find_settled_process(agent.loop.view, "kube-proxy") is None

    run_virtual(main())
