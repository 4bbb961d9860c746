"""Backs up small images that no container keeps in use.

`docker system prune --all` removes such images, and a registry may not be available. The backups are in the agent's
state directory, which Docker never prunes.
"""

from __future__ import annotations

import asyncio
import hashlib
import logging
from collections.abc import Collection
from pathlib import Path

from fairlead_agent.runtime.port import EngineUnavailable, Runtime, RuntimeFailure
from fairlead_wire.images.references import get_repository
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.task_images import list_addon_images, list_indirect_images
from fairlead_wire.util.atomic_files import read_or_empty, remove_file, write_private

DIRECTORY_NAME = "images"
MAX_BACKUP_BYTES = 16 << 20
"""Larger images are not backed up, because the archive is buffered in memory. pause is under 1 MiB and busybox is 5."""
RETRY_DELAY_SECONDS = 600.0
"""The delay after a failed backup. Docker exports the whole image for each attempt."""
BUSYBOX_REPOSITORY = "docker.io/library/busybox"
"""Short-lived busybox pods create volume directories. Without the image, add-ons look healthy but PVCs stay pending."""
_log = logging.getLogger(__name__)


def list_images_to_back_up(assignment: Assignment) -> tuple[str, ...]:
    """Return the images of an assignment that a prune could remove: the tasks' auxiliary images and busybox."""
    task_images = (reference for task in assignment.tasks for reference in list_indirect_images(task))
    return (
        *task_images,
        *(reference for reference in list_addon_images(assignment) if get_repository(reference) == BUSYBOX_REPOSITORY),
    )


class ImageBackups:
    """Stores tar archives of small images in the agent's state directory. Failures are logged and never raised."""

    def __init__(self, runtime: Runtime, state: Path) -> None:
        self._runtime = runtime
        self._directory = state / DIRECTORY_NAME
        self._retry_times: dict[str, float] = {}

    async def install(self, reference: str) -> None:
        """Save an image from Docker to an archive, unless it already has one."""
        path = self._get_archive_path(reference)
        now = asyncio.get_running_loop().time()
        try:
            if not path.exists() and now >= self._retry_times.get(reference, now):
                await asyncio.to_thread(
                    write_private, path, await self._runtime.save_image(reference, MAX_BACKUP_BYTES)
                )
        except (OSError, RuntimeFailure) as failure:
            if not isinstance(failure, EngineUnavailable):
                self._retry_times[reference] = now + RETRY_DELAY_SECONDS
            _log.warning("cannot save a local backup of image %s: %s", reference, failure)

    async def restore(self, reference: str) -> bool:
        """Load an image from its archive into Docker. Returns False if there is no archive or Docker rejects it.

        An archive that loads without providing the image is deleted, so that `install` replaces it. Agents up to 0.4.0
        stored such incomplete archives.
        """
        path = self._get_archive_path(reference)
        try:
            archive = await asyncio.to_thread(read_or_empty, path)
            if not archive:
                return False
            await self._runtime.load_image(archive)
            if await self._runtime.has_image(reference):
                return True
            await asyncio.to_thread(remove_file, path)
            return False
        except (OSError, RuntimeFailure) as failure:
            _log.warning("cannot restore image %s from its local backup: %s", reference, failure)
            return False

    async def remove_others(self, references: Collection[str]) -> None:
        """Delete the archives of all images except `references`."""
        needed = {self._get_archive_path(reference) for reference in references}
        try:
            for path in set(self._directory.glob("[0-9a-f]" * 32 + ".tar")) - needed:
                await asyncio.to_thread(remove_file, path)
        except OSError as error:
            _log.warning("cannot delete old image backups: %s", error)

    def _get_archive_path(self, reference: str) -> Path:
        return self._directory / f"{hashlib.sha256(reference.encode()).hexdigest()[:32]}.tar"
