"""Runs a temporary etcd and API server on a copy of a snapshot, and removes them again.

The containers share a network namespace that has only a loopback interface. The caller supplies the tasks to imitate,
so a sandbox can also run other versions than the live cluster.
"""

from __future__ import annotations

import asyncio
import shutil
from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from fairlead_agent.config import ETCD_DIRECTORY
from fairlead_agent.effects import HostFailure, Policy
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.http_client import HttpClient, read_status
from fairlead_agent.runtime.temporary import MIN_CPU_SHARES, TEMPORARY_LABEL, ProcessState, TemporaryRuntime
from fairlead_agent.verification import tasks
from fairlead_agent.verification.capacity import MemoryLimits, choose_memory_limits, measure_capacity
from fairlead_agent.verification.credentials import SandboxCredentials, write_credentials
from fairlead_agent.verification.failures import explain_exit
from fairlead_agent.verification.private_http import PrivateHttpClient
from fairlead_wire.protocol.task import TaskSpec

SCRATCH_DIRECTORY = f"{ETCD_DIRECTORY}/sandbox"
OWNER = "sandbox"
MIN_POLL_SECONDS = 0.03
MAX_POLL_SECONDS = 0.5
LOG_LINES = 30
FULL_LOG_LINES = 600
"""A program may print its usage after an error in a flag."""


@dataclass(frozen=True)
class Server:
    """A container that the caller of `Sandbox.start_server` monitors and stops, and a client for its port."""

    container_id: str
    client: PrivateHttpClient


class Sandbox:
    """The temporary containers and the scratch directory of a node. Only one caller may use them at a time.

    The methods have no overall deadline. They raise `SnapshotUnusable`, `HostFailure`, `RuntimeFailure` or `OSError`.
    `owner` is part of the containers' names and labels.
    """

    def __init__(
        self,
        runtime: TemporaryRuntime,
        paths: HostPaths,
        policy: Policy,
        scratch: str = SCRATCH_DIRECTORY,
        owner: str = OWNER,
    ) -> None:
        self._runtime = runtime
        self._paths = paths
        self._policy = policy
        self._scratch = scratch
        self._owner = owner
        self._cpu_shares = MIN_CPU_SHARES
        self._servers: dict[str, str] = {}
        self._clients: list[PrivateHttpClient] = []

    @property
    def scratch(self) -> str:
        """The host path of the scratch directory."""
        return self._scratch

    def resolve(self, path: str) -> Path:
        """Return the path at which the agent sees a host path."""
        return self._paths.resolve(path)

    async def prepare(self, snapshot: str, with_apiserver: bool, cpu_shares: int = MIN_CPU_SHARES) -> MemoryLimits:
        """Check that the node has the capacity for a snapshot file, and create an empty scratch directory."""
        if refusal := self._policy.find_file_refusal(self._scratch):
            raise HostFailure(refusal)
        await self.remove()
        self._cpu_shares = cpu_shares
        return await asyncio.to_thread(self._prepare_directory, snapshot, with_apiserver)

    async def start_etcd(
        self, etcd: TaskSpec, snapshot: str, memory_bytes: int, flags: tuple[str, ...] = ()
    ) -> HttpClient:
        """Restore a snapshot file, start etcd on the data, and return a client as soon as etcd is ready.

        `flags` are added to the sandbox's own.
        """
        restore = await self._create(tasks.build_restore_task(etcd, snapshot, self._scratch, memory_bytes))
        await self._runtime.start(restore)
        server = await self._create(tasks.build_etcd_task(etcd, self._scratch, memory_bytes, flags))
        await self.wait_until(lambda: self._has_succeeded(tasks.ETCDUTL, restore))
        await self._start_server(tasks.ETCD, server)
        client = await self._connect(tasks.ETCD_PORT)
        await self.wait_until(lambda: _responds(client, "/version"))
        return client

    async def start_apiserver(
        self, apiserver: TaskSpec, memory_bytes: int, encryption_config: bytes = b""
    ) -> HttpClient:
        """Start an API server on the sandbox's etcd, and return a client as soon as the server responds.

        The server may never become ready, because its informers cannot sync if an object is damaged.
        """
        directory = self._paths.resolve(f"{self._scratch}/{tasks.CREDENTIALS_DIRECTORY}")
        credentials = await asyncio.to_thread(write_credentials, directory, encryption_config)
        task = tasks.build_apiserver_task(apiserver, self._scratch, memory_bytes, bool(encryption_config))
        await self._start_server(tasks.APISERVER, await self._create(task, network_of=self._servers[tasks.ETCD]))
        client = await self._connect(tasks.APISERVER_PORT, credentials)
        await self.wait_until(lambda: _responds(client, "/version"))
        return client

    async def start_server(self, task: TaskSpec, port: int, credentials: SandboxCredentials) -> Server:
        """Start a container in the network namespace of the sandbox's etcd, without waiting for it."""
        container_id = await self._create(task, network_of=self._servers[tasks.ETCD])
        await self._runtime.start(container_id)
        return Server(container_id, await self._connect(port, credentials))

    async def stop_server(self, server: Server) -> None:
        """Remove a container, so that its name and port can be used again."""
        server.client.close()
        await self._runtime.remove(server.container_id)

    async def inspect(self, server: Server | None = None) -> ProcessState | None:
        """Return the state of a server or, by default, of the sandbox's etcd. Return None if etcd was not started."""
        container_id = server.container_id if server else self._servers.get(tasks.ETCD)
        return await self._runtime.inspect_process(container_id) if container_id else None

    async def read_log(self, server: Server | None = None) -> str:
        """Return the end of the log of a server or, by default, of the sandbox's etcd."""
        return await self._runtime.logs(server.container_id if server else self._servers[tasks.ETCD], FULL_LOG_LINES)

    async def wait_until(self, condition: Callable[[], Awaitable[bool]]) -> None:
        """Poll a condition until it is true, or until a server of the sandbox exits."""
        delay = MIN_POLL_SECONDS
        while not await condition():
            await self.require_running()
            await asyncio.sleep(delay)
            delay = min(delay * 1.15, MAX_POLL_SECONDS)

    async def require_running(self) -> None:
        """Raise the reason if a server of the sandbox has exited."""
        for program, container_id in self._servers.items():
            await self._require_pid(program, container_id)

    async def remove(self) -> None:
        """Remove the containers and the scratch directory, including those that an earlier process left behind."""
        for client in self._clients:
            client.close()
        self._clients = []
        self._servers = {}
        try:
            await self._runtime.remove_labelled(f"{TEMPORARY_LABEL}={self._owner}")
        finally:
            if not self._policy.find_file_refusal(self._scratch):
                with suppress(FileNotFoundError):
                    await asyncio.to_thread(shutil.rmtree, self._paths.locate(self._scratch))

    def _prepare_directory(self, snapshot: str, with_apiserver: bool) -> MemoryLimits:
        directory = self._paths.locate(self._scratch)
        snapshot_bytes = self._paths.resolve(snapshot).stat().st_size
        limits = choose_memory_limits(measure_capacity(directory.parent), snapshot_bytes, with_apiserver)
        directory.mkdir(mode=0o700)
        (directory / tasks.DATA_DIRECTORY).mkdir(mode=0o700)
        return limits

    async def _create(self, task: TaskSpec, network_of: str = "") -> str:
        if refusal := self._policy.find_task_refusal(task):
            raise HostFailure(refusal)
        return await self._runtime.create_temporary(task, self._owner, network_of, self._cpu_shares)

    async def _start_server(self, program: str, container_id: str) -> None:
        await self._runtime.start(container_id)
        self._servers[program] = container_id

    async def _connect(self, port: int, credentials: SandboxCredentials | None = None) -> PrivateHttpClient:
        """Return a client for a port in the sandbox's network namespace, which belongs to its etcd."""
        client = PrivateHttpClient(port, credentials)
        self._clients.append(client)
        await client.enter_network(await self._require_pid(tasks.ETCD, self._servers[tasks.ETCD]))
        return client

    async def _require_pid(self, program: str, container_id: str) -> int:
        state = await self._runtime.inspect_process(container_id)
        if not state.pid:
            raise explain_exit(program, state, await self._runtime.logs(container_id, LOG_LINES))
        return state.pid

    async def _has_succeeded(self, program: str, container_id: str) -> bool:
        state = await self._runtime.inspect_process(container_id)
        if not state.pid and state.exit_code:
            raise explain_exit(program, state, await self._runtime.logs(container_id, LOG_LINES))
        return not state.pid


async def _responds(client: HttpClient, target: str) -> bool:
    return await read_status(client, target) == 200
