"""Executes the `VerifySnapshot`, `CompareSnapshot` and `RehearseSnapshot` instructions, one at a time."""

from __future__ import annotations

import asyncio
import logging
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field, replace

from fairlead_agent.components.restore.objects import RestoredObjects
from fairlead_agent.components.workload_images import find_workload_images
from fairlead_agent.effects import HostFailure, SnapshotDamaged
from fairlead_agent.http_client import HttpClient, extract_error_message
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_agent.timeouts import scale_timeout
from fairlead_agent.verification.capacity import choose_memory_limits, measure_capacity
from fairlead_agent.verification.changes import SKIPPED_DIRECTORIES, compare_keys
from fairlead_agent.verification.etcd_reader import EtcdReader
from fairlead_agent.verification.failures import RETRY_ADVICE, SnapshotUnusable, explain_response
from fairlead_agent.verification.object_reader import ObjectReader
from fairlead_agent.verification.rehearsal import run_rehearsal
from fairlead_agent.verification.sandbox import Sandbox
from fairlead_agent.verification.tasks import APISERVER, ETCD, get_key_prefix
from fairlead_wire.images.references import get_repository
from fairlead_wire.images.tenant_names import is_tenant_image
from fairlead_wire.protocol.actions import Reconciliation
from fairlead_wire.protocol.assignment import ObjectSpec
from fairlead_wire.protocol.task import TaskSpec
from fairlead_wire.protocol.verification import (
    RehearsalProblem,
    RehearsalReport,
    RehearsalRequest,
    SnapshotComparison,
    VerificationReport,
)
from fairlead_wire.protocol.workload_images import WorkloadImages

TIMEOUT_SECONDS = 840.0
"""The limit for one instruction, including the download. It allows for a snapshot of several gigabytes."""
YIELD_SECONDS = 20.0
"""How long a verification may delay a comparison or a rehearsal, which a user is waiting for."""
CLEANUP_DELAY_SECONDS = 5.0
_log = logging.getLogger(__name__)


class LiveMemberUnavailable(Exception):
    """The node's etcd member did not return its keys."""


@dataclass(frozen=True)
class PreviewRequest:
    """The inputs for previewing the reconciliation of a snapshot's objects with the assigned `objects`."""

    settings: Reconciliation
    objects: tuple[ObjectSpec, ...]
    encryption_config: bytes = field(repr=False)
    image_repositories: frozenset[str] = frozenset()

    def is_fleet_image(self, name: str) -> bool:
        """Return whether an image can be from the fleet's registry."""
        return is_tenant_image(name) or get_repository(name) in self.image_repositories


class SnapshotVerifier:
    """Tests snapshots in the node's sandbox.

    `ensure_snapshot` returns the host path of the snapshot with a name and SHA-256 checksum. `ensure_image` pulls an
    image if it is missing. The instructions raise `HostFailure` or `RuntimeFailure` if the node cannot run the test.
    """

    def __init__(
        self,
        sandbox: Sandbox,
        ensure_snapshot: Callable[[str, str], Awaitable[str]],
        ensure_image: Callable[[str], Awaitable[None]],
        live_etcd: HttpClient,
        timeout_seconds: float = TIMEOUT_SECONDS,
        yield_seconds: float = YIELD_SECONDS,
    ) -> None:
        self._sandbox = sandbox
        self._ensure_snapshot = ensure_snapshot
        self._ensure_image = ensure_image
        self._live_etcd = EtcdReader(live_etcd, _explain_live_response)
        self._timeout_seconds = timeout_seconds
        self._yield_seconds = yield_seconds
        self._lock = asyncio.Lock()
        self._verification_deadline: asyncio.Timeout | None = None
        self._is_rehearsing = False
        self._needs_cleanup = asyncio.Event()
        self._needs_cleanup.set()

    async def verify(
        self, name: str, sha256: str, tasks: Sequence[TaskSpec], encryption_config: bytes = b""
    ) -> VerificationReport:
        """Read every object of a snapshot with the etcd and API server versions in `tasks`.

        `encryption_config` replaces the live API server's keys, unless it is empty.
        """
        etcd = _require_task(tasks, ETCD)
        apiserver = _require_task(tasks, APISERVER)
        try:
            async with self._use_sandbox(can_yield=True):
                snapshot = await self._fetch_inputs(name, sha256, etcd, apiserver)
                limits = await self._sandbox.prepare(snapshot, with_apiserver=True)
                data = EtcdReader(await self._sandbox.start_etcd(etcd, snapshot, limits.etcd_bytes), explain_response)
                revision = await data.read_revision()
                await data.disarm_space_alarms()
                client = await self._sandbox.start_apiserver(apiserver, limits.apiserver_bytes, encryption_config)
                objects = await ObjectReader(client, revision, self._sandbox.wait_until).read_all()
        except SnapshotUnusable as failure:
            return VerificationReport(failure=str(failure))
        return VerificationReport(objects, "" if objects else "the snapshot contains no Kubernetes objects")

    async def compare(
        self, name: str, sha256: str, tasks: Sequence[TaskSpec], preview: PreviewRequest | None = None
    ) -> SnapshotComparison:
        """Check that etcd can read a snapshot, and list the objects that differ from those in the node's member."""
        etcd = _require_task(tasks, ETCD)
        prefix = get_key_prefix(_find_task(tasks, APISERVER))
        self._shorten_verification()
        try:
            async with self._use_sandbox(can_yield=False):
                snapshot = await self._fetch_inputs(name, sha256, etcd)
                limits = await self._sandbox.prepare(snapshot, with_apiserver=False)
                data = EtcdReader(await self._sandbox.start_etcd(etcd, snapshot, limits.etcd_bytes), explain_response)
                comparison = await self._compare_with_live_member(data, prefix)
                if preview is None:
                    return comparison
                if await anext(data.list_keys(f"{prefix}namespaces/"), None) is None:
                    raise SnapshotUnusable(f"it has no Kubernetes objects below the spec's etcd-prefix {prefix}")
                return await self._add_reconciliation(
                    comparison, data, snapshot, _require_task(tasks, APISERVER), preview
                )
        except SnapshotUnusable as failure:
            return SnapshotComparison(failure=str(failure))

    async def rehearse(self, request: RehearsalRequest) -> RehearsalReport:
        """Start the requested control plane on a snapshot, and report its startup errors and unreadable objects."""
        etcd = _require_task(request.tasks, ETCD)
        _require_task(request.tasks, APISERVER)
        if not self._is_rehearsing:
            self._shorten_verification()
        try:
            async with self._use_sandbox(can_yield=True, is_rehearsal=True):
                snapshot = await self._fetch_inputs(request.name, request.sha256, *request.tasks)
                return await run_rehearsal(self._sandbox, request, etcd, snapshot)
        except SnapshotUnusable as failure:
            return RehearsalReport(problems=(RehearsalProblem(ETCD, str(failure)),))

    async def remove_leftovers_forever(self) -> None:
        """Remove the sandbox after the agent starts, and after each test that was interrupted or could not clean up."""
        while True:
            await self._needs_cleanup.wait()
            # Docker may still be creating a container for an interrupted request.
            await asyncio.sleep(CLEANUP_DELAY_SECONDS)
            async with self._lock:
                if await self._remove_sandbox():
                    self._needs_cleanup.clear()

    async def _fetch_inputs(self, name: str, sha256: str, *tasks: TaskSpec) -> str:
        """Pull the images of the tasks and download the snapshot as needed, and return the snapshot's host path."""
        for task in tasks:
            await self._ensure_image(task.image)
        try:
            return await self._ensure_snapshot(name, sha256)
        except SnapshotDamaged as failure:
            raise SnapshotUnusable(str(failure)) from None

    async def _add_reconciliation(
        self,
        comparison: SnapshotComparison,
        data: EtcdReader,
        snapshot: str,
        apiserver: TaskSpec,
        request: PreviewRequest,
    ) -> SnapshotComparison:
        """Add what an API server finds in the snapshot. A node that is too small for one must still allow a restore."""
        try:
            await data.disarm_space_alarms()
            path = self._sandbox.resolve(snapshot)
            limits = choose_memory_limits(measure_capacity(path.parent), path.stat().st_size, with_apiserver=True)
            client = await self._sandbox.start_apiserver(apiserver, limits.apiserver_bytes, request.encryption_config)
            await self._sandbox.wait_until(ObjectReader(client, 0, self._sandbox.wait_until).is_discovery_complete)
            images = await find_workload_images(KubernetesApi(client), request.is_fleet_image)
            comparison = replace(comparison, workload_images=images)
            objects = RestoredObjects(client, lambda: request.objects)
            comparison = replace(comparison, service_cidr=await objects.read_service_cidr())
            return replace(comparison, effects=await objects.preview(request.settings))
        except (HostFailure, RuntimeFailure, SnapshotUnusable) as failure:
            if comparison.workload_images == WorkloadImages():
                comparison = replace(comparison, workload_images=WorkloadImages(failure=str(failure)))
            return replace(
                comparison, effects=(f"Could not check the Service CIDR and the restored objects: {failure}.",)
            )

    async def _compare_with_live_member(self, data: EtcdReader, prefix: str) -> SnapshotComparison:
        snapshot_keys = data.list_keys(prefix, SKIPPED_DIRECTORIES)
        try:
            return await compare_keys(snapshot_keys, self._live_etcd.list_keys(prefix, SKIPPED_DIRECTORIES))
        except LiveMemberUnavailable as failure:
            _log.info("cannot compare the snapshot with this node's etcd member: %s", failure)
        async for _ in snapshot_keys:  # the remaining keys must be readable too
            pass
        return SnapshotComparison(is_complete=False)

    def _shorten_verification(self) -> None:
        """Limit the remaining time of a running verification."""
        deadline = self._verification_deadline
        if deadline is not None and not deadline.expired():
            latest = asyncio.get_running_loop().time() + self._yield_seconds
            deadline.reschedule(min(deadline.when() or latest, latest))

    @asynccontextmanager
    async def _use_sandbox(self, can_yield: bool, is_rehearsal: bool = False) -> AsyncIterator[None]:
        """Reserve the sandbox for a limited time, and remove its containers and data afterward."""
        async with self._lock:
            seconds = scale_timeout(self._timeout_seconds)
            end = asyncio.get_running_loop().time() + seconds
            deadline = asyncio.timeout_at(end)
            try:
                async with deadline, self._explain_failures():
                    self._verification_deadline = deadline if can_yield else None
                    self._is_rehearsing = is_rehearsal
                    yield
            except TimeoutError:
                self._needs_cleanup.set()
                if deadline.when() != end:
                    raise HostFailure("the test was interrupted for a restore or a rehearsal. Try again") from None
                raise HostFailure(f"testing the snapshot timed out after {seconds:.0f} s. {RETRY_ADVICE}") from None
            except asyncio.CancelledError:
                self._needs_cleanup.set()
                raise
            finally:
                self._verification_deadline = None
                self._is_rehearsing = False
                await self._remove_sandbox()

    @asynccontextmanager
    async def _explain_failures(self) -> AsyncIterator[None]:
        """Report the exit of a server instead of the failed request that it caused, and convert file system errors."""
        try:
            yield
        except (SnapshotUnusable, HostFailure, RuntimeFailure):
            await self._sandbox.require_running()
            raise
        except OSError as error:
            raise HostFailure(
                f"cannot test the snapshot: {error}. Check that the disk is writable and has free space"
            ) from None

    async def _remove_sandbox(self) -> bool:
        """Remove the sandbox and return True, or schedule another attempt and return False."""
        try:
            await self._sandbox.remove()
        except (HostFailure, RuntimeFailure, OSError) as error:
            _log.debug("cannot remove the temporary containers and data of a snapshot test, will retry: %s", error)
            self._needs_cleanup.set()
            return False
        return True


def _find_task(tasks: Sequence[TaskSpec], component: str) -> TaskSpec | None:
    return next((task for task in tasks if task.component == component), None)


def _require_task(tasks: Sequence[TaskSpec], component: str) -> TaskSpec:
    if task := _find_task(tasks, component):
        return task
    raise HostFailure(
        f"cannot test the snapshot, because {component} is not assigned to this node. Run `fairlead cluster show` to "
        "see the control plane nodes"
    )


def _explain_live_response(action: str, status: int, body: str) -> Exception:
    return LiveMemberUnavailable(f"cannot {action}: {extract_error_message(body) or status}")
