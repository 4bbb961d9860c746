"""Runs real controller processes that share a PostgreSQL database, each on its own loopback address."""

from __future__ import annotations

import asyncio
import http.client
import time
from collections.abc import Sequence
from contextlib import closing
from pathlib import Path

import grpc

from fairlead_controller.store import opening
from fairlead_controller.store.key_sources import KEY_FILE
from fairlead_testing.controller.agent_swarm import SwarmAgent, enroll_swarm
from fairlead_testing.controller.process import TIMEOUT_SECONDS, ControllerProcess
from fairlead_testing.ports import reserve_port
from fairlead_wire.security.channels import open_channel

POLL_SECONDS = 0.02


class ControllerGroup:
    """A new fleet with one controller per name. All use the same ports and shared directory. None is started."""

    def __init__(self, directory: Path, url_file: Path, names: Sequence[str] = ("a", "b"), *args: str) -> None:
        self.directory, self.url_file, self.health_port = directory, url_file, reserve_port()
        self._args = args
        self._ports = {"enroll_port": reserve_port(), "fleet_port": reserve_port(), "registry_port": reserve_port()}
        self.members: list[ControllerProcess] = []
        for name in names:
            self.add_member(name)

    def add_member(self, name: str) -> ControllerProcess:
        """Add a controller with an empty data directory, without starting it. The first one creates the fleet."""
        number = len(self.members)
        directory, host = self.directory / f"controller-{number}", f"127.0.0.{number + 2}"
        directory.mkdir()
        args = ("--name", name, "--advertise-address", host, "--health-port", str(self.health_port), *self._args)
        args += ("--shared-dir", str(self.directory / "shared"))
        if self.members:
            args += ("--key-file", str(self.members[0].data / KEY_FILE))
        member = ControllerProcess(
            directory,
            args,
            fleet_port=self._ports["fleet_port"],
            registry_port=self._ports["registry_port"],
            url_file=self.url_file,
            host=host,
            enroll_port=self._ports["enroll_port"],
            creates_fleet=not self.members,
        )
        self.members.append(member)
        return member

    @property
    def target(self) -> str:
        """A gRPC target with the addresses of all controllers. It behaves like a DNS name with several records."""
        return "ipv4:" + ",".join(f"{member.host}:{member.fleet_port}" for member in self.members)

    @property
    def context_file(self) -> Path:
        return self.members[0].directory / "admin.json"

    def channel(self, member: ControllerProcess | None = None) -> grpc.aio.Channel:
        """Open an admin's channel to one controller, or to whichever accepts the connection."""
        target = f"{member.host}:{member.fleet_port}" if member else self.target
        return open_channel(target, self.members[0].credentials())

    async def enroll_agents(self, count: int, cluster: str = "") -> list[SwarmAgent]:
        """Enroll simulated agents that connect to any controller. No controller may be running."""
        store = await asyncio.to_thread(opening.open_exclusive, opening.locate_database(self.members[0].data))
        try:
            agents = await enroll_swarm(store, count, lambda _: cluster)
        finally:
            await store.close()
        for agent in agents:
            agent.endpoint = self.target
        return agents

    async def start(self) -> None:
        """Start the first controller as the leader, and then the others as standbys."""
        for member in self.members:
            member.start()
            await asyncio.to_thread(member.wait_for_log, "serving" if member is self.members[0] else "standing by")

    async def fetch_health(self, member: ControllerProcess, path: str = "/healthz") -> tuple[int, str]:
        """Return the HTTP status and body from a controller's health port. The status is 0 without a response."""

        def fetch() -> tuple[int, str]:
            try:
                with closing(http.client.HTTPConnection(member.host, self.health_port, timeout=5)) as connection:
                    connection.request("GET", path)
                    response = connection.getresponse()
                    return response.status, response.read().decode()
            except (OSError, http.client.HTTPException):
                return 0, ""

        return await asyncio.to_thread(fetch)

    async def wait_for_leader(self, *candidates: ControllerProcess) -> ControllerProcess:
        """Wait until /healthz reports one of the candidates as the leader, and return it. Default: all controllers."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while time.monotonic() < deadline:
            for member in candidates or self.members:
                if (await self.fetch_health(member))[0] == http.HTTPStatus.OK:
                    return member
            await asyncio.sleep(POLL_SECONDS)
        raise TimeoutError(f"No controller became the leader within {TIMEOUT_SECONDS:.0f} s.")

    def close(self) -> None:
        """Kill all controllers."""
        for member in self.members:
            member.close()
