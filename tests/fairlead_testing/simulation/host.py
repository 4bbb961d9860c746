"""The host of a simulated server: slow file operations, a disk that can fill up, and realistic probes."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Set
from dataclasses import dataclass
from typing import TypeVar

from fairlead_agent.effects import ApplyResult, HostFailure, ProbeResult
from fairlead_agent.machine.view import PersistentState
from fairlead_agent.runtime.port import Runtime
from fairlead_controller.plan import catalog
from fairlead_testing.agent.fake_host import FakeFile, FakeHost, FakeObjects
from fairlead_testing.agent.fake_runtime import FakeContainer
from fairlead_testing.planner.fake_etcd import FakeEtcd
from fairlead_testing.simulation.engine import SimulatedEngine
from fairlead_testing.simulation.process import SimulatedProcess
from fairlead_testing.simulation.ticks import PROBE_TICK, TICK, round_up_to_tick
from fairlead_wire.protocol.assignment import CertificateSpec, FileSpec, ObjectSpec
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.object_targets import EtcdMembership
from fairlead_wire.protocol.pod_runtimes import POD_CONTAINER_LABELS
from fairlead_wire.protocol.task import Footprint, Probe

T = TypeVar("T")

ETCD_DATA_FILE = "/var/lib/etcd/data/member/snap/db"
DISK_FULL_ERROR = "no space left on device; make room"

# The components that must run on the same node for a component to be healthy, and those that need an API server.
_LOCAL_DEPENDENCIES = {
    catalog.APISERVER: (catalog.API_PROXY,),
    catalog.CONTROLLER_MANAGER: (catalog.APISERVER,),
    catalog.SCHEDULER: (catalog.APISERVER,),
    catalog.KUBELET: (catalog.API_PROXY,),
}
_NEEDS_APISERVER = (catalog.KUBELET, catalog.KUBE_PROXY, catalog.FLANNEL)


class JournalDisk:
    """The disk that stores the agent's journal. `visible` survives a process exit, and `durable` a power failure."""

    def __init__(self) -> None:
        self.visible = self.durable = PersistentState()
        self.full = False

    async def save(self, memory: PersistentState, process: SimulatedProcess, delay: Callable[[], float]) -> None:
        """Save the journal in the steps of an atomic write: temporary file, fsync, rename and directory fsync."""
        await asyncio.sleep(delay())
        process.check()
        if self.full:
            raise OSError(28, "No space left on device")
        self.visible = memory
        await asyncio.sleep(delay())
        process.check()
        self.durable = memory

    def lose_power(self, renamed: bool) -> None:
        """Simulate a power failure. `renamed` is whether the last unsynced rename reached the disk."""
        self.durable = self.visible = self.visible if renamed else self.durable


@dataclass
class EtcdHandle:
    """One server's view of the cluster's etcd. `running` returns the peer URLs of the running members."""

    etcd: FakeEtcd
    peer: str
    running: Callable[[], Set[str]]

    def has_quorum(self) -> bool:
        voters, running = {peer for peer, member in self.etcd.members.items() if member.is_voter}, self.running()
        return 2 * len(voters & running) > len(voters)

    def votes(self) -> bool:
        return self.peer in self.etcd.members and self.etcd.members[self.peer].is_voter

    async def apply(self, spec: ObjectSpec) -> ApplyResult:
        running = self.running()
        if self.peer not in running:
            return ApplyResult(False, True, "etcd on this node does not answer")
        return self.etcd.apply(spec, running)


@dataclass
class HealthModel:
    """Derives the health of a server's components from their dependencies."""

    engine: SimulatedEngine
    some_apiserver: Callable[[], bool]
    warm_up: Callable[[FakeContainer], float]
    etcd: EtcdHandle

    def find_probe_failure(self, probe: Probe) -> str:
        container = self.engine.find_probe_target(probe)
        if container is None:
            return "connection refused"
        if asyncio.get_running_loop().time() < self.warm_up(container):
            return "not yet"
        labels = container.spec.footprint.container_labels
        runtimes = (name for name, own_labels in POD_CONTAINER_LABELS.items() if labels == own_labels)
        for needed in (*runtimes, *_LOCAL_DEPENDENCIES.get(container.component, ())):
            if not self.engine.runs(needed):
                return f"{needed} does not answer"
        if container.component in _NEEDS_APISERVER and not self.some_apiserver():
            return "no apiserver answers"
        if container.component in (catalog.ETCD, catalog.APISERVER) and not self.etcd.has_quorum():
            return "etcd has no leader"
        return "a learner has no vote" if container.component == catalog.ETCD and not self.etcd.votes() else ""


@dataclass(frozen=True)
class SimulatedProber:
    """A prober that reports the health from a `HealthModel`. `latency` returns a component's response time."""

    health_model: HealthModel
    latency: Callable[[], float] = lambda: 0.0

    async def probe(self, probe: Probe, seconds: float = 2.0) -> ProbeResult:
        now, latency = asyncio.get_running_loop().time(), self.latency()
        if latency > seconds:
            await asyncio.sleep(seconds)
            return ProbeResult(False, "no response", timed_out=True)
        await asyncio.sleep(round_up_to_tick(now + latency + TICK, PROBE_TICK) - now)
        reason = self.health_model.find_probe_failure(probe)
        return ProbeResult(not reason, reason)


@dataclass(frozen=True)
class SimulatedObjects:
    """Applies Kubernetes objects through the server's local API server."""

    objects: FakeObjects
    engine: SimulatedEngine
    process: SimulatedProcess
    delay: Callable[[], float]
    etcd: EtcdHandle

    async def apply(self, spec: ObjectSpec) -> ApplyResult:
        return await self._call_apiserver(
            lambda: self.etcd.apply(spec) if spec.name == EtcdMembership.name else self.objects.apply(spec)
        )

    async def remove(self, path: str) -> ApplyResult:
        return await self._call_apiserver(lambda: self.objects.remove(path))

    async def prune(self, path: str) -> ApplyResult:
        return await self._call_apiserver(lambda: self.objects.prune(path))

    async def _call_apiserver(self, call: Callable[[], Awaitable[ApplyResult]]) -> ApplyResult:
        await asyncio.sleep(self.delay())
        self.process.check()
        if not self.engine.runs(catalog.APISERVER):
            return ApplyResult(False, True, "The apiserver does not answer.")
        result = await call()
        await asyncio.sleep(self.delay())
        return result


@dataclass(frozen=True)
class HostHandle:
    """One agent process's access to its server. Implements `Host`."""

    host: FakeHost
    disk: JournalDisk
    process: SimulatedProcess
    delay: Callable[[], float]

    def read_boot_id(self) -> str:
        return self.host.read_boot_id()

    async def read_facts(self, runtime: Runtime) -> Facts:
        return await self.host.read_facts(runtime)

    async def make_directory(self, spec: str, cluster: str) -> None:
        await self._write(lambda: self.host.make_directory(spec, cluster))

    async def read_file_digest(self, path: str) -> str:
        return await self.host.read_file_digest(path)

    async def read_file_mode(self, path: str) -> int:
        return await self.host.read_file_mode(path)

    async def read_file_ctime(self, path: str) -> int:
        return await self.host.read_file_ctime(path)

    async def read_file(self, path: str) -> bytes:
        return await self.host.read_file(path)

    async def write_file(self, file: FileSpec, cluster: str) -> None:
        await self._write(lambda: self.host.write_file(file, cluster))

    async def write_key_and_certificate(
        self, spec: CertificateSpec, key_pem: bytes, certificate_pem: bytes, cluster: str
    ) -> None:
        """Write the two files separately, so that a kill in between leaves a mismatched key and certificate."""
        before = self.host.files.get(spec.path, FakeFile(b"")).content
        await self._write(lambda: self.host.write_key_and_certificate(spec, key_pem, before, cluster))
        await self._write(lambda: self.host.write_key_and_certificate(spec, key_pem, certificate_pem, cluster))

    async def clean_footprint(self, footprint: Footprint, destroy_data: bool, runtime: Runtime) -> tuple[str, ...]:
        return await self._run_with_delay(lambda: self.host.clean_footprint(footprint, destroy_data, runtime))

    async def list_ledgers(self) -> tuple[str, ...]:
        return await self.host.list_ledgers()

    async def undo_ledger(self, cluster: str) -> tuple[str, ...]:
        return await self._run_with_delay(lambda: self.host.undo_ledger(cluster))

    async def _write(self, work: Callable[[], Awaitable[None]]) -> None:
        if self.disk.full:
            raise HostFailure(DISK_FULL_ERROR)
        await self._run_with_delay(work)

    async def _run_with_delay(self, work: Callable[[], Awaitable[T]]) -> T:
        await asyncio.sleep(self.delay())
        self.process.check()
        result = await work()
        await asyncio.sleep(self.delay())
        return result
