"""A command waits for a slow node and names that node. It does not wait as long for a controller that hangs."""

from __future__ import annotations

import asyncio
import threading
from typing import Any

import pytest

from fairlead_controller.dispatch.slow_nodes import SlowNodes
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.fake_agent import FakeAgent


def test_node_check_waits_for_a_slow_node(
    beside: ThreadedServer, fairlead: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    execute = FakeAgent._execute_instruction

    async def execute_slowly(*arguments: Any) -> None:
        await asyncio.sleep(0.6)
        await execute(*arguments)

    monkeypatch.setattr(FakeAgent, "_execute_instruction", execute_slowly)
    monkeypatch.setattr(SlowNodes, "is_slow", lambda self, node_id: True)
    monkeypatch.setattr("fairlead_controller.api.actions.preflight.INSPECT_TIMEOUT_SECONDS", 0.5)
    monkeypatch.setattr("fairlead_controller.dispatch.instructions.NOTICE_SECONDS", 0.0)
    beside.agent("lab-1")
    result = fairlead("node", "check", "lab-1")
    assert result.code == 0
    assert result.err.count("lab-1") == 1


def test_long_call_fails_if_the_controller_hangs(
    beside: ThreadedServer, fairlead: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    """gRPC's own threads still respond to keepalive pings while the controller's event loop is blocked."""
    execute = FakeAgent._execute_instruction
    has_returned = threading.Event()

    async def block_event_loop(*arguments: Any) -> None:
        has_returned.wait(20)
        await execute(*arguments)

    beside.agent("lab-1")
    monkeypatch.setattr(FakeAgent, "_execute_instruction", block_event_loop)
    monkeypatch.setattr("fairlead.client.connection.HEALTH_CHECK_SECONDS", 0.05)
    monkeypatch.setattr("fairlead.client.connection.HUNG_SECONDS", 1.0)
    result = fairlead("node", "check", "lab-1")
    has_returned.set()
    assert result.code != 0
    assert "did not respond" in result.err


def test_long_call_continues_while_the_controller_responds(
    beside: ThreadedServer, fairlead: Run, monkeypatch: pytest.MonkeyPatch
) -> None:
    execute = FakeAgent._execute_instruction

    async def execute_slowly(*arguments: Any) -> None:
        await asyncio.sleep(2.5)
        await execute(*arguments)

    beside.agent("lab-1")
    monkeypatch.setattr(FakeAgent, "_execute_instruction", execute_slowly)
    monkeypatch.setattr("fairlead.client.connection.HEALTH_CHECK_SECONDS", 0.05)
    monkeypatch.setattr("fairlead.client.connection.HUNG_SECONDS", 2.0)
    assert fairlead("node", "check", "lab-1").code == 0
