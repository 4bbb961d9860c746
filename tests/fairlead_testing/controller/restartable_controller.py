"""The complete controller in the test's event loop, with a database on disk, real agents and the real CLI."""

from __future__ import annotations

import asyncio
import io
import json
import os
import time
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack, asynccontextmanager, redirect_stderr, redirect_stdout
from dataclasses import replace
from pathlib import Path
from typing import Any

from structlog.testing import capture_logs

from fairlead.client import contexts
from fairlead.client.clients import AsyncClient
from fairlead_agent.identity.store import IdentityStore
from fairlead_cli.main import main
from fairlead_controller.process import setup
from fairlead_controller.process.serve import run_controller
from fairlead_controller.wiring.config import ServeConfig
from fairlead_controller.wiring.ports import Clock
from fairlead_testing.agent.connected_agent import ConnectedAgent
from fairlead_testing.agent.fake_runtime import FakeRuntime
from fairlead_testing.controller.cli_runner import CliResult
from fairlead_testing.ports import reserve_port
from fairlead_wire.protocol.agent_files import Identity
from fairlead_wire.protocol.facts import Capability

TIMEOUT_SECONDS = 60.0
CAPABILITIES = tuple(capability.value for capability in Capability)


async def wait_until(condition: Callable[[], Any]) -> None:
    """Poll a function or coroutine function until its result is true."""
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while not (await result if asyncio.iscoroutine(result := condition()) else result):  # noqa: ASYNC110
            await asyncio.sleep(0.05)


class RestartableController:
    """A controller whose first user is `admin`. `directory` must be the CLI's configuration directory."""

    def __init__(self, directory: Path, registry: Path | None = None) -> None:
        self.directory, self.clock = directory, Clock(time.time, os.urandom)
        self.config = ServeConfig(
            directory / "data", "127.0.0.1", reserve_port(), reserve_port(), registry, reserve_port()
        )
        self.agents: dict[str, ConnectedAgent] = {}
        self._stack = AsyncExitStack()

    async def init(self) -> None:
        endpoints = setup.FleetEndpoints("127.0.0.1", self.config.enroll_port, self.config.fleet_port)
        key, admin = setup.get_default_key_source(self.config.data_dir), self._build_request("admin", "admin")
        admin.context_file.parent.mkdir(parents=True)
        await setup.init_fleet(self.config.data_dir, endpoints, key, admin, self.clock)

    async def start(self) -> None:
        await self._stack.enter_async_context(run_controller(self.config, None, self.clock))

    async def stop(self) -> None:
        await self._stack.aclose()

    async def restart(self) -> None:
        await self.stop()
        await self.start()

    async def add_user(self, name: str, role: str) -> None:
        """Create the context `name`, like `fairlead-controller admin-cert`."""
        await setup.issue_user_context(self.config.data_dir, self._build_request(name, role), self.clock)

    def _build_request(self, name: str, role: str) -> setup.ContextRequest:
        return setup.ContextRequest(setup.make_user_principal(name, role), self.get_context_path(name))

    def get_context_path(self, name: str = "admin") -> Path:
        return self.directory / "contexts" / f"{name}.json"

    def load_context(self, name: str = "admin") -> contexts.Context:
        return contexts.load(self.get_context_path(name))

    def connect(self, name: str = "admin") -> AsyncClient:
        return AsyncClient(self.get_context_path(name))

    async def cli(self, *arguments: str, user: str = "admin") -> CliResult:
        """Run the CLI in a thread, with the context of `user`. The controller's log is kept out of the output."""
        out, err = io.StringIO(), io.StringIO()
        with capture_logs(), redirect_stdout(out), redirect_stderr(err):
            code = await asyncio.to_thread(main, ("--context", user, *arguments))
        return CliResult(code, out.getvalue(), err.getvalue())

    async def read_json(self, *arguments: str, user: str = "admin") -> Any:
        result = await self.cli(*arguments, "-o", "json", user=user)
        assert result.code == 0, result
        return json.loads(result.out)

    async def add_agent(self, name: str, capabilities: tuple[str, ...] = CAPABILITIES) -> ConnectedAgent:
        """Enroll a server and wait until its agent is connected."""
        agent = ConnectedAgent(f"127.0.0.1:{self.config.enroll_port}", self.directory / name, FakeRuntime(()))
        agent.host.host_facts = replace(
            agent.host.host_facts, hostname=name, machine_id=f"machine-{name}", capabilities=capabilities
        )
        async with self.connect() as client:
            agent.write_token((await client.tokens.create_token()).secret)
        self.agents[name] = agent
        agent.start()
        await wait_until(lambda: self.count_events("node-connected", name))
        return agent

    async def count_events(self, kind: str, node: str = "") -> int:
        async with self.connect() as client:
            events = (await client.events.list_events(page_size=1000)).events
        return sum(event.kind == kind and event.node.endswith(node) for event in events)

    def load_identity(self, name: str) -> Identity:
        identity = IdentityStore(self.agents[name].state).load()
        assert identity is not None
        return identity


@asynccontextmanager
async def run_restartable_controller(
    directory: Path, registry: Path | None = None
) -> AsyncIterator[RestartableController]:
    """Create a fleet and run its controller for the duration of the block."""
    controller = RestartableController(directory, registry)
    await controller.init()
    await controller.start()
    try:
        yield controller
    finally:
        for agent in controller.agents.values():
            await agent.stop()
        await controller.stop()
