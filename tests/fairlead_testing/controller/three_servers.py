"""A fleet whose controller can run on any of its servers. Server N is node web-N, with the address 127.0.0.N."""

from __future__ import annotations

import asyncio
import base64
import shutil
from dataclasses import replace
from importlib.metadata import version
from pathlib import Path

from fairlead.client.clients import AsyncClient
from fairlead.client.endpoints import pin_context
from fairlead_agent.identity.store import IdentityStore
from fairlead_controller.process.serve import serve_until_stopped
from fairlead_controller.process.takeover.restore import take_over
from fairlead_testing.agent.connected_agent import ConnectedAgent
from fairlead_testing.agent.fake_runtime import FakeRuntime
from fairlead_testing.controller.restartable_controller import CAPABILITIES, RestartableController, wait_until
from fairlead_testing.install_servers import build_server
from fairlead_wire.errors import Unreachable


class ThreeServers:
    """Real controllers and agents on loopback addresses. The first controller runs on server 1."""

    def __init__(self, directory: Path) -> None:
        self.first = RestartableController(directory)
        self.agents: dict[int, ConnectedAgent] = {}
        self.controllers: dict[int, asyncio.Task[str]] = {}
        self._stops: dict[int, asyncio.Event] = {}

    def get_data_dir(self, number: int) -> Path:
        return self.first.config.data_dir if number == 1 else self.first.directory / f"data-{number}"

    def connect(self, number: int) -> AsyncClient:
        endpoint = f"127.0.0.{number}:{self.first.config.fleet_port}"
        return AsyncClient(replace(pin_context(self.first.load_context(), endpoint), file=""))

    async def read_fleet(self, number: int):
        async with self.connect(number) as client:
            try:
                return (await client.fleet.get_fleet()).fleet
            except Unreachable:
                return None

    async def start_controller(self, number: int) -> None:
        """Start a controller, and wait until it serves or has found its replacement."""
        config = replace(self.first.config, data_dir=self.get_data_dir(number), listen=f"127.0.0.{number}")
        self._stops[number] = asyncio.Event()
        task = asyncio.create_task(serve_until_stopped(config, None, self.first.clock, self._stops[number]))
        self.controllers[number] = task

        async def has_started():
            try:
                _, writer = await asyncio.open_connection(config.listen, config.fleet_port)
            except OSError:
                return task.done() and task.result()
            writer.close()
            return True

        await wait_until(has_started)

    async def stop_controller(self, number: int) -> None:
        self._stops[number].set()
        await self.controllers.pop(number)

    async def add_node(self, number: int) -> None:
        name = f"web-{number}"
        endpoint = f"127.0.0.1:{self.first.config.enroll_port}"
        agent = ConnectedAgent(endpoint, self.first.directory / name, FakeRuntime(()), stores_copies=True)
        agent.host.host_facts = replace(
            agent.host.host_facts,
            hostname=name,
            machine_id=name,
            address=f"127.0.0.{number}",
            capabilities=CAPABILITIES,
            keeps_addons=True,
        )
        async with self.connect(1) as client:
            agent.write_token((await client.tokens.create_token()).secret)
        self.agents[number] = agent
        agent.start()
        await self.wait_for_agents(1, len(self.agents))

    async def wait_for_agents(self, number: int, count: int) -> None:
        async def are_connected():
            return (await self.read_fleet(number)).connected_nodes == count

        await wait_until(are_connected)

    def list_copies(self, number: int) -> list[Path]:
        return sorted(self.agents[number].state.glob("copies/*/controller/*.enc"))

    async def make_change(self, user: str, *holders: int, on: int = 1) -> None:
        """Invite a user, and wait until the holders have a backup with that change."""
        async with self.connect(on) as client:
            await client.people.invite_person(name=f"people/{user}", role="viewer")
            event_id = max(event.id for event in (await client.events.list_events(page_size=1000)).events)
            prefix = f"{(await client.fleet.get_fleet()).fleet.generation:04}-{event_id:010}"
        await wait_until(lambda: all(any(path.name > prefix for path in self.list_copies(n)) for n in holders))

    async def destroy(self, number: int) -> None:
        await self.agents[number].stop()
        await self.stop_controller(number)

    def copy_key(self, number: int) -> None:
        if number != 1:
            self.get_data_dir(number).mkdir(exist_ok=True)
            shutil.copy(self.get_data_dir(1) / "seal.key", self.get_data_dir(number))

    async def take_over(self, number: int) -> None:
        self.copy_key(number)
        await take_over(self.get_data_dir(number), self.agents[number].state, None, "", self.first.clock, print)
        await self.start_controller(number)

    async def close(self) -> None:
        for agent in self.agents.values():
            await agent.stop()
        for number in list(self.controllers):
            await self.stop_controller(number)


class SurvivorHost:
    """Replaces SSH and the shell functions for one of the servers. The CLI calls it from other threads."""

    local_address = client_address = target = ""

    def __init__(self, servers: ThreeServers, number: int) -> None:
        self.name = f"web-{number}"
        self._servers = servers
        self._number = number
        self._state = servers.agents[number].state
        self._loop = asyncio.get_running_loop()

    def inspect(self):
        identity = IdentityStore(self._state).load()
        facts = {"node_id": identity.node_id, "node_fleet": identity.fleet_id, "addresses": f"127.0.0.{self._number}"}
        if self._number in self._servers.controllers:
            facts |= {"has_database": 1, "is_takeover_unfinished": 1, "controller_fleet": self.read("read_fleet")}
        return build_server(self._number, self, agent_state="running", **facts)

    def read(self, function, *arguments):
        if function == "read_fleet":
            fleet = self._run(self._servers.read_fleet(self._number))
            return f"{fleet.id} {fleet.generation}{fleet.lineage} {fleet.fleet_endpoint}"
        if function == "print_takeover_facts":
            copies = " ".join(path.name for path in self._servers.list_copies(self._number))
            endpoints = base64.b64encode((self._state / "endpoints.json").read_bytes()).decode()
            return f"copies={copies}\nversions={version('fairlead')}\nendpoints={endpoints}"
        if function in ("print_network", "find_source_address"):
            return ""
        return {"list_listening_ports": str(self._servers.first.config.fleet_port)}[function]

    def change(self, report, function, *arguments, write_input=None):
        if function == "take_over":
            if self._number in self._servers.controllers:
                self._run(self._servers.stop_controller(self._number))
            self._run(self._servers.take_over(self._number))
        return "0"

    def _run(self, coroutine):
        return asyncio.run_coroutine_threadsafe(coroutine, self._loop).result(120)
