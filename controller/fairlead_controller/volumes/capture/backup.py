"""Backs up the claims of a pod or a project at one instant, with the least disruptive method that works.

1. If no pod needs a freeze, restic reads the volumes themselves.
2. Otherwise, the pods are frozen while local copies are updated: see `local_copy`.
3. Without a copy, they are frozen while restic uploads the last changes: see `frozen_upload`.
4. If that freeze would be too long, each pod is tried alone, and then each claim. The latter causes a warning.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

import structlog

from fairlead_controller.model.backups.volumes import BackupMethod, VolumeBackup
from fairlead_controller.volumes.capture.backup_source import BackupSource
from fairlead_controller.volumes.capture.consistency import Freeze, compute_freeze_limit, run_commands
from fairlead_controller.volumes.capture.frozen_upload import upload_frozen
from fairlead_controller.volumes.capture.local_copy import NoLocalCopy, back_up_through_copies
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.cluster.concurrency import run_all
from fairlead_controller.volumes.repositories.repository import PassOptions
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

_log = structlog.get_logger(__name__)


async def back_up_group(
    sources: Sequence[BackupSource],
    max_freeze_seconds: int,
    is_from_member: bool = False,
    follow_ups: Collection[str] = (),
) -> list[VolumeBackup | Refused]:
    """Create and record a backup of each volume. An error is returned only for a claim that was tried alone."""
    access = sources[0].repository.access
    started_at = access.deps.clock.now()
    # Without an annotation, the container of a pod's command depends on the volume.
    writers = {(pod.uid, pod.container_id): pod for source in sources for pod in source.writers}
    exempt = await run_commands(access, sources[0].volume, writers.values())
    group = _GroupBackup(access, sources, exempt, max_freeze_seconds, started_at, is_from_member, follow_ups)
    results = await group.back_up_or_split(sources)
    return [results[source.volume.claim] for source in sources]


@dataclass(frozen=True)
class _GroupBackup:
    """`exempt` has the UIDs of the pods whose pre-backup command has run. `follow_ups` has claims."""

    access: ClusterAccess
    members: Sequence[BackupSource]
    exempt: Collection[str]
    max_freeze_seconds: int
    started_at: float
    is_from_member: bool
    follow_ups: Collection[str]

    async def back_up_or_split(self, sources: Sequence[BackupSource]) -> dict[str, VolumeBackup | Refused]:
        """Back up members together, or in smaller parts if their freeze would be too long."""
        try:
            return dict(zip((source.volume.claim for source in sources), await self.back_up(sources), strict=True))
        except Refused as error:
            if error.reason != Reason.FREEZE_TOO_LONG or len(sources) == 1:
                raise
        pods = [
            [item for item in sources if item.pod_group == key]
            for key in dict.fromkeys(item.pod_group for item in sources)
        ]
        results: dict[str, VolumeBackup | Refused] = {}
        for part in pods if len(pods) > 1 else [[source] for source in sources]:
            try:
                results |= await self.back_up_or_split(part)
            except Refused as error:
                results |= dict.fromkeys((source.volume.claim for source in part), error)
        return results

    async def back_up(self, sources: Sequence[BackupSource]) -> list[VolumeBackup]:
        """Back up some or all members together. No backup is recorded before all are uploaded."""
        clock = self.access.deps.clock
        snapshots, frozen_seconds = await self._create_snapshots(sources)
        group = clock.random_bytes(8).hex()
        backups = []
        for source, snapshot in zip(sources, snapshots, strict=True):
            is_follow_up = source.volume.claim in self.follow_ups
            backup = replace(
                snapshot,
                method=self._choose_method(source),
                created_at=self.started_at,
                seconds=clock.now() - self.started_at,
                frozen_seconds=frozen_seconds,
                generation=source.generation,
                signature=source.signature,
                group=group,
                is_from_member=self.is_from_member or is_follow_up,
                is_follow_up=is_follow_up,
                partners=source.list_partners(self.members),
                **source.details,
            )
            backups.append(await source.repository.record_backup(source.volume, backup))
        return backups

    async def _create_snapshots(self, sources: Sequence[BackupSource]) -> tuple[list[VolumeBackup], float]:
        """Return the final snapshots, and the duration of the freeze."""

        async def report_capture() -> None:
            await run_all(source.on_capture() for source in sources if source.on_capture)

        volumes = [source.volume for source in sources]
        if all(volume.mode == BackupMethod.LIVE for volume in volumes):
            snapshots = await _upload_unfrozen(sources)
            await report_capture()
            return snapshots, 0.0
        pods = [pod for source in sources for pod in source.writers if pod.uid not in self.exempt]
        limit = compute_freeze_limit(self.max_freeze_seconds, pods)
        freeze = Freeze(self.access, volumes, self.exempt, limit, report_capture)
        if not pods:
            snapshots = await _upload_unfrozen(sources)
            await freeze.check_no_new_writers()
            await report_capture()
            return snapshots, 0.0
        try:
            return await back_up_through_copies(sources, freeze), freeze.seconds
        except NoLocalCopy as failure:
            cause = str(failure)
        _log.warning("backing up without a local copy", claim=volumes[0].claim, cause=cause)
        freeze = Freeze(self.access, volumes, self.exempt, limit, report_capture)
        return await upload_frozen(sources, freeze, cause), freeze.seconds

    def _choose_method(self, source: BackupSource) -> BackupMethod:
        if unfrozen := [pod for pod in source.writers if pod.uid in self.exempt]:
            may_have_dump = not source.list_partners(self.members) or any(pod.command_can_write for pod in unfrozen)
            return BackupMethod.COMMAND if may_have_dump else BackupMethod.LIVE
        if source.volume.mode == BackupMethod.LIVE:
            return BackupMethod.LIVE
        return BackupMethod.FREEZE if source.writers else BackupMethod.IDLE


async def _upload_unfrozen(sources: Sequence[BackupSource]) -> list[VolumeBackup]:
    snapshots = []
    for source in sources:
        options = PassOptions(has_running_writers=bool(source.writers))
        snapshot = await source.repository.run_pass(source.node, source.volume, source.trusted_parent, options)
        snapshots.append(snapshot.backup)
    return snapshots
