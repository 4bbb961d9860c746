"""Performs the state machine's instructions by calling Docker, the host and the API server. It makes no decisions.

The worker keeps no state between instructions. Each instruction runs as its own asyncio task with a timeout, and always
produces an outcome, because its lane stays busy until the loop receives one. The state machine guarantees one
instruction per lane at a time. Instructions of different lanes run concurrently.

A timeout or a crash can stop an instruction between any two calls, and Docker can still complete a call that timed out.
The worker undoes nothing. Instead, the state machine chooses the next step from a new listing. Docker also restarts
containers without the agent, so the order of calls matters: a container that must stay stopped loses its restart policy
before it is stopped.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Mapping
from contextlib import suppress
from dataclasses import dataclass
from http import HTTPStatus
from typing import Any

from fairlead_agent.components.host_files import CertificateIssuer, HostFileWorker
from fairlead_agent.config import ETCD_DATA_DIRECTORY, ETCD_DIRECTORY
from fairlead_agent.effects import (
    ApplyResult,
    ConnectivityChecker,
    DownloadInterrupted,
    EtcdData,
    Host,
    HostFailure,
    LivenessProber,
    ObjectApplier,
    PermanentFailure,
    PodRuntimeHooks,
    Prober,
    Rebooter,
    SecretRewriter,
)
from fairlead_agent.host.ownership import OwnershipReconciler
from fairlead_agent.images.fetching import ImageFetcher
from fairlead_agent.images.platform_check import check_image_platform
from fairlead_agent.machine.instructions import (
    AbortReplacement,
    ApplyObject,
    DiscardContainer,
    EnsureImage,
    InspectFiles,
    Instruction,
    IssueCertificates,
    JoinPodNetwork,
    LaunchContainer,
    ListContainers,
    PerformAction,
    ReadLogs,
    RemoveObject,
    RemoveTask,
    RestartContainer,
    RestoreContainer,
    ResumeContainer,
    RetireContainer,
    RunChecks,
    RunLivenessProbe,
    RunProbe,
    SignalContainer,
    StartContainer,
    StopComponent,
    TaskInstruction,
    UndoHost,
    WriteFile,
)
from fairlead_agent.machine.outcomes import Failed, FailureKind, LivenessResult, Outcome, Succeeded
from fairlead_agent.machine.restore.stopping import ETCD
from fairlead_agent.runtime.port import (
    EngineUnavailable,
    NameTaken,
    NoSuchContainer,
    NoSuchImage,
    RestartPolicy,
    Runtime,
    RuntimeFailure,
)
from fairlead_agent.timeouts import scale_timeout, timeout_unless_overloaded
from fairlead_wire.errors import FairleadError, Unreachable
from fairlead_wire.kubernetes.prune_rules import REMOVED_FROM_MANIFESTS
from fairlead_wire.protocol.actions import Action, ActionKind
from fairlead_wire.protocol.snapshots import Snapshot
from fairlead_wire.protocol.task import Footprint, TaskSpec
from fairlead_wire.util.cancellation import is_cancelled

# A usage text of more than a hundred lines may follow the line with the error.
_LOG_LINES = 300
# The API server's own shutdown can take 60 s after it closes its listener, because clients keep connections open.
_REMOVAL_STOP_SECONDS = 15
_SIGNAL_TIMEOUT_SECONDS = 10.0

_FAILURE_KINDS: tuple[tuple[type[BaseException], FailureKind], ...] = (
    (EngineUnavailable, FailureKind.ENGINE_AWAY),
    (NoSuchImage, FailureKind.NO_IMAGE),
    (NoSuchContainer, FailureKind.GONE),
    (NameTaken, FailureKind.NAME_TAKEN),
    (Unreachable, FailureKind.CONTROLLER_AWAY),
    (DownloadInterrupted, FailureKind.CONTROLLER_AWAY),
    (PermanentFailure, FailureKind.PERMANENT),
)
_LOGGED_ACTIONS: Mapping[type[Instruction], str] = {
    LaunchContainer: "created and started",
    StartContainer: "started",
    RestartContainer: "restarted",
    StopComponent: "stopped",
    ResumeContainer: "started again",
    RetireContainer: "stopped and kept for rollback",
    RestoreContainer: "restored",
    DiscardContainer: "discarded",
    RemoveTask: "removed",
}
_log = logging.getLogger(__name__)


@dataclass(frozen=True, kw_only=True)
class Worker:
    """Executes instructions and converts their results and errors to outcomes."""

    runtime: Runtime
    host: Host
    prober: Prober
    objects: ObjectApplier
    issuer: CertificateIssuer
    wall: Callable[[], float]
    monotonic: Callable[[], float]
    image_fetcher: ImageFetcher
    checker: ConnectivityChecker
    etcd_data: EtcdData | None = None
    rebooter: Rebooter | None = None
    secrets: SecretRewriter | None = None
    reconcile_objects: Callable[[Action], Awaitable[None]] | None = None
    ownership: OwnershipReconciler | None = None
    pod_runtime: PodRuntimeHooks | None = None
    liveness: LivenessProber | None = None

    async def perform(self, instruction: Instruction) -> Outcome:
        """Execute an action on Docker, the host or Kubernetes, log container changes, and return the outcome.

        Only cancellation raises.
        """
        outcome = await self._execute(instruction)
        if isinstance(instruction, TaskInstruction) and (action := _LOGGED_ACTIONS.get(type(instruction))):
            result = f"not {action}: {outcome.message}" if isinstance(outcome, Failed) else action
            _log.info("%s container was %s", instruction.component, result)
        return outcome

    async def _execute(self, instruction: Instruction) -> Outcome:
        """Run an instruction's handler with its timeout, and convert any error to a `Failed` outcome."""
        try:
            async with timeout_unless_overloaded(instruction.deadline):
                return Succeeded(instruction, await self._handlers[type(instruction)](instruction))
        except TimeoutError:
            return Failed(instruction, f"the operation timed out after {scale_timeout(instruction.deadline):.0f} s")
        except (RuntimeFailure, HostFailure, FairleadError, OSError) as error:
            return Failed(instruction, str(error), _classify_error(error))
        except asyncio.CancelledError:
            if is_cancelled():
                raise
            # A library canceled something internally. Without an outcome, the lane would stay blocked forever.
            return Failed(instruction, "the operation was interrupted")
        except Exception:
            # A bug in the agent must not stop the reconciliation of everything else on the node.
            _log.exception("unexpected error in %s", type(instruction).__name__)
            return Failed(
                instruction, "internal error in the agent (run `docker logs fairlead-agent` on the node for details)"
            )

    @property
    def _handlers(self) -> Mapping[type[Instruction], Callable[[Any], Awaitable[Any]]]:
        """The function that executes each class of instruction."""
        host = HostFileWorker(self.host, self.issuer, self.wall, self.monotonic)
        return {
            ListContainers: lambda _: self.runtime.containers(),
            InspectFiles: host.inspect,
            WriteFile: lambda instruction: self.host.write_file(instruction.file, instruction.cluster),
            IssueCertificates: host.issue_certificates,
            EnsureImage: self._ensure_image,
            LaunchContainer: self._launch_container,
            StartContainer: self._start_container,
            RestartContainer: self._restart_container,
            StopComponent: self._stop_component,
            ResumeContainer: self._resume_container,
            PerformAction: self._perform_action,
            RetireContainer: self._retire_container,
            RestoreContainer: self._restore_container,
            DiscardContainer: self._discard_container,
            AbortReplacement: self._read_log_tail,
            SignalContainer: self._signal_container,
            RunProbe: lambda instruction: self.prober.probe(instruction.probe, instruction.seconds),
            RunLivenessProbe: self._probe_liveness,
            ReadLogs: self._read_log_tail,
            ApplyObject: lambda instruction: self.objects.apply(instruction.spec),
            JoinPodNetwork: lambda instruction: self.checker.set_pod_address(instruction.address),
            RunChecks: lambda instruction: self.checker.run_checks(instruction.checks),
            RemoveTask: self._remove_task,
            RemoveObject: self._remove_object,
            UndoHost: lambda instruction: self.host.undo_ledger(instruction.removal.name),
        }

    async def _remove_object(self, instruction: RemoveObject) -> ApplyResult:
        """Delete a Kubernetes object, with the safety checks of pruning if it was dropped from the manifests."""
        remove = self.objects.prune if instruction.removal.reason == REMOVED_FROM_MANIFESTS else self.objects.remove
        return await remove(instruction.removal.path)

    async def _probe_liveness(self, instruction: RunLivenessProbe) -> LivenessResult:
        if self.liveness is None:
            raise PermanentFailure("this agent cannot run liveness probes")
        return await self.liveness.probe_liveness(instruction.component, instruction.probe)

    async def _ensure_image(self, instruction: EnsureImage) -> None:
        await self.image_fetcher.ensure_image(instruction.reference)
        await check_image_platform(self.runtime, instruction.reference)

    async def _launch_container(self, instruction: LaunchContainer) -> str:
        """Create a task's directories and container, start the container, and return its ID."""
        await self._prepare_start(instruction.task, instruction.cluster)
        await self.image_fetcher.fetch_auxiliary_images(instruction.task)
        container_id = await self.runtime.create(instruction.cluster, instruction.task, instruction.task.container_name)
        await self.runtime.start(container_id)
        return container_id

    async def _start_container(self, instruction: StartContainer) -> None:
        await self._prepare_start(instruction.task, instruction.cluster)
        await self.runtime.start(instruction.container_id)

    async def _stop_component(self, instruction: StopComponent) -> None:
        """Stop containers so that Docker does not start them again, even after a reboot."""
        for container_id in instruction.container_ids:
            with suppress(NoSuchContainer):
                await self.runtime.set_restart(container_id, RestartPolicy.NO)
                await self.runtime.stop(container_id, instruction.stop_seconds)
        for label in instruction.pod_labels:
            await self.runtime.stop_labelled(label, instruction.stop_seconds)
        if instruction.pod_labels and self.pod_runtime is not None:
            await self.pod_runtime.remove_pods(Footprint(container_labels=instruction.pod_labels))  # deletes no files

    async def _resume_container(self, instruction: ResumeContainer) -> None:
        """Start a container that was stopped on request. Docker may restart it only once its data is ready."""
        await self._prepare_start(instruction.task, instruction.cluster)
        await self.runtime.set_restart(instruction.container_id, RestartPolicy.ALWAYS)
        await self.runtime.start(instruction.container_id)

    async def _perform_action(self, instruction: PerformAction) -> tuple[Snapshot, ...]:
        """Reboot the server, rewrite Secrets or change etcd's data, and return the snapshots to report."""
        if instruction.action.kind is ActionKind.REBOOT:
            if self.rebooter is None:
                raise PermanentFailure("this agent cannot reboot its server")
            await self.rebooter.reboot_once(instruction.action.operation_id)
            return ()
        if instruction.action.kind in (ActionKind.REWRITE_SECRETS, ActionKind.RENEW_TOKEN_SECRETS):
            if self.secrets is None:
                raise PermanentFailure("this agent cannot rewrite Secrets")
            await self.secrets.perform(instruction.action)
            return ()
        if instruction.action.kind is ActionKind.RECONCILE_OBJECTS:
            if self.reconcile_objects is None:
                raise PermanentFailure("this agent cannot reconcile restored objects")
            await self.reconcile_objects(instruction.action)
            return ()
        if self.etcd_data is None:
            raise PermanentFailure("this agent cannot change etcd data")
        if instruction.action.kind is ActionKind.STAGE_ETCD_DATA:
            await self.host.make_directory(ETCD_DIRECTORY, instruction.cluster)
        return await self.etcd_data.perform(instruction.action, instruction.node)

    async def _restart_container(self, instruction: RestartContainer) -> None:
        await self.runtime.stop(instruction.container_id, instruction.task.limits.stop_seconds)
        await self._start_container(instruction)

    async def _prepare_start(self, task: TaskSpec, cluster: str) -> None:
        """Create a task's directories, and make sure that its data is in place."""
        for directory in task.directories:
            await self.host.make_directory(directory, cluster)
        await self._finish_data_switch(task.component)
        if self.ownership is not None:
            await self.ownership.prepare(task)
        if self.pod_runtime is not None:
            await self.pod_runtime.prepare(task)

    async def _finish_data_switch(self, component: str) -> None:
        """Complete an interrupted switch of etcd's data, whose action may no longer be assigned."""
        if component == ETCD and self.etcd_data is not None:
            await self.etcd_data.finish_switch()

    async def _retire_container(self, instruction: RetireContainer) -> None:
        """Stop and rename an old container so that its replacement can start, if the new image is still present."""
        if not await self.runtime.has_image(instruction.image):
            raise NoSuchImage(f"image {instruction.image} was removed outside Fairlead")
        # Change the restart policy first. With `always`, a dockerd restart would start it next to its replacement.
        await self.runtime.set_restart(instruction.container_id, RestartPolicy.NO)
        await self.runtime.stop(instruction.container_id, instruction.stop_seconds)
        await self.runtime.rename(instruction.container_id, instruction.name)

    async def _restore_container(self, instruction: RestoreContainer) -> None:
        """Give a retired container its name and restart policy back, and start it."""
        await self._finish_data_switch(instruction.component)
        names_by_id = {container.id: container.name for container in await self.runtime.containers()}
        if names_by_id.get(instruction.container_id) != instruction.name:
            await self.runtime.rename(instruction.container_id, instruction.name)
        await self.runtime.set_restart(instruction.container_id, RestartPolicy.ALWAYS)
        await self.runtime.start(instruction.container_id)

    async def _discard_container(self, instruction: DiscardContainer) -> None:
        """Stop and remove a container."""
        await self.runtime.stop(instruction.container_id, instruction.stop_seconds)
        await self.runtime.remove(instruction.container_id)

    async def _read_log_tail(self, instruction: AbortReplacement | ReadLogs) -> str:
        """Return the last lines of a container's log, or "" if there is no container."""
        return await self.runtime.logs(instruction.container_id, _LOG_LINES) if instruction.container_id else ""

    async def _signal_container(self, instruction: SignalContainer) -> None:
        """Send signals to PID 1 of a container."""
        # Signal from inside, because `docker kill -s` disables the restart policy. The shell's `kill` always exists.
        for signal in instruction.signals:
            argv = ("/bin/sh", "-c", f"kill -{signal.removeprefix('SIG')} 1")
            code, output = await self.runtime.run_inside(instruction.container_id, argv, _SIGNAL_TIMEOUT_SECONDS)
            if code != 0:
                raise RuntimeFailure(
                    f"cannot send signal {signal}: `kill` exited with code {code}: {output.strip()[-200:]}"
                )

    async def _remove_task(self, instruction: RemoveTask) -> tuple[str, ...]:
        """Remove a task's containers and, if requested, its footprint. Return messages about anything left behind."""
        for container_id in instruction.container_ids:
            try:
                await self.runtime.stop(container_id, _REMOVAL_STOP_SECONDS)
            except NoSuchContainer:
                continue
            await self.runtime.remove(container_id)
        if not instruction.clean:
            return ()
        removal = instruction.removal
        await self._finish_data_switch(instruction.component)
        if self.pod_runtime is not None:
            await self.pod_runtime.remove_pods(removal.footprint)
        notes = await self.host.clean_footprint(removal.footprint, removal.destroy_data, self.runtime)
        destroys_etcd_data = removal.destroy_data and ETCD_DATA_DIRECTORY in removal.footprint.data_directories
        if destroys_etcd_data and self.etcd_data is not None:
            await self.etcd_data.delete_copies()
        return notes


def _classify_error(error: BaseException) -> FailureKind:
    """Return the `FailureKind` that corresponds to an exception."""
    refused = isinstance(error, RuntimeFailure) and error.status == HTTPStatus.BAD_REQUEST
    default = FailureKind.REFUSED if refused else FailureKind.OTHER
    return next((kind for cls, kind in _FAILURE_KINDS if isinstance(error, cls)), default)
