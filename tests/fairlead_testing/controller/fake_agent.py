"""A scriptable fake agent that uses real gRPC over mutual TLS and needs no Docker."""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace
from functools import lru_cache, partial
from typing import Any

import grpc

from fairlead.agent.v1 import draining_pb2, enrollment_pb2, images_pb2, inspection_pb2, listing_pb2, session_pb2
from fairlead.agent.v1.enrollment_pb2_grpc import EnrollmentServiceStub
from fairlead.agent.v1.session_pb2_grpc import CertificateServiceStub, RelayServiceStub, SessionServiceStub
from fairlead_testing.agent.fake_host import READY_PODS
from fairlead_testing.agent.paged_apiserver import PagedApiServer, run_image_search
from fairlead_wire.protocol.assignment import (
    Assignment,
    Observation,
    Subject,
    compute_increment,
)
from fairlead_wire.protocol.assignment_messages import apply_assignment
from fairlead_wire.protocol.codec import to_message
from fairlead_wire.protocol.draining import PodLeft
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.inspection import Inspection
from fairlead_wire.protocol.object_targets import WorkloadReadiness
from fairlead_wire.protocol.task import TaskState
from fairlead_wire.protocol.usage import Usage
from fairlead_wire.protocol.workloads import encode_counts
from fairlead_wire.security.channels import Credentials, open_channel
from fairlead_wire.security.identity import PrivateKey, build_csr, encode_key_pem, generate_key
from fairlead_wire.security.join_token import parse_token
from fairlead_wire.security.tls_bootstrap import fetch_ca_certificate, parse_fleet_id

TIMEOUT_SECONDS = 10.0
COMPLETE, INCREMENTAL = session_pb2.ASSIGNMENT_TYPE_COMPLETE, session_pb2.ASSIGNMENT_TYPE_INCREMENTAL


async def enroll(endpoint: str, token: str, facts: Facts, key: PrivateKey) -> tuple[str, Credentials, str]:
    """Enroll like the real agent and return the node ID, credentials and fleet endpoint."""
    parsed = parse_token(token)
    ca = await fetch_ca_certificate(endpoint, parsed.ca_digest, TIMEOUT_SECONDS)
    # The fleet ID is not known before enrollment, so read it from the CA certificate.
    fleet_id = parse_fleet_id(ca)
    async with open_channel(endpoint, Credentials(fleet_id, ca)) as channel:
        response = await EnrollmentServiceStub(channel).Enroll(
            enrollment_pb2.EnrollRequest(
                token_secret=parsed.secret, csr=build_csr(key), facts=to_message(facts, enrollment_pb2.Facts)
            ),
            timeout=TIMEOUT_SECONDS,
        )
    identity = Credentials(response.fleet_id, ca, response.certificate_chain.encode(), encode_key_pem(key))
    return response.node_id, identity, response.fleet_endpoint


@dataclass
class AgentSession:
    """The agent's end of one session, driven message by message."""

    call: Any
    assigned: Assignment = field(default_factory=Assignment)
    sequence: int = 0
    sources: list[images_pb2.ImageSources] = field(default_factory=list)
    """The image source messages received, oldest first."""
    deadline: float = TIMEOUT_SECONDS
    _write_lock: asyncio.Lock = field(default_factory=asyncio.Lock)

    async def hello(self, facts: Facts, generation: int = 0, revision: int | None = None) -> session_pb2.Welcome:
        """Send a hello for the current assignment and return the welcome."""
        hello = session_pb2.Hello(
            facts=to_message(facts, enrollment_pb2.Facts),
            boot_id="boot",
            cluster=self.assigned.cluster,
            revision=self.assigned.revision if revision is None else revision,
            generation=generation,
        )
        await self.send(session_pb2.SessionRequest(hello=hello))
        return (await self.receive()).welcome

    async def send(self, message: session_pb2.SessionRequest) -> None:
        async with asyncio.timeout(self.deadline), self._write_lock:
            await self.call.write(message)

    async def receive(self) -> session_pb2.SessionResponse:
        """Return the next message, skipping image sources, which can arrive at any time.

        Raises grpc.RpcError if the session ended with an error, and EOFError if it ended normally.
        """
        while (message := await self._read_message()) is not grpc.aio.EOF and message.HasField("image_sources"):
            self.sources.append(message.image_sources)
        if message is grpc.aio.EOF:
            if await self.call.code() is not grpc.StatusCode.OK:
                await self.call  # raises
            raise EOFError
        return message  # type: ignore[no-any-return]

    async def image_sources(self) -> images_pb2.ImageSources:
        """Return the next message, which must contain image sources."""
        message = await self._read_message()
        assert message is not grpc.aio.EOF
        assert message.HasField("image_sources"), message
        self.sources.append(message.image_sources)
        return message.image_sources  # type: ignore[no-any-return]

    async def _read_message(self) -> Any:
        async with asyncio.timeout(self.deadline):
            return await self.call.read()

    async def assignment(self) -> session_pb2.Assignment:
        """Receive and apply the next message, which must be an assignment. Raises GapError like the real agent."""
        message = await self.receive()
        assert message.HasField("assignment"), message
        self.apply_assignment(message.assignment)
        return message.assignment

    def apply_assignment(self, message: session_pb2.Assignment) -> None:
        self.assigned = apply_assignment(self.assigned, message)

    async def heartbeat(self, usage: Usage | None = None) -> None:
        usage_message = to_message(usage, session_pb2.Usage) if usage else None
        await self.send(session_pb2.SessionRequest(heartbeat=session_pb2.Heartbeat(usage=usage_message)))

    async def observe(self, *observations: Observation) -> None:
        await self.send(self.encode_report(observations))

    def encode_report(self, observations: Iterable[Observation]) -> session_pb2.SessionRequest:
        """Encode observations, assigning sequence numbers to those that have none."""
        message = session_pb2.Observations(revision=self.assigned.revision)
        for item in observations:
            self.sequence = max(self.sequence + 1, item.sequence)
            message.observations.append(_encode_observation(item))
            message.observations[-1].sequence = item.sequence or self.sequence
        return session_pb2.SessionRequest(observations=message)

    async def send_event(self, kind: str, component: str, message: str) -> None:
        happening = session_pb2.Happening(kind=kind, component=component, message=message)
        await self.send(session_pb2.SessionRequest(happening=happening))

    async def send_result(self, instruction: session_pb2.Instruction, result: session_pb2.InstructionResult) -> None:
        """Send the result of an instruction."""
        result.id = instruction.id
        await self.send(session_pb2.SessionRequest(instruction_result=result))

    async def send_current_assignment(self, instruction: session_pb2.Instruction) -> None:
        """Respond to an instruction with the current assignment."""
        message = session_pb2.Assignment(type=COMPLETE)
        message.MergeFrom(to_message(compute_increment(Assignment(), self.assigned), session_pb2.Assignment))
        await self.send_result(instruction, session_pb2.InstructionResult(assignment=message))

    async def end(self) -> None:
        await self.call.done_writing()


@lru_cache(maxsize=4096)
def _encode_observation(observation: Observation) -> session_pb2.Observation:
    """Encode an observation once, because thousands of fake agents in one process report the same ones."""
    return to_message(observation, session_pb2.Observation)


@dataclass
class FakeAgent:
    """A fake enrolled agent. `assigned` persists across sessions, like the journal of a real agent."""

    endpoint: str
    credentials: Credentials
    facts: Facts
    assigned: Assignment = field(default_factory=Assignment)
    inspection: Inspection | None = None
    """The result of host inspections. None means a healthy host."""
    ahead: float = 0.0
    """The clock offset in seconds."""
    deaf: bool = False
    """Whether the agent ignores instructions, like an agent that predates them."""
    images: set[str] | None = None
    """The full references of the node's images. None means that every image is present."""
    unfetchable: dict[str, str] = field(default_factory=dict)
    """Maps an image reference to its pull error."""
    fetched: list[str] = field(default_factory=list)
    """The images that the controller requested, in order."""
    pods: dict[str, list[PodLeft]] = field(default_factory=dict)
    """The pods that remain on each Node after a drain."""
    cordoned: set[str] = field(default_factory=set)
    """The Nodes that the agent has cordoned."""
    objects: dict[str, list[dict[str, Any]]] = field(default_factory=dict)
    """The Kubernetes objects that it lists, by resource."""
    listing_error: str = ""
    failing_pages: set[tuple[str, int]] = field(default_factory=set)
    """The resources and zero-based pages that fail during a search for images."""
    before_search: Callable[[], Awaitable[object]] = field(default_factory=lambda: partial(asyncio.sleep, 0))
    deprecated_apis: list[listing_pb2.DeprecatedApi] = field(default_factory=list)
    gate: asyncio.Event = field(default_factory=asyncio.Event)
    """Image pulls block while this event is clear."""
    usage: Usage | None = None
    """The usage sent after the hello and with each heartbeat. None imitates an older agent."""

    def __post_init__(self) -> None:
        self.gate.set()

    @asynccontextmanager
    async def session(self) -> AsyncIterator[AgentSession]:
        """Open a Session stream without sending a hello."""
        async with open_channel(self.endpoint, self.credentials) as channel:
            call = SessionServiceStub(channel).Session()
            session = AgentSession(call, self.assigned)
            try:
                yield session
            finally:
                self.assigned = session.assigned
                call.cancel()

    @asynccontextmanager
    async def relay(self, relay_id: str) -> AsyncIterator[Any]:
        """Open a Relay stream and send its relay ID."""
        async with open_channel(self.endpoint, self.credentials) as channel:
            call = RelayServiceStub(channel).Relay()
            try:
                await call.write(session_pb2.RelayRequest(relay_id=relay_id))
                yield call
            finally:
                call.cancel()

    async def issue(self, cluster: str, *paths: str) -> session_pb2.IssueCertificatesResponse:
        requests = [session_pb2.CertificateRequest(path=path, csr=build_csr(generate_key())) for path in paths]
        async with open_channel(self.endpoint, self.credentials) as channel:
            return await CertificateServiceStub(channel).IssueCertificates(
                session_pb2.IssueCertificatesRequest(cluster=cluster, requests=requests), timeout=TIMEOUT_SECONDS
            )

    async def renew(self, key: PrivateKey) -> session_pb2.RenewResponse:
        async with open_channel(self.endpoint, self.credentials) as channel:
            return await CertificateServiceStub(channel).Renew(
                session_pb2.RenewRequest(csr=build_csr(key)), timeout=TIMEOUT_SECONDS
            )

    async def run_session(self, report: Callable[[Assignment], Iterable[Observation]]) -> None:
        """Run a session until canceled, responding to each assignment with the observations from `report`."""
        async with self.session() as session:
            welcome = await session.hello(self.facts)
            heartbeat_task = asyncio.create_task(_send_heartbeats(session, welcome.heartbeat_ms / 1000, self))
            instruction_tasks: list[asyncio.Task[None]] = []
            try:
                await session.observe(*report(session.assigned))
                while (message := await session.call.read()) is not grpc.aio.EOF:
                    if message.instruction.HasField("show_assignment"):
                        await session.send_current_assignment(message.instruction)
                    if message.HasField("assignment"):
                        session.apply_assignment(message.assignment)
                        self.assigned = session.assigned
                        await session.observe(*report(session.assigned))
                    elif message.HasField("instruction") and not self.deaf:
                        instruction_tasks.append(
                            asyncio.create_task(self._execute_instruction(session, message.instruction))
                        )
            finally:
                heartbeat_task.cancel()
                for task in instruction_tasks:
                    task.cancel()
                await asyncio.gather(heartbeat_task, *instruction_tasks, return_exceptions=True)

    async def _execute_instruction(self, session: AgentSession, instruction: session_pb2.Instruction) -> None:
        if instruction.HasField("fetch_image"):
            self.fetched.append(instruction.fetch_image.reference)
            await self.gate.wait()
        if instruction.HasField("find_workload_images"):
            await session.send(await self._find_workload_images(instruction))
        elif not instruction.HasField("show_assignment"):
            await session.send(self._build_result(instruction))

    def _build_result(self, instruction: session_pb2.Instruction) -> session_pb2.SessionRequest:
        """Build the result that the real agent would send for an instruction."""
        result = session_pb2.InstructionResult(id=instruction.id)
        if instruction.HasField("find_images"):
            references = instruction.find_images.references
            result.images.references.extend(
                candidate for candidate in references if self.images is None or candidate in self.images
            )
        if instruction.HasField("fetch_image"):
            reference = instruction.fetch_image.reference
            result.error = self.unfetchable.get(reference, "")
            if self.images is not None and not result.error:
                self.images.add(reference)
        if instruction.HasField("cordon_node"):
            request = instruction.cordon_node
            (self.cordoned.add if request.cordoned else self.cordoned.discard)(request.node)
        if instruction.HasField("drain_node"):
            remaining_pods = self.pods.get(instruction.drain_node.node, ())
            result.pods_left.pods.extend(to_message(pod, draining_pb2.PodLeft) for pod in remaining_pods)
            result.pods_left.SetInParent()
        if instruction.HasField("list_objects"):
            result.error = self.listing_error
            result.object_page.items = json.dumps(self._list_objects(instruction.list_objects))
        if instruction.HasField("list_deprecated_apis"):
            result.error = self.listing_error
            result.deprecated_apis.apis.extend(self.deprecated_apis)
        if instruction.HasField("inspect_host"):
            now = round((time.time() + self.ahead) * 1000)
            inspection, addresses = self.inspection or Inspection(self.facts), instruction.inspect_host.addresses
            holders = tuple(holder for holder in inspection.holders if holder.address in addresses)
            tested = {(packet.source, packet.port) for packet in instruction.inspect_host.packets}
            stopped = tuple(item for item in inspection.stopped if (item.packet.source, item.packet.port) in tested)
            message = to_message(replace(inspection, holders=holders, stopped=stopped), inspection_pb2.Inspection)
            report = inspection_pb2.InspectionReport(received_ms=now, sent_ms=now, inspection=message)
            result.inspection.CopyFrom(report)
        return session_pb2.SessionRequest(instruction_result=result)

    async def _find_workload_images(self, instruction: session_pb2.Instruction) -> session_pb2.SessionRequest:
        """Run the real agent's search on `objects`."""
        await self.before_search()
        result = session_pb2.InstructionResult(id=instruction.id, error=self.listing_error)
        if not self.listing_error:
            result = await run_image_search(PagedApiServer(self.objects, self.failing_pages), instruction)
        return session_pb2.SessionRequest(instruction_result=result)

    def _list_objects(self, query: listing_pb2.ListObjects) -> list[dict[str, Any]]:
        """Return the objects that match the query's resource and namespace. Field selectors are ignored."""
        objects = self.objects.get(query.resource, [])
        return [item for item in objects if query.namespace in ("", item["metadata"].get("namespace"))]


async def _send_heartbeats(session: AgentSession, period: float, agent: FakeAgent) -> None:
    if agent.usage is not None:
        await session.heartbeat(agent.usage)
    while True:
        await asyncio.sleep(period)
        await session.heartbeat(agent.usage)


def report_all_healthy(assignment: Assignment) -> Iterable[Observation]:
    """Yield the observations of an agent that has fully applied the assignment."""
    for task in assignment.tasks:
        yield Observation(Subject.TASK, task.component, task.hash, TaskState.HEALTHY)
    for file in assignment.files:
        yield Observation(Subject.FILE, file.path, file.digest, TaskState.HEALTHY)
    for certificate in assignment.certificates:
        yield Observation(Subject.FILE, certificate.path, certificate.digest, TaskState.HEALTHY)
    for object in assignment.objects:
        yield Observation(Subject.OBJECT, object.name, object.digest, TaskState.HEALTHY)
        if isinstance(object.target, WorkloadReadiness):
            yield Observation(
                Subject.WORKLOADS, object.name, object.digest, TaskState.HEALTHY, encode_counts(READY_PODS)
            )
    for removal in assignment.removals:
        yield Observation(Subject.REMOVAL, removal.name, removal.hash, TaskState.REMOVED)
    for check in assignment.questions:
        yield Observation(Subject.QUESTION, check.name, check.digest, TaskState.HEALTHY)


def report_failed_checks(*names: str) -> Callable[[Assignment], Iterable[Observation]]:
    """Return a report function in which the named connectivity checks fail and everything else is healthy."""

    def report(assignment: Assignment) -> Iterable[Observation]:
        for observation in report_all_healthy(assignment):
            if observation.subject is Subject.QUESTION and observation.name in names:
                now = round(time.time() * 1000)
                yield replace(observation, state=TaskState.UNHEALTHY, message="no answer", observed_ms=now)
            else:
                yield observation

    return report
