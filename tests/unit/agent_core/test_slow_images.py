"""A slow image pull does not make other components fail."""

import pytest

from fairlead_testing.agent.harness import run_agent
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.task import TaskState

pytestmark = pytest.mark.slow

KUBELET, FLANNEL = build_service("kubelet", port=10248), build_service("flannel", port=2, seconds=300)
SLOW_PULL_SECONDS = 900


def slow_down_kubelet_pull(agent, is_available=True):
    agent.runtime.pull_seconds = SLOW_PULL_SECONDS
    agent.runtime.registry = {"kubelet:1"} if is_available else set()
    agent.prober.unhealthy[2] = "the Node is not registered"


def test_start_timeouts_begin_after_last_image_is_pulled():
    async def main():
        async with run_agent("flannel:1") as agent:
            slow_down_kubelet_pull(agent)
            await agent.assign(build_assignment(KUBELET, FLANNEL))
            await agent.advance_time(SLOW_PULL_SECONDS - 1)
            assert (agent.get_observation("kubelet").state, agent.get_observation("flannel").state) == (
                TaskState.FETCHING,
                TaskState.STARTING,
            )
            await agent.advance_time(295)
            assert (agent.get_observation("kubelet").state, agent.get_observation("flannel").state) == (
                TaskState.HEALTHY,
                TaskState.STARTING,
            )
            await agent.until_state("flannel", TaskState.FAILED, seconds=10)

    run_virtual(main())


def test_unavailable_image_fails_its_task_and_ends_the_wait():
    async def main():
        async with run_agent("flannel:1") as agent:
            slow_down_kubelet_pull(agent, is_available=False)
            await agent.assign(build_assignment(KUBELET, FLANNEL))
            await agent.advance_time(2 * SLOW_PULL_SECONDS - 1)
            await agent.until_state("flannel", TaskState.FAILED, seconds=5)
            assert agent.steady() >= 2 * SLOW_PULL_SECONDS
            assert agent.get_observation("kubelet").state is TaskState.FAILED

    run_virtual(main())


@pytest.mark.parametrize("pull_seconds", [20, SLOW_PULL_SECONDS])
def test_replacement_timeout_is_not_extended_by_slow_pulls(pull_seconds):
    async def main():
        async with run_agent("flannel:0", "flannel:1") as agent:
            await agent.assign(build_assignment(build_service("flannel", "flannel:0", port=3)))
            await agent.until_healthy("flannel")
            slow_down_kubelet_pull(agent)
            agent.runtime.pull_seconds = pull_seconds
            await agent.assign(build_assignment(KUBELET, FLANNEL, revision=2))
            observation = await agent.until_state("flannel", TaskState.FAILED, seconds=305)
            assert "rolled back" in observation.message

    run_virtual(main())
