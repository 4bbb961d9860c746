"""The events that an agent reports for the event log."""

from __future__ import annotations

from fairlead_agent.machine.events import record_docker_event
from fairlead_agent.runtime.port import ContainerStatus
from fairlead_agent.session.event_queue import NodeEvent
from fairlead_testing.agent.harness import AgentHarness, run_agent
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_testing.virtual_time import run_virtual

ETCD = build_service("etcd", port=2379)


async def start_etcd(agent: AgentHarness) -> str:
    """Start etcd, wait until it is healthy, and return its container ID."""
    await agent.assign(build_assignment(ETCD))
    await agent.until_healthy("etcd")
    return agent.runtime.get_container("fairlead-etcd").id


async def pop_event(agent: AgentHarness) -> NodeEvent:
    event = await agent.happenings.peek()
    agent.happenings.mark_sent(event)
    return event


def test_externally_removed_container_is_reported_once_and_recreated() -> None:
    async def main() -> None:
        async with run_agent("etcd:1") as agent:
            await agent.runtime.remove(await start_etcd(agent))
            event = await pop_event(agent)
            assert (event.kind, event.component) == ("container-missing", "etcd")
            await agent.until_healthy("etcd")
            await agent.advance_time(60)
            assert not agent.happenings._events

    run_virtual(main())


def test_container_observed_during_external_removal_is_reported_missing() -> None:
    async def main() -> None:
        async with run_agent("etcd:1") as agent:
            old_id = await start_etcd(agent)
            agent.runtime.get_container("fairlead-etcd").status = ContainerStatus.DEAD
            agent.loop._submit(record_docker_event)
            event = await pop_event(agent)
            assert (event.kind, event.component) == ("container-missing", "etcd")
            await agent.until_healthy("etcd")
            assert agent.runtime.get_container("fairlead-etcd").id != old_id
            await agent.advance_time(60)
            assert not agent.happenings._events

    run_virtual(main())


def test_container_that_docker_cannot_start_again_is_recreated() -> None:
    async def main() -> None:
        async with run_agent("etcd:1") as agent:
            old_id = await start_etcd(agent)
            agent.runtime.stale_tasks.add(old_id)
            await agent.runtime.stop(old_id, 1)
            await agent.advance_time(30)
            container = agent.runtime.get_container("fairlead-etcd")
            assert (container.id != old_id, container.status) == (True, ContainerStatus.RUNNING)

    run_virtual(main())


def test_container_with_a_permanent_start_error_is_recreated_only_once() -> None:
    async def main() -> None:
        async with run_agent("etcd:1") as agent:
            old_id = await start_etcd(agent)
            agent.runtime.unstartable["etcd"] = "no such device"
            await agent.runtime.stop(old_id, 1)
            await agent.advance_time(30)
            new_id = agent.runtime.get_container("fairlead-etcd").id
            await agent.advance_time(300)
            assert old_id != new_id == agent.runtime.get_container("fairlead-etcd").id

    run_virtual(main())


def test_container_survives_start_errors_from_a_full_disk() -> None:
    async def main() -> None:
        async with run_agent("etcd:1") as agent:
            old_id = await start_etcd(agent)
            agent.runtime.unstartable["etcd"] = "mkdir: no space left on device"
            await agent.runtime.stop(old_id, 1)
            await agent.advance_time(30)
            agent.runtime.unstartable.clear()
            await agent.advance_time(60)
            container = agent.runtime.get_container("fairlead-etcd")
            assert (container.id, container.status) == (old_id, ContainerStatus.RUNNING)

    run_virtual(main())
