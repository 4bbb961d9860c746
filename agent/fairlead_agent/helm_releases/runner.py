"""Performs one change to a release while this agent holds the lock.

The run is recorded before Helm starts, and its outcome afterward. A record that is still `running` when an agent gets
the lock therefore belongs to an interrupted run. That agent reads the outcome from Helm's history, or marks the
unfinished revision as failed and repeats the command. A command that Helm reports as failed is not repeated. An
interrupted installation is repeated with `helm install --replace`. An upgrade would skip the install hooks, and a
reinstallation, as in k3s, would delete volumes.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import replace

from fairlead_agent.helm_releases.api import HelmReleaseError
from fairlead_agent.helm_releases.decide import (
    MAX_HISTORY,
    Verdict,
    assess_release,
    complete_run,
    find_outcome,
    is_up_to_date,
    is_used_by_another_helm,
    skip_run,
    start_run,
)
from fairlead_agent.helm_releases.helm import Command, Helm, is_connection_error
from fairlead_agent.helm_releases.hooks import HookMonitor, find_running_hook
from fairlead_agent.helm_releases.live_objects import LiveObjects
from fairlead_agent.helm_releases.manifests import ChartObject, omit_objects
from fairlead_agent.helm_releases.planning import HelmReleasePlan, HelmReleasePlanner
from fairlead_agent.helm_releases.readiness import list_cron_job_claims
from fairlead_agent.helm_releases.records import (
    DEPLOYED,
    FAILED,
    INTERRUPTED,
    RUNNING,
    SUCCEEDED,
    UNINSTALLED,
    HelmRecord,
    HelmReleaseState,
    HelmRevision,
    Run,
)
from fairlead_agent.helm_releases.redaction import describe_withheld_error, list_release_secrets, redact
from fairlead_agent.helm_releases.store import HelmReleaseStore
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_wire.kubernetes.helm_releases import HelmRelease, HelmReleaseAction
from fairlead_wire.kubernetes.object_fields import get_field

MAX_ATTEMPTS = 5
_INTERRUPTION = "Helm was interrupted"
HOOK_POLL_SECONDS = 2.0
READINESS_POLL_SECONDS = 1.0
_NOT_READY = " not ready. status: "
"""A part of Helm's error after a timeout, and of the agent's."""
_WAIT_HINT = "If that is expected, set `wait: false` in the chart's entry."
_MAX_ERROR_LENGTH = 1500


def compute_helm_timeout(release: HelmRelease) -> int:
    """Return the limit in seconds for one command. Helm applies the release's timeout to each of its waits."""
    return 4 * release.timeout_seconds + 60


class HelmReleaseRunner:
    """One attempt to perform a change. `run` raises `HostFailure` or `RuntimeFailure` if it was interrupted."""

    def __init__(self, api: KubernetesApi, helm: Helm, node: str) -> None:
        self._api, self._helm, self._node = api, helm, node
        self._release = helm.request.release
        self._store, self._live = HelmReleaseStore(api, self._release), LiveObjects(api)
        self._monitor: HookMonitor | None = None
        self._records: list[HelmRecord] = []
        """The revisions whose Secrets must not appear in an error."""
        self._progress = "preparing to run Helm"

    def describe_progress(self) -> str:
        return self._monitor.describe_progress() if self._monitor else self._progress

    async def run(self, now: float) -> None:
        """Perform the change if it is still pending, and record its outcome. `now` is the Unix time."""
        await self.recover()
        state = await self._store.read_state()
        if assess_release(self._release, state).verdict is not Verdict.PENDING:
            return
        if is_up_to_date(self._release, state):
            await self._store.save_run(skip_run(self._release, state.run))
        elif not is_used_by_another_helm(self._release, state, now):
            await self._fail_unfinished(state.latest)
            await self._attempt(await self._store.read_state())

    async def recover(self) -> None:
        """Complete the records of an interrupted Helm, if there are any. This runs no Helm command."""
        state = await self._store.read_state()
        run, latest = state.run, state.latest
        if run is None or run.phase != RUNNING:
            return
        outcome = find_outcome(run, latest)
        if outcome == SUCCEEDED:
            try:
                await self._resume_waiting(run, latest)
            except HelmReleaseError as problem:
                await self._record_failure(run, str(problem))
            else:
                await self._record_success(run)
            return
        if outcome == FAILED and latest is not None:
            self._records.append(record := await self._store.read_record(latest))
            error = str(get_field(record.content, "info", "description"))
            if error != _INTERRUPTION and not is_connection_error(error):
                await self._record_failure(run, error)
                return
        await self._fail_unfinished(latest)
        await self._store.save_run(replace(run, phase=INTERRUPTED))

    async def _resume_waiting(self, run: Run, latest: HelmRevision | None) -> None:
        """Repeat the wait that an agent may have been doing in Helm's place, unless another chart is assigned."""
        if latest is None or not run.digest or run.digest != self._release.digest or not self._release.waits:
            return
        objects = await self._read_objects(latest)
        if list_cron_job_claims(objects):  # A Job may have bound the claim since the wait started.
            await self._wait_until_ready(objects)

    async def _read_objects(self, revision: HelmRevision) -> list[ChartObject]:
        self._records.append(record := await self._store.read_record(revision))
        return await asyncio.to_thread(record.list_objects)

    async def _wait_until_ready(self, objects: Sequence[ChartObject]) -> None:
        """Wait in place of `helm --wait`. After the timeout, mark the revision as failed and raise."""
        self._monitor = None
        self._live = LiveObjects(self._api)  # The chart may have added kinds.
        idle_claims = await self._live.list_idle_claims(objects)
        objects = [item for item in objects if item not in idle_claims]
        loop = asyncio.get_running_loop()
        deadline = loop.time() + self._release.timeout_seconds
        while unready := await self._live.find_unready(objects):
            if loop.time() >= deadline:
                error = ", ".join(f"resource {item.label}{_NOT_READY}{reason}" for item, reason in unready)
                for revision in (await self._store.read_history())[-1:]:
                    await self._store.mark_failed(revision, "The release did not become ready")
                raise HelmReleaseError(error)
            self._progress = f"waiting for {unready[0][0].label} ({unready[0][1]})"
            await asyncio.sleep(READINESS_POLL_SECONDS)
            objects = [item for item, _ in unready]

    async def _fail_unfinished(self, latest: HelmRevision | None) -> None:
        if latest is not None and latest.is_in_progress:
            await self._wait_for_running_hook(latest)
            await self._store.mark_failed(latest, _INTERRUPTION)

    async def _wait_for_running_hook(self, revision: HelmRevision) -> None:
        record = await self._store.read_record(revision)
        with suppress(TimeoutError):
            async with asyncio.timeout(self._release.timeout_seconds):
                while hook := await find_running_hook(self._api, record):
                    self._progress = f"waiting for the hook {hook.target.label}, which an interrupted Helm has started"
                    await asyncio.sleep(HOOK_POLL_SECONDS)

    async def _attempt(self, state: HelmReleaseState) -> None:
        run = start_run(self._release, state, self._node)
        if run.attempts > MAX_ATTEMPTS:
            await self._record_failure(run, f"Helm was interrupted {MAX_ATTEMPTS} times. Check the agents' logs")
            return
        await self._store.save_run(run)
        try:
            await self._perform(state, run)
        except HelmReleaseError as error:
            await self._record_failure(run, str(error))
        except ApiFailure as failure:
            if failure.is_temporary:
                raise
            await self._record_failure(run, str(failure))
        else:
            await self._record_success(run)

    async def _perform(self, state: HelmReleaseState, run: Run) -> None:
        planner = HelmReleasePlanner(self._helm, self._store, self._live, state)
        command = await planner.build_command()
        crds = await planner.plan_crds()
        await self._live.apply_crd_files([*crds.created, *crds.updated])
        plan = await planner.plan_objects(command)
        await self._prepare(plan)
        if plan.command.action is HelmReleaseAction.NONE:
            return
        if any(hook.event == "post-delete" for hook in plan.hooks):
            await self._uninstall_repeatably(plan.command, run)
            return
        # Without its own wait, Helm would run these hooks before the release is ready.
        has_post_hooks = any(hook.event.startswith("post-") for hook in plan.hooks)
        may_replace_wait = self._release.waits and not has_post_hooks
        idle_claims = await self._live.list_idle_claims(plan.after) if may_replace_wait else []
        await self._execute(replace(plan.command, may_wait=not idle_claims), run)
        if plan.command.action is HelmReleaseAction.INSTALL:
            await self._confirm_installation()
        if idle_claims:  # Helm's revision has the real names, even if a template generates them.
            history = await self._store.read_history()
            await self._wait_until_ready(await self._read_objects(history[-1]))

    async def _uninstall_repeatably(self, command: Command, run: Run) -> None:
        """Uninstall a release, and delete its revisions only after its post-delete hooks have succeeded.

        Helm itself would delete the revisions even if such a hook fails, and no retry could then run the hook.
        """
        history = await self._store.read_history()
        is_repeated = bool(history) and history[-1].status == UNINSTALLED
        if is_repeated:  # Helm would refuse to uninstall it again.
            await self._store.mark_failed(history[-1], "The uninstallation is repeated")
        try:
            await self._execute(replace(command, keeps_history=True), run)
        except HelmReleaseError:
            if is_repeated:
                await self._mark_uninstalled()
            raise
        # The latest revision is deleted last, because a retry would otherwise uninstall an older manifest.
        for revision in await self._store.read_history():
            await self._api.delete(revision.path)

    async def _mark_uninstalled(self) -> None:
        """Restore the status of a release whose objects an earlier uninstallation has deleted.

        With the status `failed`, Helm could not remove the release even without hooks once a hook has deleted its CRDs.
        A new entry in the spec would also upgrade the release instead of installing it.
        """
        history = await self._store.read_history()
        if history and history[-1].status != UNINSTALLED:
            await self._store.set_status(history[-1], UNINSTALLED, "The delete hooks did not complete")

    async def _confirm_installation(self) -> None:
        """Mark the revision as deployed. `helm install` exits with code 0 even if that last write fails."""
        history = await self._store.read_history()
        if history and history[-1].status == "pending-install":
            await self._store.set_status(history[-1], DEPLOYED, "Install complete")

    async def _prepare(self, plan: HelmReleasePlan) -> None:
        """Refuse a plan that has no consent, and protect the objects that Helm must not delete or downgrade."""
        self._records += filter(None, (plan.current, plan.result))
        if plan.needs_hook_consent:
            hooks = ", ".join(hook.target.label for hook in plan.hooks)
            raise HelmReleaseError(f"it has the delete hooks {hooks}. Add `--chart-hooks run` or `--chart-hooks skip`")
        if plan.refusals:
            raise HelmReleaseError(plan.refusals[0])
        for live, _ in plan.retained:
            await self._live.mark_as_kept(live)
        source = plan.result or plan.current
        if plan.omitted and plan.edited is not None and source is not None:
            await self._store.replace_manifest(plan.edited, omit_objects(source.manifest, plan.omitted))

    async def _execute(self, command: Command, run: Run) -> None:
        self._monitor = monitor = HookMonitor(self._api, self._store, command.action, run.base)
        seconds = compute_helm_timeout(self._release)
        polling = asyncio.create_task(monitor.poll_forever())
        try:
            async with asyncio.timeout(seconds):
                await self._helm.execute(command)
        except TimeoutError:
            raise HelmReleaseError(f"`helm {command.action}` did not finish within {seconds} seconds") from None
        except HelmReleaseError:
            polling.cancel()
            await monitor.poll()
            raise
        finally:
            polling.cancel()

    async def _record_success(self, run: Run) -> None:
        if run.digest:
            await self._live.hand_over(self._release.former_paths)
        await self._store.save_run(complete_run(run, await self._store.read_history()))

    async def _record_failure(self, run: Run, error: str) -> None:
        # Helm leaves the revision in progress if a rollback hook or a delete hook fails.
        history = await self._store.read_history()
        try:
            if history and not self._records:  # An error from rendering can quote a Secret that `lookup` has read.
                self._records.append(await self._store.read_record(history[-1]))
            summary, details = await asyncio.to_thread(self._describe_failure, error)
        except HelmReleaseError as problem:
            summary, details = describe_withheld_error(problem), ""
        if history and history[-1].is_in_progress:
            await self._store.mark_failed(history[-1], summary)
        await self._store.save_run(replace(run, phase=FAILED, message=f"{summary}. {details}".rstrip()))
        if run.is_installing:  # Unlike the other commands, `helm install` does not limit the history.
            for revision in history[:-MAX_HISTORY]:
                await self._api.delete(revision.path)

    def _describe_failure(self, error: str) -> tuple[str, str]:
        """Return the redacted error and the failed hook's text. Raises `HelmReleaseError` if it cannot redact."""
        records = list(self._records)
        if self._monitor is not None and self._monitor.record is not None:
            records.append(self._monitor.record)
        secrets = list_release_secrets(self._helm.request.chart.values, records)
        summary = redact(error, secrets)[:_MAX_ERROR_LENGTH].rstrip(".")
        details = self._monitor.describe_failure(secrets) if self._monitor else ""
        has_failed_hook = self._monitor is not None and self._monitor.hook is not None
        return summary, _WAIT_HINT if _NOT_READY in error and not has_failed_hook else details
