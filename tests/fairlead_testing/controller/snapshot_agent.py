"""A fake control plane agent that stores etcd snapshots in memory."""

from __future__ import annotations

import asyncio
import hashlib
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace

import grpc

from fairlead.agent.v1 import rehearsal_pb2, session_pb2, snapshots_pb2, verification_pb2
from fairlead_agent.host.copy_store import CopyStore
from fairlead_testing.controller.fake_agent import AgentSession, FakeAgent, report_all_healthy
from fairlead_wire.protocol.codec import from_message, to_message
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.snapshots import Snapshot, parse_snapshot_time
from fairlead_wire.protocol.verification import RehearsalProblem, RehearsalReport, RehearsalRequest

OBJECTS = 412
Result = session_pb2.InstructionResult


def build_snapshot_file(database: bytes) -> bytes:
    """Return a database with its checksum appended, as `etcdctl snapshot save` writes it."""
    return database + hashlib.sha256(database).digest()


CONTENT = build_snapshot_file(bytes(range(256)) * 1200)


@dataclass
class SnapshotAgent:
    """Handles snapshot instructions and downloads from memory. `snapshots` is sorted newest first.

    - `is_current`: whether it has the capabilities that released agents do not have.
    - `error`, `verification_error`: the error of all instructions, or of verifications.
    - `failure`: the damage that verifications report.
    - `content`: the data that downloads return.
    - `problems`, `rehearsals`: the problems that rehearsals report, and the requests received so far.
    - `missing_images`: the parts of the names of the images that cannot be pulled.
    - `encryption_config`: the keys that the latest verification received.
    - `copies`: the real store for encrypted copies, if any.
    """

    agent: FakeAgent
    is_current: bool = False
    snapshots: list[Snapshot] = field(default_factory=list)
    error: str = ""
    verification_error: str = ""
    failure: str = ""
    content: bytes = CONTENT
    targets: list[str] = field(default_factory=list)
    problems: tuple[RehearsalProblem, ...] = ()
    rehearsals: list[RehearsalRequest] = field(default_factory=list)
    missing_images: tuple[str, ...] = ()
    encryption_config: bytes = b""
    copies: CopyStore | None = None

    @property
    def names(self) -> list[str]:
        return [snapshot.name for snapshot in self.snapshots]

    def add_snapshot(self, name: str) -> Snapshot:
        """Store a snapshot as the newest one."""
        created_ms = int(parse_snapshot_time(name) * 1000)
        snapshot = Snapshot(name, hashlib.sha256(CONTENT).hexdigest(), 1, 508, 278, len(CONTENT), created_ms, "3.7.0")
        self.snapshots.insert(0, snapshot)
        return snapshot

    def execute(self, instruction: session_pb2.Instruction) -> Result:
        """Return the result of an instruction."""
        if self.error:
            return Result(error=self.error)
        match instruction.WhichOneof("instruction"):
            case "copy" if self.copies:
                return Result(copy=self.copies.execute(instruction.copy))
            case "list_snapshots":
                return _build_result(*self.snapshots)
            case "create_snapshot":
                request = instruction.create_snapshot
                snapshot = self.add_snapshot(request.name)
                if not (self.is_current and request.keep_all):
                    del self.snapshots[max(1, request.keep) :]
                return _build_result(snapshot)
            case "delete_snapshot" if self.is_current:
                self.snapshots = [item for item in self.snapshots if item.name != instruction.delete_snapshot.name]
                return Result()
            case "verify_snapshot" if self.is_current:
                self.encryption_config = instruction.verify_snapshot.encryption_config
                report = verification_pb2.VerificationReport(objects=OBJECTS, failure=self.failure)
                return Result(error=self.verification_error) if self.verification_error else Result(verification=report)
            case "rehearse_snapshot" if self.is_current:
                self.rehearsals.append(from_message(instruction.rehearse_snapshot, RehearsalRequest))
                return Result(
                    rehearsal=to_message(RehearsalReport(OBJECTS, self.problems), rehearsal_pb2.RehearsalReport)
                )
            case "fetch_image" if self.is_current:
                is_missing = any(name in instruction.fetch_image.reference for name in self.missing_images)
                return Result(error="Cannot pull the image." if is_missing else "")
            case "compare_snapshot" if self.is_current:
                return Result(comparison=verification_pb2.SnapshotComparison(failure=self.failure, is_complete=True))
        return Result(error="The agent does not support this command.")

    async def serve_download(self, offer: session_pb2.RelayOffer) -> None:
        self.targets.append(offer.target)
        with suppress(grpc.RpcError, asyncio.InvalidStateError):  # the controller may stop reading
            async with self.agent.relay(offer.relay_id) as call:
                await call.write(session_pb2.RelayRequest(data=b""))
                for start in range(0, len(self.content), 100_000):
                    await call.write(session_pb2.RelayRequest(data=self.content[start : start + 100_000]))
                await call.done_writing()
                await call.code()

    async def serve(self, session: AgentSession) -> None:
        """Handle the session's messages, and report every assignment as healthy."""
        async with asyncio.TaskGroup() as downloads:
            while (message := await session.call.read()) is not grpc.aio.EOF:
                if message.HasField("assignment"):
                    session.apply_assignment(message.assignment)
                    await session.observe(*report_all_healthy(session.assigned))
                if message.instruction.HasField("show_assignment"):
                    await session.send_current_assignment(message.instruction)
                elif message.HasField("instruction"):
                    await session.send_result(message.instruction, self.execute(message.instruction))
                if message.HasField("relay_offer"):
                    downloads.create_task(self.serve_download(message.relay_offer))


def _build_result(*snapshots: Snapshot) -> Result:
    messages = [to_message(snapshot, snapshots_pb2.Snapshot) for snapshot in snapshots]
    return Result(snapshots=snapshots_pb2.Snapshots(snapshots=messages))


@asynccontextmanager
async def run_snapshot_agent(agent: FakeAgent, is_current: bool = False) -> AsyncIterator[SnapshotAgent]:
    """Run a session that handles snapshot instructions and relays for the duration of the block."""
    snapshot_agent, hello = SnapshotAgent(agent, is_current), asyncio.Event()

    async def work() -> None:
        async with agent.session() as session:
            capabilities = tuple(capability.value for capability in Capability) if is_current else ()
            await session.hello(replace(agent.facts, capabilities=capabilities))
            await session.observe(*report_all_healthy(session.assigned))
            hello.set()
            await snapshot_agent.serve(session)

    task = asyncio.create_task(work())
    task.add_done_callback(lambda _: hello.set())
    try:
        await hello.wait()
        if task.done():
            task.result()
        yield snapshot_agent
    finally:
        task.cancel()
        await asyncio.wait([task])
