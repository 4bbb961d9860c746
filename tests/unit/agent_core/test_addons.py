"""The states that an agent reports for an add-on's objects, and how it keeps add-on images present."""

import asyncio
import json

import pytest

from fairlead_agent.images.addon_images import keep_addon_images
from fairlead_agent.journal import decode_journal, encode_journal
from fairlead_agent.machine.view import PersistentState
from fairlead_agent.runtime.port import NoSuchImage
from fairlead_testing.agent.harness import run_agent
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.kubernetes.annotations import AWAIT, OWNER
from fairlead_wire.protocol.assignment import FileSpec, ObjectSpec, Subject
from fairlead_wire.protocol.task import TaskSpec, TaskState
from fairlead_wire.protocol.task_images import ADDON_IMAGES_PATH

API = build_service("kube-apiserver", port=6443)
MANIFEST = {"metadata": {"annotations": {OWNER: "ingress", AWAIT: "true"}}}
WORKLOAD = ObjectSpec.from_manifest("deployment/a/b", "/apis/b", json.dumps(MANIFEST))
NOT_READY = {WORKLOAD.path: "0 of 1 pods are ready"}


def test_addon_state_follows_readiness_and_recovers_after_failure():
    async def main():
        async with run_agent("kube-apiserver:1") as agent:

            async def get_state_after(seconds, problems):
                agent.objects.lacking = problems
                await agent.advance_time(seconds)
                return agent.get_observation(WORKLOAD.name, Subject.OBJECT).state

            await agent.assign(build_assignment(API, WORKLOAD))
            assert await get_state_after(30, NOT_READY) is TaskState.STARTING
            assert await get_state_after(2, {}) is TaskState.HEALTHY
            assert await get_state_after(11, NOT_READY) is TaskState.UNHEALTHY
            assert await get_state_after(280, NOT_READY) is TaskState.UNHEALTHY
            assert await get_state_after(30, NOT_READY) is TaskState.FAILED
            await agent.assign(build_assignment(API, WORKLOAD, revision=2))
            assert await get_state_after(5, NOT_READY) is TaskState.STARTING
            assert await get_state_after(400, NOT_READY) is TaskState.FAILED
            assert await get_state_after(11, {}) is TaskState.HEALTHY

    run_virtual(main())


@pytest.mark.slow
def test_addon_timeout_starts_after_slow_kubelet_image_pull():
    async def main():
        async with run_agent("kube-apiserver:1") as agent:
            agent.runtime.pull_seconds, agent.runtime.registry, agent.objects.lacking = 900, {"kubelet:1"}, NOT_READY
            await agent.assign(build_assignment(API, build_service("kubelet"), WORKLOAD))
            for seconds, state in ((899, TaskState.STARTING), (295, TaskState.STARTING), (10, TaskState.FAILED)):
                await agent.advance_time(seconds)
                assert agent.get_observation(WORKLOAD.name, Subject.OBJECT).state is state

    run_virtual(main())


def test_addon_images_are_pulled_when_assigned_and_after_pruning():
    async def main():
        states, present_images = [PersistentState()], set()

        async def fetch(reference):
            if reference == "lost:1":
                raise NoSuchImage("nobody has it")
            present_images.add(reference)

        task = asyncio.create_task(keep_addon_images(lambda: states[-1], fetch))
        await asyncio.sleep(1)
        states.append(
            PersistentState(build_assignment(FileSpec.from_content(ADDON_IMAGES_PATH, "lost:1\ntraefik:3\n")))
        )
        for seconds in (3, 65):
            present_images.clear()
            await asyncio.sleep(seconds)
            assert present_images == {"traefik:3"}
        task.cancel()

    run_virtual(main())


def test_journal_stores_capabilities_compatibly_with_older_agents():
    state = PersistentState(build_assignment(TaskSpec("network-policies", "a:1", capabilities=("NET_ADMIN",))))
    assert decode_journal(encode_journal(state)) == state
    assert "capabilities" not in json.loads(encode_journal(state))["assignment"]["tasks"][0]
