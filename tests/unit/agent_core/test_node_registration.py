"""The agent restarts the kubelet and flannel when their Node object is lost, and for no other Node condition."""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace

import pytest

from fairlead_agent.machine.instructions import RestartContainer
from fairlead_agent.machine.outcomes import NodeStatus, ProbeResult
from fairlead_testing.agent.harness import AgentHarness, run_agent
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.assignment import Removal, RemovalKind, Subject
from fairlead_wire.protocol.conditions import ADMISSION, DISK_PRESSURE
from fairlead_wire.protocol.task import Probe, TaskState

KUBELET, FLANNEL = build_service("kubelet", port=10248, seconds=300), build_service("flannel", port=8471, seconds=300)
REGISTERED, DELETED = NodeStatus("first", has_pod_cidr=True, has_flannel_lease=True), NodeStatus()


@dataclass
class Worker:
    """A node whose kubelet probe reads `node`, after the responses in `earlier_reads`.

    A flannel process annotates the Node once, before it is ready.
    """

    agent: AgentHarness
    node: NodeStatus = REGISTERED
    earlier_reads: list[NodeStatus] = field(default_factory=list)
    after_annotation: Callable[[], None] = lambda: None

    def respond_to_probe(self, probe: Probe) -> ProbeResult:
        if probe == KUBELET.probe:
            node = self.earlier_reads.pop() if self.earlier_reads else self.node
            return ProbeResult(node.has_pod_cidr, node=node)
        view = self.agent.loop.view
        is_starting = not view.health[view.get_current_container("flannel").id].healthy
        if is_starting and self.has_restarted_flannel():
            self.node = replace(self.node, has_flannel_lease=True)
            self.after_annotation()
        return ProbeResult(True)

    def has_restarted_flannel(self) -> bool:
        return any(
            isinstance(item, RestartContainer) and item.component == "flannel" for item in self.agent.instructions
        )

    async def list_restarts_after(self, node: NodeStatus, seconds: float = 30) -> list[str]:
        self.agent.clear_history()
        self.node = node
        await self.agent.advance_time(seconds)
        return sorted(
            instruction.component
            for instruction in self.agent.instructions
            if isinstance(instruction, RestartContainer)
        )


@asynccontextmanager
async def start_worker() -> AsyncIterator[Worker]:
    async with run_agent("kubelet:1", "flannel:1") as agent:
        worker = Worker(agent)
        agent.prober.answer = worker.respond_to_probe
        await agent.assign(build_assignment(KUBELET, FLANNEL))
        await agent.until_healthy("kubelet", "flannel")
        assert await worker.list_restarts_after(REGISTERED) == []
        yield worker


def test_a_deleted_node_restarts_the_kubelet_and_then_flannel_once_each() -> None:
    async def main() -> None:
        async with start_worker() as worker:
            assert await worker.list_restarts_after(DELETED) == ["kubelet"]
            assert (await worker.agent.happenings.peek()).kind == "node-object-deleted"
            assert await worker.list_restarts_after(NodeStatus("second")) == [], "flannel needs the pod CIDR"
            assert await worker.list_restarts_after(NodeStatus("second", has_pod_cidr=True)) == ["flannel"]
            assert await worker.list_restarts_after(replace(REGISTERED, uid="second")) == []
            await worker.agent.until_healthy("kubelet", "flannel")
            assert await worker.list_restarts_after(DELETED) == ["kubelet"]

    run_virtual(main())


def test_flannel_is_restarted_if_its_node_was_recreated_before_the_agent_saw_the_annotations() -> None:
    async def main() -> None:
        async with start_worker() as worker:

            def recreate_node() -> None:
                worker.node = NodeStatus("third", has_pod_cidr=True)
                worker.after_annotation = lambda: None

            worker.after_annotation = recreate_node
            restarts = await worker.list_restarts_after(NodeStatus("second", has_pod_cidr=True), 60)
            assert worker.node.has_flannel_lease
            assert restarts.count("flannel") == 2

    run_virtual(main())


def test_a_starting_flannel_is_restarted_once_so_that_it_cannot_annotate_the_next_node_too_early() -> None:
    async def main() -> None:
        async with start_worker() as worker:
            worker.agent.prober.answer = lambda probe: (
                worker.respond_to_probe(probe) if probe == KUBELET.probe else ProbeResult(False)
            )
            assert await worker.list_restarts_after(replace(REGISTERED, has_flannel_lease=False)) == ["flannel"]
            assert await worker.list_restarts_after(DELETED) == ["flannel", "kubelet"]

    run_virtual(main())


def test_a_node_that_was_read_just_before_flannel_annotated_it_restarts_nothing() -> None:
    async def main() -> None:
        async with start_worker() as worker:
            overwritten = replace(REGISTERED, has_flannel_lease=False)
            worker.after_annotation = lambda: worker.earlier_reads.append(overwritten)
            assert await worker.list_restarts_after(overwritten, 60) == ["flannel"]

    run_virtual(main())


@pytest.mark.parametrize(
    ("node", "restarted"),
    [
        (replace(REGISTERED, uid="restored from a file"), ["flannel", "kubelet"]),
        (replace(REGISTERED, has_flannel_lease=False), ["flannel"]),
    ],
)
def test_a_recreated_or_overwritten_node_is_registered_again(node: NodeStatus, restarted: list[str]) -> None:
    async def main() -> None:
        async with start_worker() as worker:
            assert await worker.list_restarts_after(node) == restarted

    run_virtual(main())


@pytest.mark.parametrize(
    ("node", "restarted"), [(REGISTERED, []), (DELETED, ["kubelet"]), (NodeStatus("second", True), ["flannel"])]
)
def test_a_node_that_was_deleted_while_the_agent_was_down_heals(node: NodeStatus, restarted: list[str]) -> None:
    async def main() -> None:
        async with start_worker() as worker:
            await worker.agent.restart()
            assert await worker.list_restarts_after(node) == restarted

    run_virtual(main())


def test_a_kubelet_that_cannot_register_fails_instead_of_being_restarted_forever() -> None:
    async def main() -> None:
        async with start_worker() as worker:
            assert await worker.list_restarts_after(DELETED, 320) == ["kubelet"]
            await worker.agent.until_state("kubelet", TaskState.FAILED)

    run_virtual(main())


def test_a_kubelet_that_was_rolled_back_registers_again() -> None:
    async def main() -> None:
        async with start_worker() as worker:
            broken = replace(KUBELET, probe=replace(KUBELET.probe, port=1, start_timeout_ms=5000))
            worker.agent.prober.answer = lambda probe: (
                ProbeResult(False) if probe.port == 1 else worker.respond_to_probe(probe)
            )
            await worker.agent.assign(build_assignment(broken, FLANNEL, revision=2))
            await worker.agent.until_state("kubelet", TaskState.FAILED)
            assert await worker.list_restarts_after(REGISTERED) == []
            assert await worker.list_restarts_after(DELETED) == ["kubelet"]

    run_virtual(main())


def test_a_node_without_a_session_does_not_register_again_because_it_may_be_forgotten() -> None:
    async def main() -> None:
        async with start_worker() as worker:
            worker.agent.offline()
            assert await worker.list_restarts_after(DELETED) == []
            await worker.agent.online(revision=2)
            assert await worker.list_restarts_after(DELETED) == [], "revision 2 may be its removal"
            await worker.agent.online(revision=1)
            await worker.agent.until(lambda: bool(worker.agent.calls("stop")), 10)

    run_virtual(main())


def test_a_node_that_is_being_removed_does_not_register_again() -> None:
    async def main() -> None:
        async with start_worker() as worker:
            removal = Removal(RemovalKind.TASK, "kubelet", KUBELET.hash)
            await worker.agent.assign(replace(build_assignment(FLANNEL, revision=2), removals=(removal,)))
            assert await worker.list_restarts_after(DELETED) == []

    run_virtual(main())


def test_conditions_are_reported_and_restart_nothing() -> None:
    async def main() -> None:
        async with start_worker() as worker:
            agent = worker.agent
            for message, state in (("it applies", TaskState.UNHEALTHY), ("", TaskState.HEALTHY)):
                agent.loop.report_condition(ADMISSION, message)
                assert await worker.list_restarts_after(replace(REGISTERED, conditions={DISK_PRESSURE: message})) == []
                observations = [agent.get_observation(name, Subject.CONDITION) for name in (DISK_PRESSURE, ADMISSION)]
                assert [observation and (observation.state, observation.message) for observation in observations] == [
                    (state, message)
                ] * 2
                await agent.until_healthy("kubelet", "flannel")

            await agent.assign(build_assignment(revision=2))
            await agent.advance_time(1)
            assert agent.get_observation(DISK_PRESSURE, Subject.CONDITION) is None

    run_virtual(main())
