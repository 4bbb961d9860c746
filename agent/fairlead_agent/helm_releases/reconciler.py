"""Applies the pseudo-objects of Helm releases. Every control plane agent has all of them, and one runs Helm.

The state machine calls `apply` for each release until it is settled, and periodically afterward. A call only compares
the release with its records in the cluster, so all agents report the same result. If the release is pending, it is the
next in order and no other node holds the lock, the call starts a background task that runs Helm.

A release is settled, failed or pending (see `decide`). Only a new change from the controller retries a failed one, and
later releases wait for it. All of that state is in the cluster, next to Helm's own records, so any agent can take over,
and a restored controller repeats no change.

The task continues without the controller. It is canceled if its change is no longer assigned, so that a fix
need not wait for the timeout of a broken version. `runner` describes how the next attempt recovers.

These races shape the code:

- Several agents can find the same release pending. `lock` admits one, and that runner reads the records again.
- An agent can lag behind the others. The record of a run lists the earlier changes, which no agent then performs.
- A user can run Helm too. The agent waits while that revision is in progress, up to the release's timeout.
- An etcd restore reverts the records, but not the data that hooks have changed. The restore marks the release, or
  `memory` notices the older record. Helm then waits for a user's decision about the hooks.
"""

from __future__ import annotations

import asyncio
import base64
import hashlib
import logging
from collections.abc import Callable
from dataclasses import dataclass, field, replace
from math import inf

from fairlead_agent.config import APISERVER_CA, APISERVER_CLIENT_CERTIFICATE
from fairlead_agent.effects import ApplyResult, HostFailure
from fairlead_agent.helm_releases.api import HelmReleaseError
from fairlead_agent.helm_releases.container import HelmProgram
from fairlead_agent.helm_releases.decide import Assessment, Verdict, assess_release, is_used_by_another_helm
from fairlead_agent.helm_releases.helm import ApiAccess, Helm
from fairlead_agent.helm_releases.lock import HelmLock
from fairlead_agent.helm_releases.memory import RunMemory
from fairlead_agent.helm_releases.preview import preview_release
from fairlead_agent.helm_releases.records import RUNNING, HelmReleaseState
from fairlead_agent.helm_releases.runner import HelmReleaseRunner, compute_helm_timeout
from fairlead_agent.helm_releases.store import HelmReleaseStore
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_wire.errors import FairleadError
from fairlead_wire.kubernetes.helm_previews import HelmReleasePreview
from fairlead_wire.kubernetes.helm_releases import HelmRelease, get_helm_release, parse_request
from fairlead_wire.protocol.assignment import Assignment, ObjectSpec, ObservationReason
from fairlead_wire.protocol.object_targets import HelmTarget

RETRY_SECONDS, ASSIGNMENT_POLL_SECONDS = 3.0, 0.5
_log = logging.getLogger(__name__)


@dataclass(frozen=True)
class AgentCredentials:
    """The URL of the local API server, and the agent's CAs, client certificate and key in PEM."""

    server: str
    ca: bytes
    certificate: bytes
    key: bytes = field(repr=False)


def read_agent_credentials(paths: HostPaths) -> AgentCredentials:
    """Read the current credentials from the host. Raises `HostFailure`."""
    files = (APISERVER_CA, APISERVER_CLIENT_CERTIFICATE, APISERVER_CLIENT_CERTIFICATE.replace(".crt", ".key"))
    try:
        return AgentCredentials("https://127.0.0.1:6443", *(paths.resolve(path).read_bytes() for path in files))
    except OSError as error:
        raise HostFailure(f"cannot read the agent's Kubernetes credentials: {error.strerror}") from None


@dataclass
class _Job:
    """The background task for one change. `runner` is set once it holds the lock.

    With `is_cleanup`, Helm must not run now, and the task only removes what an interrupted run has left.
    """

    release: HelmRelease
    is_cleanup: bool = False
    task: asyncio.Task[None] | None = None
    runner: HelmReleaseRunner | None = None
    error: str = ""
    retry_at: float = -inf

    @property
    def is_running(self) -> bool:
        return self.task is not None and not self.task.done()


class HelmReleaseReconciler:
    """Implements `PseudoObjectApplier` for releases. `read_credentials` can raise `HostFailure`."""

    def __init__(
        self,
        api: KubernetesApi,
        program: HelmProgram,
        read_credentials: Callable[[], AgentCredentials],
        get_assignment: Callable[[], Assignment],
        wall: Callable[[], float],
        memory: RunMemory | None = None,
    ) -> None:
        self._api, self._program, self._lock = api, program, HelmLock(api)
        self._read_credentials, self._get_assignment, self._wall = read_credentials, get_assignment, wall
        self._memory = memory or RunMemory()
        self._job: _Job | None = None
        self._verdicts: dict[str, tuple[str, Verdict]] = {}
        """The last verdict on each release, with the ID of the change that it applies to."""

    async def apply(self, spec: ObjectSpec) -> ApplyResult:
        """Report the state of a release, and start Helm if this node should."""
        release, job = get_helm_release(spec), self._job
        if job is not None and job.is_running and not job.is_cleanup and job.release.key == release.key:
            return self._follow_job(job)
        waiting = self._wait_for_earlier(release) if self._get_verdict(release) is Verdict.PENDING else None
        if waiting is not None and waiting.in_progress:
            return waiting
        try:
            return await self._reconcile(spec, release)
        except HostFailure as failure:
            is_rejected = isinstance(failure, ApiFailure) and not failure.is_temporary
            return ApplyResult(False, True, f"{failure} (will retry)", unready=is_rejected)

    async def preview(self, manifest: str, skips_install: bool) -> HelmReleasePreview:
        """Return what a change would do. Raises `HostFailure` or `RuntimeFailure`."""
        request, credentials = await asyncio.to_thread(parse_request, manifest), self._read_credentials()
        user = {
            "client-certificate-data": base64.b64encode(credentials.certificate).decode(),
            "client-key-data": base64.b64encode(credentials.key).decode(),
        }
        await self._program.prepare(request.image)
        helm = Helm(self._program, request, ApiAccess(credentials.server, credentials.ca, user))
        return await preview_release(self._api, helm, skips_install)

    def interrupt(self) -> None:
        """Stop Helm and forget all verdicts, because a restore may replace the cluster's objects."""
        self._verdicts = {}
        if self._job is not None and self._job.task is not None:
            self._job.task.cancel()

    async def close(self) -> None:
        """Stop Helm, and wait until the lock is released."""
        self.interrupt()
        if self._job is not None and self._job.task is not None:
            await asyncio.wait([self._job.task])

    async def _reconcile(self, spec: ObjectSpec, release: HelmRelease) -> ApplyResult:
        store = HelmReleaseStore(self._api, release)
        state = await self._read_state(store, release)
        assessment = assess_release(release, state)
        self._record_verdict(release, assessment.verdict)
        if assessment.verdict is not Verdict.PENDING:
            if state.restored_change and assessment.verdict is Verdict.SETTLED and not assessment.reason:
                await store.clear_restore_mark()
            await self._clean_up(spec, release, state)
            return _report_outcome(assessment)
        if waiting := self._wait_for_earlier(release):
            if not waiting.in_progress:
                await self._clean_up(spec, release, state)
            return waiting
        if is_used_by_another_helm(release, state, self._wall()):
            return _report_wait("waiting for another Helm process, which is changing the release")
        if holder := await self._lock.find_other_holder(self._get_assignment().node):
            return ApplyResult(
                False, True, f"Helm is running on {holder}", in_progress=True, reason=ObservationReason.RELEASE_LOCKED
            )
        return self._start_job(spec, release)

    async def _clean_up(self, spec: ObjectSpec, release: HelmRelease, state: HelmReleaseState) -> None:
        """Start a task that ends a revision in progress and revokes Helm's access, if an interrupted run left them."""
        is_interrupted = state.run is not None and state.run.phase == RUNNING
        has_leftovers = is_interrupted or await self._lock.is_abandoned(self._get_assignment().node)
        if has_leftovers and (self._job is None or not self._job.is_running):
            job = self._job = _Job(release, is_cleanup=True)
            job.task = asyncio.create_task(self._run_job(job, spec))

    async def _read_state(self, store: HelmReleaseStore, release: HelmRelease) -> HelmReleaseState:
        """Return a release's records, after marking them if they have gone back in time."""
        state = await store.read_state()
        # A recreated cluster can have the same change IDs, but it has another CA.
        cluster_id = hashlib.sha256(self._read_credentials().ca).hexdigest()
        is_pending = assess_release(release, state).verdict is Verdict.PENDING
        if is_pending and self._memory.is_behind(cluster_id, release, state.run):
            await store.set_restore_mark()
            return replace(state, restored_change=release.change_id)
        if state.run is not None:
            self._memory.remember(cluster_id, state.run, {item.change_id for item in self._list_assigned()})
        return state

    def _get_verdict(self, release: HelmRelease) -> Verdict | None:
        change_id, verdict = self._verdicts.get(release.key, ("", None))
        return verdict if change_id == release.change_id else None

    def _record_verdict(self, release: HelmRelease, verdict: Verdict) -> None:
        assigned = {item.key for item in self._list_assigned()}
        self._verdicts = {key: value for key, value in self._verdicts.items() if key in assigned}
        self._verdicts[release.key] = (release.change_id, verdict)

    def _list_assigned(self) -> list[HelmRelease]:
        specs = self._get_assignment().objects
        releases = (get_helm_release(spec) for spec in specs if isinstance(spec.target, HelmTarget))
        return sorted(releases, key=lambda release: release.position)

    def _wait_for_earlier(self, release: HelmRelease) -> ApplyResult | None:
        """Return the result to report while an earlier release is not settled."""
        for earlier in self._list_assigned():
            verdict = self._get_verdict(earlier)
            if earlier.position < release.position and verdict is not Verdict.SETTLED:
                message = f"waiting for release {earlier.key}"
                return ApplyResult(False, True, message, in_progress=verdict is not Verdict.FAILED)
        return None

    def _follow_job(self, job: _Job) -> ApplyResult:
        if job.runner is not None:
            return replace(_report_wait(job.runner.describe_progress()), reason=ObservationReason.RELEASE_RUNNING)
        return _report_error(job) if job.error else _report_wait("preparing to run Helm")

    def _start_job(self, spec: ObjectSpec, release: HelmRelease) -> ApplyResult:
        job = self._job
        if job is not None and job.is_running:
            return _report_wait(f"waiting for release {job.release.key}")
        if job is None or job.is_cleanup or job.release != release:
            job = self._job = _Job(release)
        if asyncio.get_running_loop().time() < job.retry_at:
            return _report_error(job)
        job.runner, job.task = None, asyncio.create_task(self._run_job(job, spec))
        return self._follow_job(job)

    async def _run_job(self, job: _Job, spec: ObjectSpec) -> None:
        watching = asyncio.create_task(self._cancel_when_superseded(job))
        try:
            await self._run_helm(job, spec)
        except (HostFailure, RuntimeFailure, FairleadError, HelmReleaseError) as failure:
            _log.warning("cannot complete the change to release %s, will retry: %s", job.release.key, failure)
            job.error = str(failure)
        except Exception:
            _log.exception("unexpected error in release %s", job.release.key)
            job.error = "internal error in the agent (run `docker logs fairlead-agent` on the node for details)"
        else:
            job.error = ""
            return
        finally:
            watching.cancel()
        job.retry_at = asyncio.get_running_loop().time() + RETRY_SECONDS

    async def _cancel_when_superseded(self, job: _Job) -> None:
        while any(release.change_id == job.release.change_id for release in self._list_assigned()):  # noqa: ASYNC110
            await asyncio.sleep(ASSIGNMENT_POLL_SECONDS)
        if job.task is not None:
            job.task.cancel()

    async def _run_helm(self, job: _Job, spec: ObjectSpec) -> None:
        request, node = await asyncio.to_thread(parse_request, spec.manifest), self._get_assignment().node
        await self._program.prepare(request.image)
        credentials = self._read_credentials()

        async def run_with_token(token: str) -> None:
            helm = Helm(self._program, request, ApiAccess(credentials.server, credentials.ca, {"token": token}))
            job.runner = HelmReleaseRunner(self._api, helm, node)
            await (job.runner.recover() if job.is_cleanup else job.runner.run(self._wall()))

        await self._lock.run_exclusively(node, 2 * compute_helm_timeout(job.release), run_with_token)


def _report_outcome(assessment: Assessment) -> ApplyResult:
    return ApplyResult(assessment.verdict is Verdict.SETTLED, message=assessment.message, reason=assessment.reason)


def _report_wait(message: str) -> ApplyResult:
    return ApplyResult(False, True, message, in_progress=True)


def _report_error(job: _Job) -> ApplyResult:
    """Return the result for an attempt that was interrupted. It counts as a failure if that persists."""
    return ApplyResult(False, True, f"{job.error.rstrip('.')} (will retry)", unready=True)
