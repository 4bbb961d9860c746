"""Runs a rehearsal in a sandbox: starts the target control plane on a snapshot and reads every object.

A minor upgrade has two passes on the same etcd, in the order of the real upgrade: with `--emulated-version`, and then
without it. kube-controller-manager and kube-scheduler only have to serve their port. They never become the leader,
because the snapshot contains the leases of the live cluster.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import partial

from fairlead_agent.effects import HostFailure
from fairlead_agent.http_client import NO_RESPONSE, read_status
from fairlead_agent.runtime.temporary import REHEARSAL_CPU_SHARES
from fairlead_agent.timeouts import scale_timeout
from fairlead_agent.verification import rehearsal_tasks, tasks
from fairlead_agent.verification.credentials import SandboxCredentials, write_credentials
from fairlead_agent.verification.etcd_reader import EtcdReader
from fairlead_agent.verification.failures import (
    SnapshotUnusable,
    StartupFailed,
    explain_response,
    explain_startup_failure,
)
from fairlead_agent.verification.object_reader import ObjectReader
from fairlead_agent.verification.sandbox import Sandbox, Server
from fairlead_agent.verification.tasks import APISERVER, ETCD
from fairlead_wire.protocol.task import TaskSpec
from fairlead_wire.protocol.verification import RehearsalProblem, RehearsalReport, RehearsalRequest

FILES_DIRECTORY = "files"


@dataclass
class PassResult:
    """The findings of one pass. `counts` has the objects of each served resource, or None if they were not read."""

    objects: int = 0
    counts: Mapping[str, int] | None = None
    problems: list[RehearsalProblem] = field(default_factory=list)


async def run_rehearsal(sandbox: Sandbox, request: RehearsalRequest, etcd: TaskSpec, snapshot: str) -> RehearsalReport:
    """Rehearse on the snapshot file at a host path. The caller sets the deadline and removes the sandbox."""
    limits = await sandbox.prepare(snapshot, with_apiserver=True, cpu_shares=REHEARSAL_CPU_SHARES)
    try:
        client = await sandbox.start_etcd(etcd, snapshot, limits.etcd_bytes, rehearsal_tasks.list_etcd_flags(etcd))
    except (HostFailure, SnapshotUnusable):
        if (state := await sandbox.inspect()) is None or state.pid:
            raise
        failure = explain_startup_failure(ETCD, state, await sandbox.read_log())
        if not isinstance(failure, StartupFailed):
            raise failure from None
        return RehearsalReport(problems=(RehearsalProblem(ETCD, str(failure)),))
    data = EtcdReader(client, explain_response)
    revision = await data.read_revision()
    await data.disarm_space_alarms()
    credentials, files = await asyncio.to_thread(_write_files, sandbox, request)
    targets = [task for task in request.tasks if task.component in rehearsal_tasks.PORTS]
    control_plane = _ControlPlane(sandbox, targets, credentials, files, limits.apiserver_bytes, revision)
    emulated = await control_plane.run_pass(request.emulated_version) if request.emulated_version else PassResult()
    return combine_passes(emulated, await control_plane.run_pass(""), request.emulated_version)


def combine_passes(emulated: PassResult, final: PassResult, emulated_version: str) -> RehearsalReport:
    """Return the report of both passes, with each problem once."""
    subjects = {(problem.component, problem.resource) for problem in final.problems}
    only_emulated = (
        replace(problem, emulated_version=emulated_version)
        for problem in emulated.problems
        if (problem.component, problem.resource) not in subjects
    )
    unserved = (problem for problem in _list_unserved(emulated, final) if (APISERVER, problem.resource) not in subjects)
    return RehearsalReport(final.objects, (*only_emulated, *final.problems, *unserved))


def _list_unserved(emulated: PassResult, final: PassResult) -> Iterator[RehearsalProblem]:
    """Yield the resources that have objects, and whose API the new version no longer serves."""
    for resource, count in (emulated.counts or {}).items():
        if count and final.counts is not None and resource not in final.counts:
            yield RehearsalProblem(APISERVER, f"the new version does not serve this API (objects: {count})", resource)


def _write_files(sandbox: Sandbox, request: RehearsalRequest) -> tuple[SandboxCredentials, dict[str, dict[str, str]]]:
    """Write the credentials and the request's files. Return the former, and the files to mount in each component."""
    directory = sandbox.resolve(f"{sandbox.scratch}/{tasks.CREDENTIALS_DIRECTORY}")
    credentials = write_credentials(directory)
    (directory / rehearsal_tasks.KUBECONFIG_FILE).write_text(rehearsal_tasks.render_kubeconfig(credentials.token))
    sandbox.resolve(f"{sandbox.scratch}/{FILES_DIRECTORY}").mkdir(mode=0o700)
    copies = {file.path: f"{sandbox.scratch}/{FILES_DIRECTORY}/{index}" for index, file in enumerate(request.files)}
    for file in request.files:
        sandbox.resolve(copies[file.path]).write_bytes(file.content)
    # A missing file is not mounted, so that the component reports it as it would in the live cluster.
    return credentials, {
        task.component: {
            mount.target: source
            for mount in rehearsal_tasks.list_file_mounts(task)
            if sandbox.resolve(source := copies.get(mount.source, mount.source)).is_file()
        }
        for task in request.tasks
    }


@dataclass(frozen=True)
class _ControlPlane:
    """The Kubernetes components of a rehearsal, which read the sandbox's etcd at the snapshot's `revision`."""

    sandbox: Sandbox
    targets: list[TaskSpec]
    credentials: SandboxCredentials
    files: Mapping[str, Mapping[str, str]]
    memory_bytes: int
    revision: int

    async def run_pass(self, emulated_version: str) -> PassResult:
        """Test all components at the same time, and remove their containers."""
        result = PassResult()
        # All tests must end before the sandbox is removed, or one could still create a container.
        outcomes = await asyncio.gather(
            *(self._test(task, emulated_version, result) for task in self.targets), return_exceptions=True
        )
        for outcome in outcomes:
            if outcome is not None:
                raise outcome
        result.problems.sort(key=lambda problem: (problem.component, problem.resource))
        return result

    async def _test(self, task: TaskSpec, emulated_version: str, result: PassResult) -> None:
        name = task.component
        memory_bytes = self.memory_bytes if name == APISERVER else self.memory_bytes // 2
        spec = rehearsal_tasks.build_server_task(
            task, self.sandbox.scratch, memory_bytes, self.files[name], emulated_version
        )
        server = await self.sandbox.start_server(spec, rehearsal_tasks.PORTS[name], self.credentials)
        wait_until = partial(self._wait_until, task, server)
        try:
            if name == APISERVER:
                await self._test_apiserver(task, server, result)
            else:
                await wait_until(partial(_is_listening, server))
        except StartupFailed as failure:
            result.problems.append(RehearsalProblem(name, str(failure)))
        await self.sandbox.stop_server(server)

    async def _test_apiserver(self, task: TaskSpec, server: Server, result: PassResult) -> None:
        wait_until = partial(self._wait_until, task, server)
        await wait_until(partial(_succeeds, server, "/version"))
        reader = ObjectReader(server.client, self.revision, wait_until, is_tolerant=True)
        try:
            result.objects = await reader.read_all()
        except SnapshotUnusable as failure:
            raise StartupFailed(str(failure)) from None
        except HostFailure:
            await self._require_running(task, server)
            raise
        result.counts = reader.counts
        result.problems += [RehearsalProblem(APISERVER, reason, name) for name, reason in reader.unreadable.items()]
        # The server cannot become ready if its informers cannot read an object.
        if not reader.unreadable:
            await wait_until(partial(_succeeds, server, "/readyz"))

    async def _wait_until(self, task: TaskSpec, server: Server, condition: Callable[[], Awaitable[bool]]) -> None:
        """Poll a condition. Raises `StartupFailed` if the server exits, or after the start timeout of its task."""
        loop = asyncio.get_running_loop()
        started_at = loop.time()

        async def is_done() -> bool:
            if await condition():
                return True
            deadline = started_at + scale_timeout(task.probe.start_timeout_ms / 1000)
            await self._require_running(task, server, is_overdue=loop.time() > deadline)
            return False

        await self.sandbox.wait_until(is_done)

    async def _require_running(self, task: TaskSpec, server: Server, is_overdue: bool = False) -> None:
        state = await self.sandbox.inspect(server)
        if state is not None and (is_overdue or not state.pid):
            await self.sandbox.require_running()
            raise explain_startup_failure(task.component, state, await self.sandbox.read_log(server))


async def _is_listening(server: Server) -> bool:
    """Return whether a server responds at all. Its status can depend on the API server, which is tested separately."""
    return await read_status(server.client, "/healthz") != NO_RESPONSE


async def _succeeds(server: Server, target: str) -> bool:
    return await read_status(server.client, target) == 200
