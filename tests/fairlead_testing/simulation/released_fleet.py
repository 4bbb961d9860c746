"""Runs the current controller on a released database, with the release's agents and users as its clients."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from random import Random
from typing import Any

import grpc

from fairlead.agent.v1 import session_pb2
from fairlead.agent.v1.session_pb2_grpc import SessionServiceStub
from fairlead_testing.controller.memory_store import MemoryStore
from fairlead_testing.released import FairleadRelease
from fairlead_testing.simulation.controller import SimulatedController
from fairlead_testing.simulation.database import SimulatedDatabase
from fairlead_testing.simulation.network import Link, Peer, SimulatedChannel
from fairlead_testing.simulation.process import create_process_task
from fairlead_testing.simulation.trace import SimulationTrace

AFTER_RECORDING_SECONDS = 600.0
"""A virtual time after the last recorded change, at which no recorded certificate or invitation has expired."""


@asynccontextmanager
async def run_upgraded_controller(store: MemoryStore, at: float = 0.0) -> AsyncIterator[SimulatedController]:
    """Start the controller on `store` at the virtual time `at`, and wait until it listens."""
    loop: Any = asyncio.get_running_loop()
    loop.moment = at
    loop.set_task_factory(create_process_task)
    controller = SimulatedController(SimulatedDatabase(store), Random(0), SimulationTrace())
    controller.start()
    try:
        while controller.server() is None:
            assert controller.process.crash_error is None
            await asyncio.sleep(0.1)
        yield controller
    finally:
        controller.process.kill()


def connect(controller: SimulatedController, certificate: str) -> Any:
    """Return a channel whose calls present a certificate."""
    return SimulatedChannel(Link(lambda: 0.001), Peer(certificate.encode(), "192.0.2.1"), controller.server)


@dataclass
class ReleasedAgent:
    """Replays one recorded session of a released agent, and collects the assignments that it receives."""

    release: FairleadRelease
    node: str
    session_number: int
    received: list[session_pb2.Assignment] = field(default_factory=list)

    @property
    def recorded_messages(self) -> Sequence[session_pb2.SessionRequest]:
        """The messages from this session's hello up to the next hello."""
        messages = self.release.read_session(self.node, "agent", session_pb2.SessionRequest)
        hello_indexes = [index for index, message in enumerate(messages) if message.HasField("hello")]
        return messages[hello_indexes[self.session_number] : [*hello_indexes, len(messages)][self.session_number + 1]]

    async def run(self, controller: SimulatedController) -> None:
        identity = json.loads(self.release.read_text(f"{self.node}/state/identity.json"))
        call = SessionServiceStub(connect(controller, identity["chain"])).Session()
        listener = asyncio.create_task(self._listen(call))
        for message in self.recorded_messages:
            await call.write(message)
            await asyncio.sleep(0.5)
        while not listener.done():
            await call.write(session_pb2.SessionRequest(heartbeat=session_pb2.Heartbeat()))
            await asyncio.sleep(2.0)
        listener.result()

    async def _listen(self, call: Any) -> None:
        while (message := await call.read()) is not grpc.aio.EOF:
            if message.HasField("assignment"):
                assert self.release.understands(message.assignment)
                self.received.append(message.assignment)
