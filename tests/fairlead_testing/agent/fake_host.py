"""In-memory fakes of the agent's effect interfaces: host, prober, objects, connectivity checks, policy and relays."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace

from fairlead_agent.effects import ApplyResult, HostFailure, ProbeResult
from fairlead_agent.runtime.port import EngineUnavailable, Runtime
from fairlead_wire.protocol.actions import Action, ActionKind
from fairlead_wire.protocol.assignment import CertificateSpec, FileSpec, ObjectSpec, Question
from fairlead_wire.protocol.facts import DOCKER_FACTS, Facts
from fairlead_wire.protocol.object_targets import WorkloadReadiness
from fairlead_wire.protocol.snapshots import Snapshot
from fairlead_wire.protocol.task import Footprint, Probe, TaskSpec, compute_digest
from fairlead_wire.protocol.workloads import ReadyPods, Workload, decode_request, encode_counts

READY_PODS = (ReadyPods(Workload("shop", "db", "StatefulSet", "apps/v1"), 2),)


@dataclass
class FakeFile:
    """A file on a `FakeHost`."""

    content: bytes
    mode: int = 0o644
    changed_ms: int = 0


@dataclass
class FakeHost:
    """A host that stores its files in a dictionary. `refusals` maps a path to the error for writing it."""

    host_facts: Facts = field(default_factory=lambda: Facts("node-1", docker_version="26.1.5", docker_api="1.45"))
    files: dict[str, FakeFile] = field(default_factory=dict)
    directories: dict[str, str] = field(default_factory=dict)
    """Maps a path to its mount propagation, such as "rshared", or to ""."""
    refusals: dict[str, str] = field(default_factory=dict)
    boots: int = 1
    cleaned: list[tuple[Footprint, bool]] = field(default_factory=list)
    calls: list[str] = field(default_factory=list)
    _original_files: dict[str, dict[str, FakeFile | None]] = field(default_factory=dict)
    _created_directories: dict[str, list[str]] = field(default_factory=dict)

    async def read_facts(self, runtime: Runtime) -> Facts:
        try:
            await runtime.engine()
        except EngineUnavailable:
            without_docker = Facts(self.host_facts.hostname)
            return replace(self.host_facts, **{name: getattr(without_docker, name) for name in DOCKER_FACTS})
        return self.host_facts

    def read_boot_id(self) -> str:
        return f"boot-{self.boots}"

    def reboot(self) -> None:
        """Simulate a reboot, which removes mounts and keeps files."""
        self.boots += 1
        self.directories = dict.fromkeys(self.directories, "")

    async def make_directory(self, spec: str, cluster: str) -> None:
        path, _, propagation = spec.partition(":")
        self._record_or_fail("make_directory", path)
        if path not in self.directories:
            self._created_directories.setdefault(cluster, []).append(path)
        self.directories[path] = propagation or self.directories.get(path, "")

    async def read_file_digest(self, path: str) -> str:
        return compute_digest(self.files[path].content) if path in self.files else ""

    async def read_file_mode(self, path: str) -> int:
        return self.files[path].mode if path in self.files else 0

    async def write_file(self, file: FileSpec, cluster: str) -> None:
        self._record_or_fail("write_file", file.path)
        self._store_file(file.path, FakeFile(file.content, file.mode), cluster)

    async def read_file_ctime(self, path: str) -> int:
        return self.files[path].changed_ms if path in self.files else 0

    async def read_file(self, path: str) -> bytes:
        if path not in self.files:
            raise HostFailure(f"{path}: No such file or directory")
        return self.files[path].content

    async def write_key_and_certificate(
        self, spec: CertificateSpec, key_pem: bytes, certificate_pem: bytes, cluster: str
    ) -> None:
        self._record_or_fail("write_key_and_certificate", spec.path)
        self._store_file(spec.key_path, FakeFile(key_pem, 0o600), cluster)
        self._store_file(spec.path, FakeFile(certificate_pem), cluster)

    async def clean_footprint(self, footprint: Footprint, destroy_data: bool, runtime: Runtime) -> tuple[str, ...]:
        self.calls.append("clean_footprint")
        for label in footprint.container_labels:
            await runtime.remove_labelled(label)
        self.cleaned.append((footprint, destroy_data))
        removed = footprint.directories + (footprint.data_directories if destroy_data else ())
        self._delete_files(lambda path: path in footprint.files or any(path.startswith(f"{top}/") for top in removed))
        return () if destroy_data else tuple(f"The data in {path} was kept." for path in footprint.data_directories)

    async def list_ledgers(self) -> tuple[str, ...]:
        return tuple(sorted({*self._original_files, *self._created_directories}))

    async def undo_ledger(self, cluster: str) -> tuple[str, ...]:
        self.calls.append("undo_ledger")
        for path, before in self._original_files.pop(cluster, {}).items():
            if before is None:
                self.files.pop(path, None)
            else:
                self.files[path] = before
        for path in self._created_directories.pop(cluster, []):
            self.directories.pop(path, None)
        return ()

    def _record_or_fail(self, call: str, path: str) -> None:
        """Record the call and raise `HostFailure` if the path is in `refusals`."""
        self.calls.append(f"{call} {path}")
        if path in self.refusals:
            raise HostFailure(self.refusals[path])

    def _store_file(self, path: str, file: FakeFile, cluster: str) -> None:
        self._original_files.setdefault(cluster, {}).setdefault(path, self.files.get(path))
        self.files[path] = file

    def _delete_files(self, predicate: Callable[[str], bool]) -> None:
        for path in [path for path in self.files if predicate(path)]:
            del self.files[path]


@dataclass
class FakeProber:
    """A prober that reports every probe as healthy unless configured otherwise.

    `unhealthy` maps a probe's port or path to a failure message. `answer` overrides the result. `takes` returns the
    duration of the next probe in seconds.
    """

    unhealthy: dict[int | str, str] = field(default_factory=dict)
    probes: list[Probe] = field(default_factory=list)
    answer: Callable[[Probe], ProbeResult] | None = None
    takes: Callable[[], float] | None = None

    async def probe(self, probe: Probe, seconds: float = 2.0) -> ProbeResult:
        self.probes.append(probe)
        if self.takes is not None:
            await asyncio.sleep(self.takes())
        if self.answer is not None:
            return self.answer(probe)
        reason = self.unhealthy.get(probe.port) or self.unhealthy.get(probe.path)
        return ProbeResult(reason is None, reason or "")


@dataclass
class FakeObjects:
    """An in-memory store of Kubernetes objects, keyed by API path.

    `away` makes the API server unreachable. `refused` maps a path to a permanent error. `lacking` maps a path to the
    reason why the applied object is not ready. `seconds` is the duration of each call. `unready_workload` is the
    report while a workload is less ready than before a wave.
    """

    manifests: dict[str, str] = field(default_factory=dict)
    away: bool = False
    seconds: float = 0.0
    refused: Mapping[str, str] = field(default_factory=dict)
    lacking: Mapping[str, str] = field(default_factory=dict)
    applied: list[str] = field(default_factory=list)
    unready_workload: str = ""

    async def apply(self, spec: ObjectSpec) -> ApplyResult:
        await self._delay()
        if self.away:
            return ApplyResult(False, True, "the API server is not responding")
        if isinstance(spec.target, WorkloadReadiness):
            return self._check_workloads(spec)
        if spec.path in self.refused:
            return ApplyResult(False, False, self.refused[spec.path])
        self.manifests[spec.path] = spec.manifest
        self.applied.append(spec.name)
        if reason := self.lacking.get(spec.path):
            return ApplyResult(False, True, reason, unready=True)
        return ApplyResult(True)

    def _check_workloads(self, spec: ObjectSpec) -> ApplyResult:
        if decode_request(spec).expected is None:
            return ApplyResult(True, payload=encode_counts(READY_PODS))
        return ApplyResult(False, True, self.unready_workload) if self.unready_workload else ApplyResult(True)

    async def remove(self, path: str) -> ApplyResult:
        await self._delay()
        if self.away:
            return ApplyResult(False, True, "the API server is not responding")
        self.manifests.pop(path, None)
        return ApplyResult(True)

    async def prune(self, path: str) -> ApplyResult:
        return await self.remove(path)

    async def _delay(self) -> None:
        if self.seconds:
            await asyncio.sleep(self.seconds)


@dataclass
class FakeConnectivityChecker:
    """A connectivity checker whose checks all pass unless configured otherwise.

    `silent` maps a check's name to its failure. `taken` is the error for acquiring an address, and `lost` is the error
    for running checks from it. `rounds` records the check names of each round.
    """

    silent: dict[str, str] = field(default_factory=dict)
    taken: str = ""
    lost: str = ""
    addresses: list[str] = field(default_factory=list)
    rounds: list[tuple[str, ...]] = field(default_factory=list)

    async def set_pod_address(self, address: str) -> None:
        if self.taken and address:
            raise HostFailure(self.taken)
        self.addresses.append(address)

    async def run_checks(self, checks: Sequence[Question]) -> Mapping[str, ProbeResult]:
        if self.lost:
            raise HostFailure(self.lost)
        self.rounds.append(tuple(check.name for check in checks))
        return {
            check.name: ProbeResult(check.name not in self.silent, self.silent.get(check.name, "")) for check in checks
        }


@dataclass
class FakeEtcdData:
    """Records the actions on etcd data, each of which takes `seconds`.

    `results` has the snapshots to report by kind. `failures` has the errors of the next attempts.
    """

    seconds: float = 0.0
    results: dict[ActionKind, tuple[Snapshot, ...]] = field(default_factory=dict)
    failures: list[Exception] = field(default_factory=list)
    performed: list[ActionKind] = field(default_factory=list)
    calls: list[str] = field(default_factory=list)

    async def perform(self, action: Action, node: str) -> tuple[Snapshot, ...]:
        await asyncio.sleep(self.seconds)
        if self.failures:
            raise self.failures.pop(0)
        self.performed.append(action.kind)
        return self.results.get(action.kind, ())

    async def finish_switch(self) -> None:
        self.calls.append("finish_switch")

    async def delete_copies(self) -> None:
        self.calls.append("delete_copies")


@dataclass
class FakePolicy:
    """A node policy that allows everything except the components, paths and images in `refused`."""

    refused: dict[str, str] = field(default_factory=dict)

    def find_task_refusal(self, task: TaskSpec) -> str:
        return self.refused.get(task.component, "")

    def find_file_refusal(self, path: str) -> str:
        return self.refused.get(path, "")

    def find_image_refusal(self, reference: str) -> str:
        return self.refused.get(reference, "")

    def find_check_refusal(self) -> str:
        return self.refused.get("questions", "")
