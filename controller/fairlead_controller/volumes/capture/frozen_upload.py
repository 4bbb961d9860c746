"""Backs up volumes without a local copy. The pods stay frozen while restic uploads the last changes.

One restic runs for each volume. The freeze starts when all are ready to read, and ends when all have read, so it
includes neither the start of their containers nor the derivation of their keys.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from functools import partial

from fairlead_controller.model.backups.volumes import VolumeBackup
from fairlead_controller.volumes.capture.backup_source import BackupSource
from fairlead_controller.volumes.capture.consistency import Freeze
from fairlead_controller.volumes.cluster.concurrency import run_together
from fairlead_controller.volumes.repositories.repository import PassOptions

MAX_LIVE_PASSES = 4


class _Rendezvous:
    """Runs a repeatable action when all parties have arrived. Unlike with a barrier, restic may repeat a request."""

    def __init__(self, parties: int, action: Callable[[], Awaitable[None]]) -> None:
        self._absent = set(range(parties))
        self._action = action
        self._change = asyncio.Condition()

    async def arrive(self, party: int) -> None:
        async with self._change:
            self._absent.discard(party)
            self._change.notify_all()
            await self._change.wait_for(lambda: not self._absent)
            await self._action()


async def upload_frozen(sources: Sequence[BackupSource], freeze: Freeze, cause: str) -> list[VolumeBackup]:
    """Return a final snapshot of each volume, all from one instant. `cause` is why there is no local copy."""
    for _ in range(MAX_LIVE_PASSES):
        estimate = max(await run_together(map(_upload_changes, sources)))
        if estimate < freeze.limit.seconds:
            break
    else:
        raise freeze.limit.build_error(estimate, f"It includes the upload, because a local copy failed: {cause}.")

    start = _Rendezvous(len(sources), freeze.start)
    finish = _Rendezvous(len(sources), freeze.finish)

    async def upload(number: int, source: BackupSource) -> VolumeBackup:
        options = PassOptions(
            has_running_writers=bool(freeze.exempt),
            before_reading=partial(start.arrive, number),
            after_reading=partial(finish.arrive, number),
        )
        return (await source.repository.run_pass(source.node, source.volume, source.trusted_parent, options)).backup

    async with freeze:
        return await run_together(upload(number, source) for number, source in enumerate(sources))


async def _upload_changes(source: BackupSource) -> float:
    """Run a pass while the pods run, and return for how long a freeze would have lasted."""
    times: list[float] = []

    async def note_time() -> None:
        times.append(asyncio.get_running_loop().time())

    options = PassOptions(is_final=False, before_reading=note_time, after_reading=note_time)
    snapshot = await source.repository.run_pass(source.node, source.volume, source.trusted_parent, options)
    source.parent = snapshot.backup
    return times[-1] - times[0]
