"""Backs up volumes through copies on their own disks, so that the freeze does not depend on the bucket.

A copy has new inodes, so restic would read all of it. `--ignore-inode` avoids that, but misses a write that leaves the
size and the modification time as they were. The work is therefore split:

1. The agent, which knows the original inodes, creates placeholders for the files that are unchanged since the parent.
2. restic backs up these placeholders with `--ignore-inode`. This *base* has the parent's data and the copy's inodes.
3. The agent copies all other files, and brings them up to date during the freeze.
4. restic backs up the copy as usual, with the base as its parent. It reads exactly the files that were copied.

A placeholder has none of its file's data, so restic's statistics must prove twice that it has not read one.

A permanent copy would double the disk use on ext4. rsync does not fit, because it has no reflinks and ignores ctime.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

from fairlead.agent.v1.volumes_pb2 import BackupCopyState, BackupCopyStep
from fairlead_controller.model.backups.volumes import VolumeBackup, get_holder
from fairlead_controller.volumes.capture.backup_source import BackupSource
from fairlead_controller.volumes.capture.consistency import Freeze
from fairlead_controller.volumes.cluster.concurrency import run_all, run_together
from fairlead_controller.volumes.repositories.repository import MAX_COMMAND_SECONDS, PassOptions, Snapshot
from fairlead_wire.display.formatting import format_size
from fairlead_wire.errors import FairleadError, Refused, Unreachable
from fairlead_wire.protocol.volumes import BACKUP_COPY

MAX_LIVE_PASSES = 4
SHORT_FREEZE_SECONDS = 0.5
"""No further pass is spent on shortening such a freeze."""
MAX_COMPARISON_COST = 3
"""How much slower a comparison can be than an upload. It reads two files, which matters on a slow disk."""
DISCARD_WAIT_SECONDS = 10.0
"""The agent completes a longer deletion in the background."""


class NoLocalCopy(Exception):
    """The volumes cannot be backed up through a copy. The text is the cause."""


async def back_up_through_copies(sources: Sequence[BackupSource], freeze: Freeze) -> list[VolumeBackup]:
    """Return a final snapshot of each volume, all from one instant. Raises `NoLocalCopy` or `FairleadError`."""
    if not freeze.access.supports_copies(*(source.node for source in sources)):
        raise NoLocalCopy("the agent is too old")
    copies = [_LocalCopy(source) for source in sources]
    try:
        for copy in copies:
            await copy.start()
        estimate = await _copy_while_running(copies)
        # On a network file system, each copied file costs many more round trips than restic needs.
        is_local = all(source.volume.node for source in sources)
        if is_local and estimate > MAX_COMPARISON_COST * freeze.limit.seconds:
            raise freeze.limit.build_error(estimate)
        if estimate > freeze.limit.seconds:
            raise NoLocalCopy(f"its update takes {estimate:.0f} s")
        async with freeze:
            await freeze.start()
            await run_together(copy.send(capture=True) for copy in copies)
            await freeze.finish()
        return [await copy.upload() for copy in copies]
    finally:
        await run_all(copy.discard() for copy in copies)


async def _copy_while_running(copies: Sequence[_LocalCopy]) -> float:
    """Repeat passes while they get much shorter. The last one does the same work as the freeze, so return its time."""
    seconds = float("inf")
    for number in range(MAX_LIVE_PASSES):
        previous = seconds
        seconds = max(state.pass_seconds for state in await run_together(copy.send(update=True) for copy in copies))
        # The second pass still compares everything that changed during the long first one.
        if seconds < SHORT_FREEZE_SECONDS or (number > 1 and seconds > previous / 2):
            break
    return seconds


@dataclass
class _LocalCopy:
    """The copy of one volume."""

    source: BackupSource
    base: VolumeBackup | None = None

    async def start(self) -> None:
        """Create the placeholders and the base."""
        source = self.source
        state = await self._start_from(source.parent)
        if state.missing_bytes:
            # Files that are not changing need neither a freeze nor a copy. They become placeholders.
            source.parent = await source.repository.copy_live(source.node, source.volume, source.parent)
            await self.send(save_index=source.parent.id)
            state = await self._start_from(source.parent)
        if state.placeholders and not state.missing_bytes:
            base = await self._run_restic(source.parent, PassOptions(BACKUP_COPY, is_final=False, ignores_inodes=True))
            if base.has_read_data:  # the parent has lost files
                state = await self._start_from(None)
            else:
                self.base = base.backup
        if state.missing_bytes:
            raise NoLocalCopy(f"{source.node} needs {format_size(state.missing_bytes)} more free space")

    async def upload(self) -> VolumeBackup:
        """Create the final snapshot. A wrong one must not stay in the bucket, where plain restic would select it."""
        state = BackupCopyState()

        async def check_copy() -> None:
            try:
                state.CopyFrom(await self.send())
            except NoLocalCopy as failure:  # only a `FairleadError` denies restic's request
                raise Refused(str(failure)) from None

        snapshot = await self._run_restic(self.base, PassOptions(BACKUP_COPY, after_reading=check_copy))
        if snapshot.unmodified_files != state.placeholders:
            await self.source.repository.delete_snapshot(snapshot.backup.id)
            raise NoLocalCopy("restic did not recognize its unchanged files")
        with suppress(NoLocalCopy):  # without an index, the next backup only takes longer
            await self.send(save_index=snapshot.backup.id)
        return replace(snapshot.backup, disk_bytes=state.disk_bytes)

    async def discard(self) -> None:
        """Delete the copy. If the node is unreachable, its agent does that later."""
        with suppress(FairleadError):
            await self._run_step(DISCARD_WAIT_SECONDS, discard=True)

    async def send(self, **fields: Any) -> BackupCopyState:
        """Send a `BackupCopyStep`, and return the state of the intact copy."""
        state = await self._run_step(MAX_COMMAND_SECONDS, backup_copy=BackupCopyStep(**fields))
        if state.is_unknown:
            raise Unreachable(f"The agent on {self.source.node} has restarted.", "Run the backup again.")
        if state.failure:
            raise NoLocalCopy(f"{state.failure} on {self.source.node}")
        return state

    async def _start_from(self, parent: VolumeBackup | None) -> BackupCopyState:
        return await self.send(
            start_from=parent.id if parent else "",
            has_remote_writers=self.source.has_remote_writers,
            is_for_holder=bool(get_holder(self.source.repository.path)),
        )

    async def _run_restic(self, parent: VolumeBackup | None, options: PassOptions) -> Snapshot:
        try:
            return await self.source.repository.run_pass(self.source.node, self.source.volume, parent, options)
        except Refused:
            await self.send()  # the agent stops restic when it must delete the copy
            raise

    async def _run_step(self, seconds: float, **fields: Any) -> BackupCopyState:
        source = self.source
        result = await source.repository.access.run_step(
            source.node, source.volume, seconds, copy=BACKUP_COPY, **fields
        )
        return result.backup_copy
