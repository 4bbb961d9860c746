"""Keeps the spare images with which this node can take over from a lost controller and refill its registry.

The controller announces the list. It is saved to disk, so that garbage collection keeps the images for as long as the
controller is down. One task pulls the images one at a time, and repeats that periodically to undo a prune.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from pathlib import Path

from fairlead_agent.effects import HostFailure
from fairlead_agent.images.sources import ImageSourcesCache
from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_wire.images.own_images import RESTIC_REPOSITORY
from fairlead_wire.images.references import get_repository
from fairlead_wire.protocol.usage import MAX_SPARE_IMAGE_DISK_USAGE
from fairlead_wire.util.atomic_files import read_or_empty, write_private

FILE_NAME = "spare-images"
POLL_INTERVAL_SECONDS = 2.0
REFETCH_INTERVAL_SECONDS = 60.0
_log = logging.getLogger(__name__)


def read_spare_images(state: Path) -> tuple[str, ...]:
    """Return the full references of the images that the controller last announced. Raises OSError."""
    return tuple(read_or_empty(state / FILE_NAME).decode(errors="replace").split())


@dataclass(frozen=True)
class SpareImageKeeper:
    """Pulls the spare images. `disk_usage()` returns the used fraction of Docker's disk, from 0 to 1."""

    sources: ImageSourcesCache
    state: Path
    fetch: Callable[[str], Awaitable[None]]
    disk_usage: Callable[[], float]

    async def run(self) -> None:
        """Keep the announced images on the node, forever."""
        now = asyncio.get_running_loop().time
        while True:
            announced = self.sources.current
            await self.sync()
            next_sync = now() + REFETCH_INTERVAL_SECONDS
            while now() < next_sync and self.sources.current is announced:  # noqa: ASYNC110
                await asyncio.sleep(POLL_INTERVAL_SECONDS)

    async def sync(self) -> None:
        """Save the announced list, and pull the missing images while the disk has space. Raises OSError.

        restic is pulled regardless, because no volume can be restored without it.
        """
        references = self.sources.current.spares
        if references is None:
            return
        if references != read_spare_images(self.state):
            await asyncio.to_thread(write_private, self.state / FILE_NAME, "\n".join(references).encode())
        skipped = []
        for reference in references:
            is_essential = get_repository(reference) == RESTIC_REPOSITORY
            if not is_essential and await asyncio.to_thread(self.disk_usage) >= MAX_SPARE_IMAGE_DISK_USAGE:
                skipped.append(reference)
                continue
            try:
                await self.fetch(reference)
            except (HostFailure, RuntimeFailure, TimeoutError) as failure:
                _log.warning("cannot keep image %s for a takeover: %s", reference, str(failure) or "the pull timed out")
        if skipped:
            _log.warning("not pulling %d images for a takeover: Docker's disk has too little free space", len(skipped))
