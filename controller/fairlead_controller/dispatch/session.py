"""One agent session, from the agent's hello until the first error. A session is never resumed.

A session is one gRPC stream with two tasks. The receiver passes each message to the handler without waiting. The sender
is the only writer of the stream, because gRPC allows one write at a time. The session ends when either task ends or
`end` is called. The agent then opens a new session, whose handshake compares revisions, so no message needs an
acknowledgment.

Assignments and image sources are not queued. A push only sets a flag, and the sender reads the newest value when it is
ready. A slow agent therefore skips versions and uses no additional memory. The flag is cleared before the read, so a
push during the read causes another one. Instructions and relay offers are queued in order. An instruction that has no
result when the session ends fails with `SessionOver`, although the agent may have executed it.

An observe-only session belongs to an agent whose state the database cannot accept, as after a restore. It receives no
assignment. The handshake decides this once, so the session must end before the agent is evaluated again.
"""

from __future__ import annotations

import asyncio
import sys
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator
from contextlib import asynccontextmanager
from typing import Any, Protocol

import grpc
import structlog

from fairlead.agent.v1 import endpoints_pb2, fleet_trust_pb2, images_pb2
from fairlead.agent.v1 import session_pb2 as pb
from fairlead_controller.dispatch.handshake import HandshakeResult
from fairlead_controller.dispatch.relay_pipe import AGENT_LOG_HINT
from fairlead_controller.model.security.fleet_ca import AgentCaReport
from fairlead_controller.store.assignment_version import AssignmentVersion
from fairlead_controller.wiring.ports import AheadAgent, SessionOver
from fairlead_wire.errors import Invalid, Unreachable
from fairlead_wire.protocol.assignment import Assignment, Observation, ObservationReason, Subject
from fairlead_wire.protocol.assignment_messages import encode_update
from fairlead_wire.protocol.codec import from_message
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.flexible_timeout import timeout_unless_slow
from fairlead_wire.protocol.hook_logs import separate_hook_log
from fairlead_wire.protocol.snapshots import Snapshot
from fairlead_wire.protocol.task import TaskState
from fairlead_wire.util.backoff import compute_reconnect_spread

_log = structlog.get_logger(__name__)

# An agent that accepts no data for this long is considered lost, even if its heartbeats still arrive.
WRITE_TIMEOUT_SECONDS = 30.0
MAX_REQUEST_ID_LENGTH = 64
SEND_SLOTS = 64
MAX_SLOT_SECONDS = 0.25
_MAX_EXPIRY = 2**37
"""A later time, after the year 6000, is not plausible and could overflow a date."""


class SessionHandler(Protocol):
    """The callbacks that handle the messages that a session receives."""

    def on_message(self, session: Session) -> None:
        """Record that the agent is alive. Called for every message."""
        ...

    def on_overload(self, session: Session) -> None:
        """Handle the agent's report that its server is short of CPU, memory or disk I/O."""

    def is_slow(self, node_id: str) -> bool:
        """Return whether the node is running but slow."""
        ...

    def on_usage(self, session: Session, usage: pb.Usage) -> None:
        """Handle the agent's report of its node's CPU, memory and disk usage."""

    def on_observations(self, session: Session, observations: Iterable[Observation]) -> None:
        """Handle the agent's status reports on the containers and other items on its node."""

    def on_event(self, session: Session, kind: str, component: str, message: str) -> None:
        """Handle an event that the agent reported for the event log."""

    def on_seed_report(self, session: Session, report: images_pb2.SeedReport) -> None:
        """Handle the agent's report that the image mirror for its zone is serving or has failed."""

    def on_facts(self, session: Session, facts: Facts) -> None:
        """Handle the agent's report of changed host facts, such as its address or Docker version."""


class SendSlots:
    """Limits how many sessions send an assignment at the same time.

    A change to a large cluster is therefore sent in slices, between which the event loop serves heartbeats and API
    calls, and only one slice of messages is in memory. A slow agent loses its slot after `max_seconds`.
    """

    def __init__(self, count: int = SEND_SLOTS, max_seconds: float = MAX_SLOT_SECONDS) -> None:
        self._free = asyncio.Semaphore(count)
        self._max_seconds = max_seconds

    @asynccontextmanager
    async def take(self) -> AsyncIterator[None]:
        """Wait for a free slot, and occupy it until the block ends or takes too long."""
        await self._free.acquire()

        def release() -> None:
            if not timer.cancelled():
                timer.cancel()
                self._free.release()

        timer = asyncio.get_running_loop().call_later(self._max_seconds, release)
        try:
            yield
        finally:
            release()


class Session:
    """The control stream of one connected agent.

    The session passes received messages to `handler`, and sends pending updates whenever it is woken.
    """

    def __init__(
        self,
        handshake: HandshakeResult,
        heartbeat: float,
        read_assignment: Callable[[int], Awaitable[Assignment | None]],
        handler: SessionHandler,
        read_image_sources: Callable[[], Awaitable[images_pb2.ImageSources]],
        send_slots: SendSlots,
    ) -> None:
        """Create a session from the result of a handshake.

        `heartbeat` is the interval in seconds. `read_assignment` returns the node's assignment if it is newer than a
        revision. `read_image_sources` returns its current image sources. All sessions share `send_slots`.
        """
        self.node_id = handshake.node.id
        self.node_name = handshake.node.name
        self.epoch = handshake.epoch
        self.heartbeat = heartbeat
        self.heartbeat_at = asyncio.get_running_loop().time()
        self.observed_only = bool(handshake.baseline.objection)
        self.ahead = (
            AheadAgent(handshake.baseline.objection, handshake.agent_generation) if handshake.baseline.ahead else None
        )
        self._read_assignment = read_assignment
        self._handler = handler
        self._send_slots = send_slots
        self._read_image_sources = read_image_sources
        self._images_due = True
        self._agent_version = handshake.baseline.version or AssignmentVersion(0)
        self._assignment_due = True
        self._request = handshake.request
        self.ca_report = AgentCaReport()
        self.on_endpoint_report: Callable[[Session, endpoints_pb2.EndpointReport], None] | None = None
        self._fleet_trust: fleet_trust_pb2.FleetTrust | None = None
        self._outbox: deque[pb.SessionResponse] = deque()
        self._welcome = _build_welcome(handshake, heartbeat)
        self._pending_results: dict[str, asyncio.Future[pb.InstructionResult]] = {}
        self._wakeup = asyncio.Event()
        self._wakeup.set()
        self._ended: asyncio.Future[None] = asyncio.get_running_loop().create_future()

    def push_assignment(self, request: str = "") -> None:
        """Schedule sending the node's newest assignment (its desired state) to the agent.

        `request` is the ID of the request that caused the change.
        """
        self._assignment_due = True
        self._request = request or self._request
        self._wakeup.set()

    def push_image_sources(self) -> None:
        """Schedule sending the registries to pull images from to the agent, even to an observe-only one."""
        self._images_due = True
        self._wakeup.set()

    def push_fleet_trust(self, message: fleet_trust_pb2.FleetTrust) -> bool:
        """Queue a message with the fleet CAs to trust, unless it repeats the last one. Return whether it was queued."""
        if message == self._fleet_trust:
            return False
        self._fleet_trust = message
        self._outbox.append(pb.SessionResponse(fleet_trust=message))
        self._wakeup.set()
        return True

    def push_endpoints(self, message: endpoints_pb2.ControllerEndpoints) -> None:
        """Queue a message with the controller addresses."""
        self._outbox.append(pb.SessionResponse(endpoints=message))
        self._wakeup.set()

    def ping(self) -> None:
        """Queue a request that makes the agent send a message."""
        self._outbox.append(pb.SessionResponse(instruction=pb.Instruction(ping=pb.Ping())))
        self._wakeup.set()

    def offer_relay(self, relay_id: str, target: str) -> None:
        """Queue a message that requests the agent to open a relay to `target`."""
        offer = pb.RelayOffer(relay_id=relay_id, target=target)
        self._outbox.append(pb.SessionResponse(relay_offer=offer, request=_get_current_request_id()))
        self._wakeup.set()

    def end_relay(self, relay_id: str) -> None:
        """Queue a message that requests the agent to abort a relay, in which it may be blocked."""
        self._outbox.append(pb.SessionResponse(relay_end=pb.RelayEnd(relay_id=relay_id)))
        self._wakeup.set()

    async def send_instruction(self, instruction: pb.Instruction) -> pb.InstructionResult:
        """Send an instruction and wait for its result, without a timeout.

        Raises `SessionOver` if the session ends first.
        """
        result: asyncio.Future[pb.InstructionResult] = asyncio.get_running_loop().create_future()
        self._pending_results[instruction.id] = result
        self._outbox.append(pb.SessionResponse(instruction=instruction, request=_get_current_request_id()))
        self._wakeup.set()
        try:
            return await result
        finally:
            self._pending_results.pop(instruction.id, None)

    def end(self, message: str, next_step: str, reason: str = "") -> None:
        """End the session with an `Unreachable` error that has this message, next step and reason code."""
        if not self._ended.done():
            self._ended.set_exception(Unreachable(message, next_step, reason=reason))

    async def run(self, context: Any) -> None:
        """Serve the stream until the agent closes it. If the session ends for another reason, raise that error."""
        # Send the metadata first. Canceling a write that also carries it would leave the call without a status forever.
        await context.send_initial_metadata(())
        loop = asyncio.get_running_loop()
        tasks = [loop.create_task(self._receive_messages(context)), loop.create_task(self._send_messages(context))]
        try:
            done, _ = await asyncio.wait({*tasks, self._ended}, return_when=asyncio.FIRST_COMPLETED)
            for task in done:
                task.result()
        finally:
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
            self._ended.cancel()
            self._fail_pending_instructions()

    def _fail_pending_instructions(self) -> None:
        for result in self._pending_results.values():
            if not result.done():
                result.set_exception(SessionOver("The agent disconnected before it returned a result.", AGENT_LOG_HINT))

    async def _receive_messages(self, context: Any) -> None:
        while (message := await context.read()) is not grpc.aio.EOF:
            self._handler.on_message(self)
            self._handle_message(message)
            del message  # otherwise every session keeps its last message in memory

    def _handle_message(self, message: pb.SessionRequest) -> None:
        """Pass a message from the agent to its handler callback or to the instruction that awaits it."""
        kind = message.WhichOneof("message")
        if kind == "heartbeat":
            self._handle_heartbeat(message.heartbeat)
        elif kind == "observations":
            self._handler.on_observations(self, _decode_observations(message.observations.observations))
        elif kind == "happening":
            happening = message.happening
            self._handler.on_event(self, happening.kind, happening.component, happening.message)
        elif kind == "instruction_result":
            result = self._pending_results.get(message.instruction_result.id)
            if result is not None and not result.done():
                result.set_result(message.instruction_result)
        elif kind == "seed_report":
            self._handler.on_seed_report(self, message.seed_report)
        elif kind == "facts":
            self._handler.on_facts(self, from_message(message.facts, Facts))
        elif kind == "endpoint_report" and self.on_endpoint_report is not None:
            self.on_endpoint_report(self, message.endpoint_report)
        elif kind == "hello":
            raise Invalid("The agent sent a second hello message in the same session.", "Start a new session instead.")

    def _handle_heartbeat(self, heartbeat: pb.Heartbeat) -> None:
        self.heartbeat_at = asyncio.get_running_loop().time()
        if heartbeat.overloaded:
            self._handler.on_overload(self)
        if heartbeat.HasField("usage"):
            self._handler.on_usage(self, heartbeat.usage)

    async def _send_messages(self, context: Any) -> None:
        """Send the welcome message, and then all pending updates each time the session is woken."""
        await self._write_message(context, self._welcome)
        del self._welcome
        while True:
            await self._wakeup.wait()
            self._wakeup.clear()
            while self._images_due or self._outbox:
                await self._write_message(context, await self._take_next_message())
            await self._send_assignment_update(context)

    async def _take_next_message(self) -> pb.SessionResponse:
        """Return the newest image sources if they have changed, because an instruction can depend on them."""
        if self._images_due:
            self._images_due = False
            return pb.SessionResponse(image_sources=await self._read_image_sources())
        return self._outbox.popleft()

    async def _send_assignment_update(self, context: Any) -> None:
        """Bring the agent to its newest assignment, if there is anything to send."""
        if self.observed_only or not self._assignment_due:
            return
        self._assignment_due = False
        newest = await self._read_assignment(self._agent_version.revision)
        request = self._request[:MAX_REQUEST_ID_LENGTH]
        if not self._assignment_due:  # otherwise the request ID may belong to an even newer assignment
            self._request = ""
        if newest is None:
            return
        # The planner has decrypted the previous version in order to change it. Otherwise everything is sent.
        previous = self._agent_version.decrypted
        self._agent_version = AssignmentVersion(newest.revision, newest)
        async with self._send_slots.take():
            message = encode_update(previous, newest)
            message.request = request
            await self._write_message(context, message)

    async def _write_message(self, context: Any, message: pb.SessionResponse) -> None:
        """Write a message to the stream. Raises `Unreachable` if the agent does not accept it in time."""
        try:
            async with timeout_unless_slow(WRITE_TIMEOUT_SECONDS, lambda: self._handler.is_slow(self.node_id)):
                await context.write(message)
        except TimeoutError:
            raise Unreachable(
                f"Sending a message to the agent timed out after {WRITE_TIMEOUT_SECONDS:.0f} s.",
                "Run `docker logs fairlead-agent` on the node to check the agent's log.",
            ) from None


def _build_welcome(handshake: HandshakeResult, heartbeat: float) -> pb.SessionResponse:
    """Build the first message of a session, with its epoch, heartbeat interval and reconnect spread."""
    return pb.SessionResponse(
        welcome=pb.Welcome(
            epoch=handshake.epoch,
            generation=handshake.generation,
            heartbeat_ms=round(heartbeat * 1000),
            node_id=handshake.node.id,
            revision=handshake.revision,
            spread_ms=round(compute_reconnect_spread(handshake.fleet_size) * 1000),
        )
    )


def _get_current_request_id() -> str:
    """Return the request ID that is bound to the current logging context."""
    return str(structlog.contextvars.get_contextvars().get("request", ""))[:MAX_REQUEST_ID_LENGTH]


def _decode_observations(messages: Iterable[pb.Observation]) -> Iterator[Observation]:
    """Decode observation messages, skipping those with a state or subject that only a newer agent knows."""
    for message in messages:
        try:
            yield separate_hook_log(_decode_observation(message))
        except ValueError:
            _log.warning("ignoring a status report with an unknown state or subject", subject=message.name[:80])


def _decode_observation(message: pb.Observation) -> Observation:
    """Decode an observation message and intern its name and hash.

    This bypasses the generic codec. After a restart, hundreds of thousands of observations arrive, and most share a few
    names and hashes.
    """
    return Observation(
        Subject(message.subject),
        sys.intern(message.name),
        sys.intern(message.hash),
        TaskState(message.state),
        message.message,
        message.restarts,
        message.sequence,
        message.observed_ms,
        ObservationReason(message.reason),
        tuple(from_message(snapshot, Snapshot) for snapshot in message.snapshots) if message.snapshots else (),
        message.expires_at if 0 < message.expires_at <= _MAX_EXPIRY else 0,
        message.log,
    )
