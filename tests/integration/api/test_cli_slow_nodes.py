"""A command that waits for a slow node names that node, and succeeds."""

from __future__ import annotations

import asyncio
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
