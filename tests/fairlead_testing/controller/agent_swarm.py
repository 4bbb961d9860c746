"""Runs thousands of fake agents in one process, each with its own certificate, connection and session.

They use the real agent's decoding, intervals, timeouts and back-off. They immediately report every changed entry as
healthy, except that the check for a new DNS configuration passes only after CoreDNS would have reloaded it.
"""

from __future__ import annotations

import asyncio
import os
import random
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import dataclass, replace
from itertools import count

import grpc
from cryptography import x509

from fairlead.agent.v1 import session_pb2
from fairlead_agent.session.session import USAGE_INTERVAL_SECONDS, WELCOME_TIMEOUT_SECONDS
from fairlead_controller.model.fleet import FLEET, CaRecord, FleetRecord
from fairlead_controller.model.node import Node
from fairlead_controller.pki.fleet_ca import issue_node_certificate
from fairlead_controller.pki.signing import IssueStamp
from fairlead_controller.store.port import Repositories, Store
from fairlead_controller.wiring.ports import Clock
from fairlead_testing.controller.fake_agent import AgentSession, FakeAgent, report_all_healthy
from fairlead_testing.planner.world import build_node
from fairlead_wire.protocol.assignment import Assignment, Observation, Subject, compute_increment
from fairlead_wire.protocol.task import TaskState
from fairlead_wire.protocol.usage import DOCKER, Disk, Usage
from fairlead_wire.security.channels import Credentials
from fairlead_wire.security.identity import build_csr, encode_key_pem, generate_key, hash_public_key
from fairlead_wire.util.backoff import ReconnectBackoff
from fairlead_wire.util.cancellation import is_cancelled

ZONES = 3
GIB = 2**30
MAX_CONCURRENT_DIALS = 100
_SESSION_TIMEOUT_SECONDS = 300.0


@dataclass
class SwarmAgent(FakeAgent):
    """A fake agent that reconnects like the real one. Timestamps come from `time.monotonic`."""

    spreads: bool = True
    """Whether reconnects are spread out by fleet size. Older agents do not do this."""
    reload_seconds: float = 5.0
    """The interval at which CoreDNS checks its configuration for changes."""
    is_connected: bool = False
    current: AgentSession | None = None
    sessions: int = 0
    welcomed_at: float = 0.0
    sources_at: float = 0.0
    assigned_at: float = 0.0
    next_report: session_pb2.SessionRequest | None = None

    def prepare_report(self) -> None:
        """Encode the next session's first report now, so that it takes no CPU time from the controller then."""
        if self.assigned.revision:
            self.next_report = AgentSession(None, self.assigned).encode_report(report_all_healthy(self.assigned))

    async def stay_connected(self, dial_limit: asyncio.Semaphore) -> None:
        """Open one session after another until canceled.

        `dial_limit` bounds concurrent handshakes. Without it, thousands of agents in one process would miss deadlines
        that agents on separate servers meet.
        """
        pauses, delay = ReconnectBackoff(random.random), 0.0
        while True:
            await asyncio.sleep(delay)
            welcome = None
            with suppress(grpc.RpcError, TimeoutError, EOFError, asyncio.InvalidStateError, asyncio.CancelledError):
                async with AsyncExitStack() as stack:
                    async with dial_limit, asyncio.timeout(WELCOME_TIMEOUT_SECONDS):
                        session = await stack.enter_async_context(self.session())
                        await session.call.wait_for_connection()
                    session.deadline = _SESSION_TIMEOUT_SECONDS
                    async with asyncio.timeout(WELCOME_TIMEOUT_SECONDS + pauses.extra_timeout):
                        welcome = await session.hello(self.facts)
                    await self._run_session(session, welcome.heartbeat_ms / 1000)
            if is_cancelled():
                raise asyncio.CancelledError
            if welcome is None:
                delay = pauses.get_delay_after_failure()
            else:
                spread = welcome.spread_ms / 1000 if self.spreads else 0.0
                delay = pauses.get_delay_after_session(time.monotonic() - self.welcomed_at, spread)

    async def _run_session(self, session: AgentSession, period: float) -> None:
        self.is_connected, self.sessions, self.welcomed_at = True, self.sessions + 1, time.monotonic()
        self.current = session
        tasks = {asyncio.create_task(self._send_heartbeats(session, period))}
        try:
            if (report := self.next_report) is not None:
                session.sequence, self.next_report = len(report.observations.observations), None
                await session.send(report)
            elif session.assigned.revision:
                await session.observe(*report_all_healthy(session.assigned))
            while (message := await session.call.read()) is not grpc.aio.EOF:
                if await self._handle_message(session, message):
                    tasks.add(asyncio.create_task(self._report_reload(session)))
        finally:
            self.is_connected = False
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)

    async def _handle_message(self, session: AgentSession, message: session_pb2.SessionResponse) -> bool:
        """Handle a message, and return whether CoreDNS has to reload its configuration."""
        if message.HasField("image_sources"):
            self.sources_at = time.monotonic()
        elif message.HasField("instruction"):
            await self._execute_instruction(session, message.instruction)
        elif message.HasField("assignment"):
            return await self._apply_assignment(session, message.assignment)
        return False

    async def _apply_assignment(self, session: AgentSession, message: session_pb2.Assignment) -> bool:
        """Report the entries that the message changes, and return whether a running CoreDNS has to reload."""
        self.assigned_at, previous = time.monotonic(), session.assigned
        session.apply_assignment(message)
        self.assigned = session.assigned
        increment = compute_increment(previous, self.assigned)
        reloads = [check for check in increment.questions if check.identity and previous.questions]
        changed = Assignment(
            tasks=increment.tasks,
            files=increment.files,
            certificates=increment.certificates,
            objects=increment.objects,
            removals=increment.removals,
            questions=tuple(check for check in increment.questions if check not in reloads),
        )
        pending = (Observation(Subject.QUESTION, check.name, check.digest, TaskState.PENDING) for check in reloads)
        await session.observe(*report_all_healthy(changed), *pending)
        return bool(reloads)

    async def _report_reload(self, session: AgentSession) -> None:
        """Wait for CoreDNS to reload its configuration, and report the check for that as passed."""
        await asyncio.sleep(random.uniform(0, self.reload_seconds))
        checks = tuple(check for check in session.assigned.questions if check.identity)
        await session.observe(*report_all_healthy(Assignment(questions=checks)))

    async def _send_heartbeats(self, session: AgentSession, period: float) -> None:
        beats_per_usage = max(1, round(USAGE_INTERVAL_SECONDS / period))
        for number in count():
            await session.heartbeat(None if number % beats_per_usage else self.usage)
            await asyncio.sleep(period)


async def enroll_swarm(
    store: Store, size: int, cluster_of: Callable[[int], str] = lambda number: ""
) -> list[SwarmAgent]:
    """Write `size` nodes directly to the store and return their agents. `cluster_of` picks each node's cluster."""

    def enroll_all(repositories: Repositories) -> list[SwarmAgent]:
        fleet, ca = repositories.fleets.get(), repositories.cas.get(FLEET, FLEET)
        assert fleet is not None
        assert ca is not None
        members = [_build_member(fleet, ca, number, cluster_of(number)) for number in range(size)]
        repositories.nodes.put_many(node for node, _ in members)
        return [agent for _, agent in members]

    return await store.write(enroll_all)


def _build_member(fleet: FleetRecord, ca: CaRecord, number: int, cluster: str) -> tuple[Node, SwarmAgent]:
    facts = {"address": f"172.20.{number // 250}.{number % 250 + 1}", "machine_id": f"{number:032x}"}
    facts |= {"cpus": 8, "memory_bytes": 32 * GIB, "kernel": "6.12.0", "cgroup_version": 2, "live_restore": True}
    facts |= {"asks_questions": True, "keeps_members": False}
    record, key = (
        build_node(number, f"node-{number:04}", {"zone": f"z{number % ZONES}"}, cluster, **facts),
        generate_key(),
    )
    chain = issue_node_certificate(ca, record.id, build_csr(key), IssueStamp.generate(Clock(time.time, os.urandom)))
    leaf = x509.load_pem_x509_certificate(chain)
    digest, ends = hash_public_key(leaf).hex(), leaf.not_valid_after_utc.timestamp()
    node = replace(record, enrolled_at=time.time(), key_digest=digest, certificate_ends=ends)
    credentials = Credentials(fleet.id, ca.certificate, chain, encode_key_pem(key))
    usage = Usage(number * 37 % 1000, (1 + number % 30) * GIB, (Disk(DOCKER, 60 * GIB, 100 * GIB),), 80 * 2**20, 900)
    return node, SwarmAgent(fleet.fleet_endpoint, credentials, record.facts, usage=usage)


@asynccontextmanager
async def connect_swarm(members: Sequence[SwarmAgent]) -> AsyncIterator[None]:
    """Connect the agents in batches and enter the block once all are connected."""
    dial_limit = asyncio.Semaphore(MAX_CONCURRENT_DIALS)
    tasks: list[asyncio.Task[None]] = []
    try:
        for first in range(0, len(members), MAX_CONCURRENT_DIALS):
            batch = members[first : first + MAX_CONCURRENT_DIALS]
            tasks += [asyncio.create_task(member.stay_connected(dial_limit)) for member in batch]
            await until_all(batch, lambda member: member.is_connected and member.sources_at > 0)
        yield
    finally:
        for task in tasks:
            task.cancel()
        for result in await asyncio.gather(*tasks, return_exceptions=True):
            if isinstance(result, Exception):
                raise result


async def until_all(
    members: Sequence[SwarmAgent], condition: Callable[[SwarmAgent], bool], seconds: float = 60.0
) -> None:
    """Wait until `condition` is true for every agent."""
    end = time.monotonic() + seconds
    while not all(map(condition, members)):
        assert time.monotonic() < end, f"only {sum(map(condition, members))} of {len(members)} within {seconds:.0f} s"
        await asyncio.sleep(0.1)
