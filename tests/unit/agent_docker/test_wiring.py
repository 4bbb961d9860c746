"""The agent's parts can be created and closed, in an order in which none uses a later one too early."""

from __future__ import annotations

from contextlib import AsyncExitStack
from unittest.mock import AsyncMock

from fairlead_agent.config import parse_settings
from fairlead_agent.helm_releases.container import ContainerHelm
from fairlead_agent.supervisor import create_supervisor
from fairlead_agent.volumes.commands import VolumeCommands
from fairlead_agent.wiring import shared
from fairlead_agent.wiring.agent import build_agent, list_background_tasks


async def test_agent_is_built_with_its_connection_as_a_background_task(tmp_path, monkeypatch):
    monkeypatch.setattr(shared, "find_docker_root", AsyncMock(return_value="/var/lib/docker"))
    for owner in (VolumeCommands, ContainerHelm):
        monkeypatch.setattr(owner, "remove_leftovers", AsyncMock())
    state = tmp_path / "state"
    state.mkdir()
    settings = parse_settings("127.0.0.1:1", state, str(tmp_path), f"unix://{tmp_path}/docker.sock", "")
    async with AsyncExitStack() as exit_stack:
        agent = await build_agent(settings, exit_stack, create_supervisor())
        connect = list_background_tasks(agent)["controller connection"]
    assert (connect.func, connect.args) == (agent.connection.run, (agent.loop,))
    assert (state / "boots.json").exists()  # The boot is recorded without a session.
