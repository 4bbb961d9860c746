"""The controller requests host inspections from a real agent, over real gRPC."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from fairlead.agent.v1 import inspection_pb2, session_pb2
from fairlead_agent.inspection.host_inspection import StepRunner
from fairlead_controller.dispatch.inspections import parse_inspection_report
from fairlead_testing.agent.connected_agent import ConnectedAgent, run_connected_agent
from fairlead_testing.controller.api_server import run_idle_agent
from fairlead_testing.controller.fleet_server import FleetServer, run_fleet_server
from fairlead_wire.errors import Refused, Unreachable
from fairlead_wire.protocol.codec import to_message
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.inspection import InspectHost, Inspection, Listener
from fairlead_wire.reasons import Reason


async def _wait_for_node_id(server: FleetServer) -> str:
    await server.event("node-connected")
    (node,) = server.store.now(lambda repositories: repositories.nodes.all())
    return node.id


@pytest.mark.parametrize("ahead", [0.0, 3000.0, -3000.0])
async def test_inspection_returns_host_facts_and_clock_offset(tmp_path: Path, ahead: float) -> None:
    async with (
        run_fleet_server() as server,
        run_connected_agent(server.enrollment_endpoint, tmp_path, token=server.token(), ahead=ahead) as agent,
    ):
        result = await server.dispatch.inspections.inspect(await _wait_for_node_id(server), 10, InspectHost())
    assert result.inspection.facts == agent.host.host_facts
    assert abs(result.clock_offset - ahead) <= result.round_trip / 2 + 0.01
    assert 0 <= result.round_trip < 5


async def test_failed_inspection_is_reported_and_session_continues(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def fail_inspection(agent: ConnectedAgent, packets: object) -> Inspection:
        raise RuntimeError("unexpected failure")

    monkeypatch.setattr(ConnectedAgent, "inspect", fail_inspection)
    async with (
        run_fleet_server() as server,
        run_connected_agent(server.enrollment_endpoint, tmp_path, token=server.token()),
    ):
        node_id = await _wait_for_node_id(server)
        for _ in range(2):
            with pytest.raises(Refused, match="RuntimeError"):
                await server.dispatch.inspections.inspect(node_id, 10, InspectHost())
        assert len(server.events("node-connected")) == 1


@pytest.mark.parametrize(
    ("names", "taken"), [(["first", "second"], "first"), (["", "second"], "second"), (["", ""], "")]
)
async def test_inspection_without_a_hostname_is_retried_once(tmp_path, monkeypatch, names, taken) -> None:
    async def fake_inspect(agent: ConnectedAgent, packets: object) -> Inspection:
        return Inspection(Facts(names.pop(0)))

    monkeypatch.setattr(ConnectedAgent, "inspect", fake_inspect)
    async with (
        run_fleet_server() as server,
        run_connected_agent(server.enrollment_endpoint, tmp_path, token=server.token()),
    ):
        result = await server.dispatch.inspections.inspect(await _wait_for_node_id(server), 10, InspectHost())
    assert result.inspection.facts.hostname == taken


@pytest.mark.parametrize(("gaps", "left"), [([0], 0), ([2, 0], 0), ([2, 1], 1), ([1, 2], 1)])
async def test_incomplete_inspection_is_retried_and_the_fuller_one_is_used(tmp_path, monkeypatch, gaps, left) -> None:
    async def fake_inspect(agent: ConnectedAgent, packets: object) -> Inspection:
        return Inspection(Facts("web-1"), gaps=("routes: timed out",) * gaps.pop(0))

    monkeypatch.setattr(ConnectedAgent, "inspect", fake_inspect)
    async with (
        run_fleet_server() as server,
        run_connected_agent(server.enrollment_endpoint, tmp_path, token=server.token()),
    ):
        result = await server.dispatch.inspections.inspect(await _wait_for_node_id(server), 10, InspectHost())
    assert (len(result.inspection.gaps), gaps) == (left, [])


async def test_slow_server_is_inspected_again_with_longer_timeouts(tmp_path, monkeypatch) -> None:
    """The step needs twice its timeout. The event loop runs timers in order, so load cannot change the outcome."""

    async def inspect_slowly(agent: ConnectedAgent, request: InspectHost) -> Inspection:
        loop, steps = asyncio.get_running_loop(), StepRunner(60)
        facts = loop.create_future()
        loop.call_later(0.5, lambda: facts.done() or facts.set_result(Facts("web-1")))
        result = await steps.run_step("system information", facts, Facts(""), max_seconds=0.25)
        return Inspection(result, gaps=steps.list_failures())

    monkeypatch.setattr(ConnectedAgent, "inspect", inspect_slowly)
    async with (
        run_fleet_server() as server,
        run_connected_agent(server.enrollment_endpoint, tmp_path, token=server.token()),
    ):
        result = await server.dispatch.inspections.inspect(await _wait_for_node_id(server), 10, InspectHost())
    assert (result.inspection.facts.hostname, result.inspection.gaps) == ("web-1", ())


async def test_inspection_waits_for_a_reconnecting_agent() -> None:
    async with run_fleet_server() as server:
        async with run_idle_agent(server, "web-1") as agent:
            pass
        inspecting = asyncio.create_task(server.dispatch.inspections.inspect("id-web-1", 10, InspectHost()))
        async with agent.session() as session, asyncio.timeout(10):
            await session.hello(agent.facts)
            while not (message := await session.receive()).HasField("instruction"):
                pass
            await session.send_result(message.instruction, session_pb2.InstructionResult(error="seen"))
            with pytest.raises(Refused, match="seen"):
                await inspecting


async def test_inspection_without_a_session_fails() -> None:
    async with run_fleet_server() as server:
        with pytest.raises(Unreachable) as caught:
            await server.dispatch.inspections.inspect("id-none", 10, InspectHost())
    assert caught.value.reason == Reason.NODE_AWAY


async def test_inspection_times_out_if_the_agent_does_not_respond() -> None:
    async with run_fleet_server() as server, run_idle_agent(server, "web-1") as agent:
        agent.deaf = True
        with pytest.raises(Unreachable) as caught:
            await server.dispatch.inspections.inspect("id-web-1", 0.1, InspectHost())
    assert caught.value.reason == Reason.NODE_OVERDUE


def test_clock_offset_excludes_the_round_trip_time() -> None:
    inspection = Inspection(Facts("web-1"), listeners=(Listener("tcp", "::", 6443),))
    report = inspection_pb2.InspectionReport(
        received_ms=1_010_200, sent_ms=1_013_200, inspection=to_message(inspection, inspection_pb2.Inspection)
    )
    result = parse_inspection_report(report, requested_at=1_000.0, responded_at=1_003.4)
    assert result.inspection == inspection
    assert result.clock_offset == pytest.approx(10.0)
    assert result.round_trip == pytest.approx(0.4)
