"""Runs the test controller of `fleet_server` with the user API, in the current event loop or in a thread."""

from __future__ import annotations

import asyncio
import threading
from collections.abc import AsyncIterator, Callable, Coroutine, Iterable, Iterator
from concurrent.futures import Future
from contextlib import AbstractAsyncContextManager, AsyncExitStack, asynccontextmanager, contextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any, TypeVar

import grpc
from grpc_health.v1 import health, health_pb2_grpc
from grpc_reflection.v1alpha import reflection

from fairlead.agent.v1 import session_pb2
from fairlead_cli.local_state import contexts
from fairlead_controller.concurrency.feed import ChangeFeed
from fairlead_controller.model.node import Node
from fairlead_controller.process.api_server import add_api_services
from fairlead_controller.store.port import Repositories
from fairlead_testing.controller.fake_agent import FakeAgent, report_all_healthy
from fairlead_testing.controller.fleet_server import FleetServer, run_fleet_server
from fairlead_testing.controller.tcp_proxy import TcpProxy
from fairlead_wire.protocol.assignment import Assignment, Observation
from fairlead_wire.protocol.facts import Capability, Facts
from fairlead_wire.protocol.inspection import Inspection
from fairlead_wire.protocol.usage import Usage
from fairlead_wire.security.channels import Credentials, open_channel
from fairlead_wire.security.identity import Role

T = TypeVar("T")
Report = Callable[[Assignment], Iterable[Observation]]
TIMEOUT_SECONDS = 20.0


def _add_user_services(listener: grpc.aio.Server, server: FleetServer) -> None:
    add_api_services(listener, server.deps, server.site)
    health_pb2_grpc.add_HealthServicer_to_server(health.aio.HealthServicer(), listener)
    reflection.enable_server_reflection(["fairlead.api.v1.ClusterService", reflection.SERVICE_NAME], listener)


@asynccontextmanager
async def run_api_server(server: FleetServer | None = None) -> AsyncIterator[FleetServer]:
    """Run a test controller with the user API for the duration of the block."""
    async with run_fleet_server(server, _add_user_services) as controller:
        yield controller


@asynccontextmanager
async def open_user_channel(
    server: FleetServer, role: Role = Role.ADMIN, name: str = "anna", **options
) -> AsyncIterator[grpc.aio.Channel]:
    """Open a gRPC channel that authenticates as a user with the given role."""
    async with open_channel(server.fleet_endpoint, server.authority.issue_user(name, role, **options)) as channel:
        yield channel


def add_ready_node(server: FleetServer, name: str, **node: Any) -> tuple[Node, Credentials]:
    """Store an enrolled node that meets the requirements of Kubernetes, and return it with its credentials."""
    identity = f"id-{name}"
    others = [other for other in server.store.now(lambda repositories: repositories.nodes.all()) if other.name != name]
    facts = Facts(
        hostname=name,
        machine_id=f"machine-{name}",
        os="Debian GNU/Linux 13",
        kernel="6.12.0",
        architecture=node.pop("architecture", "amd64"),
        cpus=4,
        memory_bytes=8 * 2**30,
        docker_version="28.1.0",
        docker_api="1.49",
        address=node.pop("address", f"192.0.2.{11 + len(others)}"),
        agent_version="0.1.0",
        live_restore=True,
        asks_questions=True,
        drains_nodes=True,
        keeps_addons=True,
        gives_capabilities=True,
        capabilities=(Capability.NODE_FIREWALL.value, Capability.WORKLOAD_IMAGES.value),
    )
    record = Node(identity, name, facts, enrolled_at=server.clock.now(), **node)
    server.store.now(lambda repositories: repositories.nodes.put(record))
    return record, server.authority.node(identity)


@asynccontextmanager
async def run_responsive_agent(
    server: FleetServer,
    name: str,
    report: Report = report_all_healthy,
    *,
    inspection: Inspection | None = None,
    ahead: float = 0.0,
    images: set[str] | None = None,
    usage: Usage | None = None,
    **node: Any,
) -> AsyncIterator[FakeAgent]:
    """Add a node and run a fake agent that immediately responds to each assignment with `report`.

    `inspection` is the result of host inspections, healthy by default. `ahead` is the clock offset in seconds. See
    `FakeAgent` for `images` and `usage`.
    """
    record, credentials = add_ready_node(server, name, **node)
    agent = FakeAgent(
        server.fleet_endpoint, credentials, record.facts, inspection=inspection, ahead=ahead, images=images
    )
    agent.usage = usage
    task = asyncio.create_task(agent.run_session(report))
    try:
        await wait_on_feed(server.feed, "events", lambda: record.id in server.dispatch.sessions.get_reachable_ids())
        yield agent
    finally:
        task.cancel()
        await asyncio.wait([task])


@asynccontextmanager
async def keep_agent_connected(server: FleetServer, agent: FakeAgent) -> AsyncIterator[None]:
    """Connect a fake agent and reconnect it whenever the controller ends its session."""

    async def work() -> None:
        while True:
            with suppress(grpc.RpcError):
                await agent.run_session(report_all_healthy)
            await asyncio.sleep(0.01)

    task, connected = asyncio.create_task(work()), len(server.dispatch.sessions.get_connected_ids())
    try:
        await wait_on_feed(server.feed, "events", lambda: len(server.dispatch.sessions.get_connected_ids()) > connected)
        yield
    finally:
        task.cancel()
        await asyncio.wait([task])


def run_idle_agent(server: FleetServer, name: str, **options: Any) -> AbstractAsyncContextManager[FakeAgent]:
    """Add a node and run a fake agent that responds to instructions but reports no observations."""
    return run_responsive_agent(server, name, lambda assignment: (), **options)


@asynccontextmanager
async def run_uppercase_relay_agent(agent: FakeAgent) -> AsyncIterator[list[str]]:
    """Run a session that accepts every relay and echoes its data in upper case. Yields the requested targets."""
    targets: list[str] = []
    hello = asyncio.Event()

    async def work() -> None:
        async with agent.session() as session:
            await session.hello(agent.facts)
            hello.set()
            while True:
                message = await session.receive()
                if message.HasField("relay_offer"):
                    targets.append(message.relay_offer.target)
                    await _echo_uppercase(agent, message.relay_offer.relay_id)

    task = asyncio.create_task(work())
    try:
        await hello.wait()
        yield targets
    finally:
        task.cancel()
        await asyncio.wait([task])


async def _echo_uppercase(agent: FakeAgent, relay_id: str) -> None:
    async with agent.relay(relay_id) as call:
        await call.write(session_pb2.RelayRequest(data=b""))  # connected
        while (frame := await call.read()) is not grpc.aio.EOF and frame.data:
            await call.write(session_pb2.RelayRequest(data=frame.data.upper()))
        await call.done_writing()
        await call.code()


async def wait_on_feed(feed: ChangeFeed, topic: str, condition: Callable[[], bool]) -> None:
    """Wait until `condition` is true, checking after each change of the feed topic."""
    async with asyncio.timeout(TIMEOUT_SECONDS):
        while True:
            version = feed.get_version(topic)
            if condition():
                return
            await feed.wait_for_change(topic, version)


class ThreadedServer:
    """A test controller that runs in a background thread, for blocking callers such as the CLI."""

    def __init__(self, directory: Path, make: Callable[[], FleetServer] = FleetServer) -> None:
        self.folder, self._make = directory, make
        self._loop = asyncio.new_event_loop()
        self._thread = threading.Thread(target=self._loop.run_forever, name="controller", daemon=True)
        self._stack = AsyncExitStack()
        self.server: FleetServer

    def start(self) -> None:
        self._thread.start()
        self.server = self.do(self._start_server())
        self.context("test", Role.ADMIN)
        contexts.use("test", self.folder)

    async def _start_server(self) -> FleetServer:
        return await self._stack.enter_async_context(run_api_server(self._make()))

    def stop(self) -> None:
        self.do(self._stack.aclose())
        self.do(_cancel_remaining_tasks())
        self._loop.call_soon_threadsafe(self._loop.stop)
        self._thread.join(TIMEOUT_SECONDS)
        self._loop.close()

    def do(self, work: Coroutine[Any, Any, T]) -> T:
        """Run a coroutine on the controller's event loop and return its result."""
        return self.begin(work).result(TIMEOUT_SECONDS)

    def begin(self, work: Coroutine[Any, Any, T]) -> Future[T]:
        return asyncio.run_coroutine_threadsafe(work, self._loop)

    def store(self, work: Callable[[Repositories], T]) -> T:
        return self.do(self.server.store.write(work))

    def agent(self, name: str, **node: Any) -> FakeAgent:
        """Add a node with a responsive fake agent that runs until the server stops."""
        return self.do(self._stack.enter_async_context(run_responsive_agent(self.server, name, **node)))

    def keep(self, manager: AbstractAsyncContextManager[T]) -> Coroutine[Any, Any, T]:
        """Enter a context manager and exit it when the server stops."""
        return self._stack.enter_async_context(manager)

    def add_proxied_context(self, name: str) -> TcpProxy:
        """Save a CLI context that connects through a TCP proxy, and return the proxy."""
        wire = TcpProxy(self.server.fleet_endpoint)
        endpoint = self.do(wire.open())
        self._stack.push_async_callback(wire.close)
        contexts.save(replace(contexts.find("test", self.folder), name=name, endpoint=endpoint), self.folder)
        return wire

    def serve_uppercase_relays(self, agent: FakeAgent) -> None:
        """Make the agent echo relayed data in upper case until the server stops."""
        self.do(self._stack.enter_async_context(run_uppercase_relay_agent(agent)))

    def context(self, name: str, role: Role, user: str = "anna", **options: Any) -> contexts.Context:
        """Save a CLI context for a user with the given role."""
        identity = self.server.authority.issue_user(user, role, **options)
        cli_context = contexts.Context(
            name,
            self.server.fleet_endpoint,
            identity.fleet_id,
            identity.authority.decode(),
            identity.chain.decode(),
            identity.key.decode(),
        )
        contexts.save(cli_context, self.folder)
        return cli_context


async def _cancel_remaining_tasks() -> None:
    """Give the remaining tasks a second to finish, then cancel them so that none outlives the loop."""
    remaining = asyncio.all_tasks() - {asyncio.current_task()}
    late = (await asyncio.wait(remaining, timeout=1))[1] if remaining else set()
    for task in late:
        task.cancel()
    if late:
        await asyncio.wait(late, timeout=1)


@contextmanager
def run_threaded_server(directory: Path, make: Callable[[], FleetServer] = FleetServer) -> Iterator[ThreadedServer]:
    """Run a `ThreadedServer` for the duration of the block."""
    server = ThreadedServer(directory, make)
    server.start()
    try:
        yield server
    finally:
        server.stop()
