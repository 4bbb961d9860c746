"""Runs the agent's real loop, worker and reporter against fakes on virtual time, checking invariants at each step."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime, timedelta
from ipaddress import ip_address
from typing import Any

from cryptography import x509
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.x509.oid import ExtendedKeyUsageOID, NameOID

from fairlead_agent.effects import LivenessProber
from fairlead_agent.images.fetching import ImageFetcher
from fairlead_agent.loop import AgentLoop, Clock
from fairlead_agent.machine.instructions import Instruction
from fairlead_agent.machine.view import PersistentState, View
from fairlead_agent.runtime.port import NameTaken
from fairlead_agent.session.event_queue import EventQueue
from fairlead_agent.session.reporter import Reporter
from fairlead_agent.worker import Worker
from fairlead_testing.agent.fake_host import (
    FakeConnectivityChecker,
    FakeEtcdData,
    FakeHost,
    FakeObjects,
    FakePolicy,
    FakeProber,
)
from fairlead_testing.agent.fake_runtime import FakeRuntime
from fairlead_testing.agent.invariants import validate_instructions, validate_view
from fairlead_wire.errors import Unreachable
from fairlead_wire.protocol.assignment import Assignment, CertificateSpec, Observation, Subject
from fairlead_wire.protocol.task import TaskState
from fairlead_wire.security.identity import generate_key

# The wall clock time at which virtual time starts.
EPOCH = 1_800_000_000.0
# The fake Engine restarts containers only when it is called, so the harness calls it at this interval.
_TICK_SECONDS = 0.05
_UNDELAYED_CALLS = frozenset(("engine", "events"))


class LaggingRuntime:
    """Wraps a runtime to add a delay before and after each call. Name conflicts are recorded in `doubles`."""

    def __init__(self, inner: FakeRuntime, lag: Callable[[], float], doubles: list[str]) -> None:
        self._inner, self._lag, self._name_conflicts = inner, lag, doubles

    def __getattr__(self, name: str) -> Any:
        call = getattr(self._inner, name)
        if name in _UNDELAYED_CALLS:
            return call

        async def call_with_lag(*arguments: Any) -> Any:
            await asyncio.sleep(self._lag())
            try:
                result = await call(*arguments)
            except NameTaken as error:
                self._name_conflicts.append(str(error))
                raise
            await asyncio.sleep(self._lag())
            return result

        return call_with_lag


@dataclass
class FakeIssuer:
    """Issues the certificates of an assignment with a throwaway CA. `away` simulates a closed session."""

    specs: Callable[[], Sequence[CertificateSpec]]
    wall: Callable[[], float]
    away: bool = False
    issued: list[str] = field(default_factory=list)

    async def issue(self, cluster: str, requests: Sequence[tuple[str, bytes]]) -> dict[str, bytes]:
        if self.away:
            raise Unreachable("The controller is unreachable.")
        specs_by_path = {spec.path: spec for spec in self.specs()}
        self.issued += [path for path, _ in requests]
        return {path: self._sign_request(specs_by_path[path], request) for path, request in requests}

    def _sign_request(self, spec: CertificateSpec, request: bytes) -> bytes:
        attributes = [x509.NameAttribute(NameOID.COMMON_NAME, spec.common_name)]
        if spec.organization:
            attributes.append(x509.NameAttribute(NameOID.ORGANIZATION_NAME, spec.organization))
        now = datetime.fromtimestamp(self.wall(), UTC)
        usages = [ExtendedKeyUsageOID.SERVER_AUTH] * spec.server + [ExtendedKeyUsageOID.CLIENT_AUTH] * spec.client
        builder = (
            x509.CertificateBuilder()
            .subject_name(x509.Name(attributes))
            .issuer_name(x509.Name([x509.NameAttribute(NameOID.COMMON_NAME, "authority")]))
            .public_key(x509.load_der_x509_csr(request).public_key())
            .serial_number(int(f"{x509.random_serial_number() >> 64:x}{spec.serial_suffix}", 16))
            .not_valid_before(now - timedelta(hours=1))
            .not_valid_after(now + timedelta(days=spec.days))
        )
        names: list[x509.GeneralName] = [x509.DNSName(name) for name in spec.dns_names]
        names += [x509.IPAddress(ip_address(item)) for item in spec.ip_addresses]
        if names:
            builder = builder.add_extension(x509.SubjectAlternativeName(names), critical=False)
        if usages:
            builder = builder.add_extension(x509.ExtendedKeyUsage(usages), critical=False)
        if spec.issuer:
            key_identifier = x509.AuthorityKeyIdentifier(bytes.fromhex(spec.issuer), None, None)
            builder = builder.add_extension(key_identifier, critical=False)
        return builder.sign(generate_key(), hashes.SHA256()).public_bytes(serialization.Encoding.PEM)


@dataclass
class AgentHarness:
    """One simulated node with its agent.

    `saved` is the journal's content, and `full` makes journal writes fail. `ahead` is the wall clock offset in seconds.
    `turns` counts the loop's decisions.
    """

    runtime: FakeRuntime
    host: FakeHost = field(default_factory=FakeHost)
    prober: FakeProber = field(default_factory=FakeProber)
    objects: FakeObjects = field(default_factory=FakeObjects)
    asker: FakeConnectivityChecker = field(default_factory=FakeConnectivityChecker)
    policy: FakePolicy = field(default_factory=FakePolicy)
    etcd_data: FakeEtcdData = field(default_factory=FakeEtcdData)
    liveness: LivenessProber | None = None
    lag: Callable[[], float] | None = None
    random: Callable[[], float] = lambda: 0.5
    saved: PersistentState = field(default_factory=PersistentState)
    full: bool = False
    ahead: float = 0.0
    reporter: Reporter = field(default_factory=Reporter)
    happenings: EventQueue = field(default_factory=EventQueue)
    instructions: list[Instruction] = field(default_factory=list)
    doubles: list[str] = field(default_factory=list)
    turns: int = 0
    issuer: FakeIssuer = field(init=False)
    loop: AgentLoop = field(init=False)
    _tasks: list[asyncio.Task[None]] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.issuer = FakeIssuer(lambda: self.view.assignment.certificates, self.wall)

    @property
    def view(self) -> View:
        return self.loop.view

    @staticmethod
    def steady() -> float:
        return asyncio.get_running_loop().time()

    def wall(self) -> float:
        return EPOCH + self.ahead + self.steady()

    # Lifecycle

    def start(self) -> None:
        runtime: Any = LaggingRuntime(self.runtime, self.lag, self.doubles) if self.lag else self.runtime
        worker = Worker(
            runtime=runtime,
            host=self.host,
            prober=self.prober,
            objects=self.objects,
            issuer=self.issuer,
            wall=self.wall,
            monotonic=self.steady,
            image_fetcher=ImageFetcher(runtime=runtime),
            checker=self.asker,
            etcd_data=self.etcd_data,
            liveness=self.liveness,
        )
        clock = Clock(self.steady, self.wall, self.random)
        self.reporter, self.happenings = Reporter(), EventQueue()
        self.loop = AgentLoop(
            worker=worker,
            policy=self.policy,
            persistent=self.saved,
            save=self._save,
            reporter=self.reporter,
            event_queue=self.happenings,
            clock=clock,
            check_invariants=self._check_invariants,
        )
        self._tasks = [asyncio.create_task(self.loop.run()), asyncio.create_task(self._tick())]

    async def stop(self) -> None:
        """Stop the agent abruptly, without finishing work in progress."""
        for task in self._tasks:
            task.cancel()
        results = await asyncio.gather(*self._tasks, return_exceptions=True)
        for result in results:
            if isinstance(result, Exception):
                raise result

    async def restart(self) -> None:
        online = self.view.online
        await self.stop()
        self.start()
        if online:
            await self.online()

    async def online(self, generation: int = 1, revision: int = 0) -> None:
        self.issuer.away = False
        await self.loop.on_session_start(generation, is_trusted=True, revision=revision)

    def offline(self) -> None:
        self.issuer.away = True
        self.loop.on_session_end()

    async def assign(self, assignment: Assignment) -> None:
        await self.loop.assign(assignment)

    # Observations

    def get_observation(self, name: str, subject: Subject = Subject.TASK) -> Observation | None:
        """Return the latest observation of a subject, or None."""
        return self.reporter.latest.get((subject, name))

    async def until(self, condition: Callable[[], bool], seconds: float = 120.0, step: float = 0.01) -> None:
        """Advance virtual time until `condition` is true, and fail after `seconds`."""
        end = self.steady() + seconds
        while not condition():
            self._raise_if_crashed()
            assert self.steady() < end, f"not within {seconds} s; last seen: {self.reporter.latest}"
            await asyncio.sleep(step)

    async def advance_time(self, seconds: float) -> None:
        """Advance virtual time and check that the agent is still running."""
        await asyncio.sleep(seconds)
        self._raise_if_crashed()

    async def until_state(self, component: str, state: TaskState, seconds: float = 120.0) -> Observation:
        def has_state() -> bool:
            observation = self.get_observation(component)
            return observation is not None and observation.state is state

        await self.until(has_state, seconds)
        observation = self.get_observation(component)
        assert observation is not None
        return observation

    async def until_healthy(self, *components: str) -> None:
        for component in components:
            await self.until_state(component, TaskState.HEALTHY)

    def calls(self, *verbs: str) -> list[str]:
        """Return the Engine calls that begin with one of `verbs`, in order."""
        return [call for call in self.runtime.calls if call.split()[0] in verbs]

    def clear_history(self) -> None:
        self.runtime.calls.clear()
        self.instructions.clear()

    def _raise_if_crashed(self) -> None:
        """Raise the exception of any agent task that has crashed."""
        for task in self._tasks:
            if task.done():
                task.result()

    def _check_invariants(self, view: View, instructions: tuple[Instruction, ...]) -> None:
        self.turns += 1
        validate_view(view)
        validate_instructions(view, instructions)
        self.instructions += instructions

    async def _save(self, memory: PersistentState) -> None:
        if self.full:
            raise OSError(28, "No space left on device")
        self.saved = memory

    async def _tick(self) -> None:
        while True:
            await asyncio.sleep(_TICK_SECONDS)
            if not self.runtime.away:
                self.runtime.catch_up()


@asynccontextmanager
async def run_agent(*images: str, **options: Any) -> AsyncIterator[AgentHarness]:
    """Run an online agent whose node has `images`. Other images cannot be pulled."""
    loop = asyncio.get_running_loop()
    runtime = FakeRuntime(images, now_ms=lambda: int((EPOCH + loop.time()) * 1000))
    harness = AgentHarness(runtime, **options)
    harness.start()
    await harness.online()
    try:
        yield harness
    finally:
        await harness.stop()
