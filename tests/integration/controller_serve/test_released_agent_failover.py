"""The agent of release 19ac166 fails over through one address, and runs after a rollback of a moved agent."""

from __future__ import annotations

import asyncio
import os
import socket
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from pathlib import Path

import pytest

from fairlead_testing.controller.gateway import Gateway
from fairlead_testing.controller.restartable_controller import (
    RestartableController,
    run_restartable_controller,
    wait_until,
)
from fairlead_testing.ports import reserve_port

pytestmark = pytest.mark.slow
RELEASE = "19ac166"
PROGRAM = """
import asyncio, pathlib, sys
from fairlead_testing.connected_agent import connected

async def main():
    async with connected(sys.argv[1], pathlib.Path(sys.argv[2])):
        await asyncio.Future()

asyncio.run(main())
"""


@pytest.fixture(scope="module")
def release(tmp_path_factory: pytest.TempPathFactory) -> Path:
    """The directory with the release's source code."""
    directory, command = tmp_path_factory.mktemp("release"), ["git", "archive", RELEASE]
    archive = subprocess.run(command, cwd=Path(__file__).parents[3], capture_output=True, check=False, timeout=60)
    if archive.returncode:
        pytest.skip(f"the Git history does not have {RELEASE}")
    subprocess.run(["tar", "-x", "-C", directory], input=archive.stdout, check=True, timeout=60)
    return directory


@pytest.fixture
async def fleet(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[RestartableController]:
    monkeypatch.setenv("FAIRLEAD_CONFIG", str(tmp_path))
    async with run_restartable_controller(tmp_path) as controller:
        yield controller


@asynccontextmanager
async def _run_released_agent(release: Path, endpoint: str, state: Path) -> AsyncIterator[None]:
    path = os.pathsep.join(str(release / name) for name in ("proto", "agent", "controller", "cli", "tests"))
    process = await asyncio.create_subprocess_exec(
        sys.executable, "-c", PROGRAM, endpoint, str(state), cwd=release, env=os.environ | {"PYTHONPATH": path}
    )
    try:
        yield
    finally:
        if process.returncode is None:
            process.kill()
        await process.wait()


async def _wait_for_sessions(fleet: RestartableController, count: int) -> None:
    async def has_enough() -> bool:
        return await fleet.count_events("node-connected") >= count

    await wait_until(has_enough)


async def test_released_agent_fails_over_through_one_dns_name(release: Path, fleet: RestartableController) -> None:
    port, state = reserve_port(), fleet.directory / "old"
    try:
        socket.create_server(("::1", port), family=socket.AF_INET6).close()
    except OSError:
        pytest.skip("localhost has no second IP address")
    await fleet.read_json("fleet", "set-endpoints", f"localhost:{port}")
    state.mkdir()
    async with fleet.connect() as client:
        (state / "join").write_text((await client.tokens.create_token()).secret)
    routes = {port: fleet.config.fleet_port}
    async with Gateway("::1", routes) as first, Gateway("127.0.0.1", routes) as second:
        await first.freeze()
        await second.serve()
        async with _run_released_agent(release, f"localhost:{fleet.config.enroll_port}", state):
            await _wait_for_sessions(fleet, 1)
            await second.close()
            await first.serve()
            await _wait_for_sessions(fleet, 2)
            assert (await fleet.read_json("fleet", "endpoints"))["nodes"][0]["state"] == "agent_too_old"


async def test_rolled_back_agent_uses_the_load_balancer_that_the_fleet_moved_to(
    release: Path, fleet: RestartableController
) -> None:
    agent, port = await fleet.add_agent("web-1"), reserve_port()
    async with Gateway("127.0.0.2", {port: fleet.config.fleet_port}) as balancer:
        await balancer.serve()
        await fleet.read_json("fleet", "set-endpoints", balancer.format_address(port))
        await wait_until(lambda: fleet.load_identity("web-1").fleet_endpoint == balancer.format_address(port))
        await agent.stop()
        sessions = await fleet.count_events("node-connected")
        async with _run_released_agent(release, agent.endpoint, agent.state):
            await _wait_for_sessions(fleet, sessions + 1)
            await fleet.restart()  # the load balancer has no backend until the next leader serves
            await _wait_for_sessions(fleet, sessions + 2)
