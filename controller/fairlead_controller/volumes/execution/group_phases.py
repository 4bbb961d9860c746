"""Takes the operations on the claims of a pod or a project through one phase together.

All operations of a group are in the same phase, and the manager stores their results in one transaction. If one fails,
all roll back. No pod starts on a mix of old and new contents, because all directories are set aside before any is
installed, and a pod cannot start while one of its directories is missing. Each claim keeps its own operation and
repository, as released clients expect.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import AsyncExitStack, suppress
from dataclasses import dataclass, replace
from functools import partial

from fairlead_controller.model.backups.volumes import VolumeAction, VolumeOperation, VolumePhase
from fairlead_controller.plan.operations.copy_placement import get_copy_settings
from fairlead_controller.plan.operations.copy_retention import list_expired_copies
from fairlead_controller.plan.operations.volume_groups import list_expired_together, list_group
from fairlead_controller.plan.operations.volume_retention import list_expired_backups
from fairlead_controller.plan.operations.volumes import (
    complete_phase,
    fail_operation,
    get_volume_schedule,
    get_volume_settings,
)
from fairlead_controller.volumes.capture.backup import back_up_group
from fairlead_controller.volumes.capture.backup_source import BackupSource
from fairlead_controller.volumes.capture.unchanged import renew_if_unchanged
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.cluster.concurrency import run_all
from fairlead_controller.volumes.cluster.tenant_errors import ClaimRefused, rewrite_error
from fairlead_controller.volumes.execution.phases import PhaseRunner
from fairlead_controller.volumes.repositories.catalog import get_repository_path
from fairlead_controller.volumes.repositories.damage import list_repository_paths
from fairlead_controller.volumes.repositories.repository import ResticRepository
from fairlead_wire.errors import FairleadError, Missing
from fairlead_wire.protocol.flexible_timeout import timeout_unless_slow

RECORD_TIMEOUT_SECONDS = 30.0


@dataclass(frozen=True)
class GroupRunner:
    """One attempt at a phase. `results` outlasts it, so that a retry skips the operations that are done."""

    access: ClusterAccess
    runners: Sequence[PhaseRunner]
    results: dict[str, VolumeOperation]

    async def run(self) -> list[VolumeOperation]:
        """Run the phase, and return the operations in their next phase. Raises `FairleadError`."""
        match self.runners[0].operation.phase:
            case VolumePhase.BACK_UP:
                await self._back_up()
            case VolumePhase.VERIFY:
                await self._run_in_turn()
                await self._expire_backups()
            case VolumePhase.INSTALL:
                for runner in self.runners:
                    await runner.check_installable()
                await self._run_in_turn()
                await run_all(map(_record_restore, self.runners))
            case VolumePhase.ROLL_BACK:
                for runner in self.runners:
                    await runner.uninstall()
                # A slow cleanup for one claim must not keep the pods from another.
                await run_all(map(self._run_member, self.runners))
            case _:
                await self._run_in_turn()
        return [self.results[runner.operation.id] for runner in self.runners]

    async def _run_in_turn(self) -> None:
        for runner in self.runners:
            await self._run_member(runner)

    async def _run_member(self, runner: PhaseRunner) -> None:
        if runner.operation.id not in self.results:
            self.results[runner.operation.id] = complete_phase(await runner.run())

    async def _back_up(self) -> None:
        settings = get_volume_settings(self.access.state.cluster)
        # Groups can overlap when pods change. With one order of locks, they cannot deadlock.
        runners = sorted(self.runners, key=lambda runner: runner.operation.claim)
        async with AsyncExitStack() as stack:
            repositories = [await stack.enter_async_context(runner.open_repository()) for runner in runners]
            sources = [await _open_source(*pair) for pair in zip(runners, repositories, strict=True)]
            is_from_member = bool(runners[0].operation.tenant)
            follow_ups = {runner.operation.claim for runner in runners if runner.operation.is_follow_up}
            renewed = await renew_if_unchanged(sources) if runners[0].operation.holder else []
            outcomes = renewed or await back_up_group(sources, settings.max_freeze_seconds, is_from_member, follow_ups)
        for runner, source, outcome in zip(runners, sources, outcomes, strict=True):
            operation = replace(runner.operation, node=source.node)
            if isinstance(outcome, FairleadError):
                self.results[operation.id] = fail_operation(operation, str(outcome), str(rewrite_error(outcome)))
            else:
                self.results[operation.id] = complete_phase(replace(operation, backup=outcome))

    async def _expire_backups(self) -> None:
        cluster = self.access.state.cluster
        first = self.runners[0].operation
        schedule = get_copy_settings(cluster) if first.holder else get_volume_schedule(cluster)
        if schedule is None and not first.tenant:
            return
        backups = {}
        # A partner whose backup has just failed still needs the counterparts of its older backups.
        members = list_group(await self._read_operations(), first)
        for holder, runner in {item.operation.holder: item for item in self.runners}.items():
            async with runner.open_repository() as repository:
                for member in (item for item in members if item.holder == holder):
                    with suppress(Missing):
                        backups[member.claim] = (await repository.catalog.read(member.repository)).backups
        list_expired = partial(list_expired_backups, settings=schedule)
        if schedule and first.holder:
            list_expired = partial(list_expired_copies, count=schedule.retention)
        expired = list_expired_together(backups, list_expired)
        for runner in self.runners:
            if ids := {backup.id for backup in expired.get(runner.operation.claim, ())}:
                await self._delete_backups(runner, ids)

    async def _delete_backups(self, runner: PhaseRunner, ids: set[str]) -> None:
        async with runner.open_repository() as repository:
            record = await repository.catalog.read(repository.path)
            in_use = {item.backup.id for item in await self._read_operations() if item.backup and not item.is_finished}
            if unused := [backup for backup in record.backups if backup.id in ids - in_use]:
                await repository.expire(record, unused)

    async def _read_operations(self) -> Sequence[VolumeOperation]:
        cluster = self.access.state.cluster.name
        return await self.access.deps.store.read(lambda stored: stored.volume_operations.all(cluster))


async def _open_source(runner: PhaseRunner, repository: ResticRepository) -> BackupSource:
    """Prepare the backup of one volume, with the mark that its claim has now."""
    operation = runner.operation
    mark = await runner.access.read_mark(operation.target)
    source = await BackupSource.open(repository, operation.target, operation.node)
    details = {"mark": mark, "purpose": operation.purpose, "release": operation.release}

    async def report_capture() -> None:
        # A release changes the mark before the data. A retry after that would copy the result of the migration.
        if await runner.access.read_mark(operation.target) != operation.target.mark:
            raise ClaimRefused(f"Release {operation.release} has continued before its copy was complete.")
        if await repository.catalog.measure_room() >= (source.parent.disk_bytes if source.parent else 0):
            runner.report_capture()  # Otherwise, the upload may not fit, so the release waits for it.

    on_capture = report_capture if operation.blocks_release else None
    return replace(source, pod_group=operation.pod_group, details=details, on_capture=on_capture)


async def _record_restore(runner: PhaseRunner) -> None:
    """Keep the loss of the node from bringing back rejected contents. The next backup has the same effect."""
    operation = runner.operation
    own_paths = [
        path
        for volume in (operation.target, replace(operation.target, reset_id=""))
        for path in list_repository_paths(
            get_repository_path(operation.cluster, volume, operation.lineage, operation.holder)
        )
    ]
    if operation.action not in (VolumeAction.RESTORE, VolumeAction.UNDO) or operation.repository not in own_paths:
        return
    if operation.starts_empty:  # the volume has no repository
        return
    backup_id = operation.backup.id if operation.backup else ""
    with suppress(FairleadError, TimeoutError):
        timeout = timeout_unless_slow(RECORD_TIMEOUT_SECONDS, runner.access.has_slow_node)
        async with timeout, runner.open_repository() as repository:
            await repository.record_restore(backup_id, operation.installed_generation)
