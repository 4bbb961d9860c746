"""Tracks the images that the agent fetched and removes those that have been unused for a long time.

Docker refuses to remove an image that a container uses, so running containers are safe even from a bug here.

Pulls and the hourly collection both rewrite the index of fetched images, so they share a lock. An assignment can arrive
during a collection and need an image that is being removed. The agent then pulls that image again.
"""

from __future__ import annotations

import asyncio
import json
import logging
from collections.abc import Callable, Collection
from pathlib import Path
from typing import Protocol

from fairlead_agent.images.gc_policy import ImageUsage, list_expired_images, refresh_last_used
from fairlead_agent.images.spare_images import read_spare_images
from fairlead_agent.machine.view import PersistentState
from fairlead_agent.runtime.port import RuntimeFailure
from fairlead_wire.images.references import normalize_reference
from fairlead_wire.protocol.task_images import list_addon_images, list_task_images
from fairlead_wire.util.atomic_files import read_or_empty, write_private

COLLECT_INTERVAL_SECONDS = 3600.0
INDEX_FILE_NAME = "images.json"
_log = logging.getLogger(__name__)


class ImageRemover(Protocol):
    """The subset of `Runtime` that the image garbage collector needs."""

    async def forget_image(self, reference: str) -> None: ...


class ImageGarbageCollector:
    """Removes images that the agent fetched and that the node no longer needs.

    `disk_usage` returns the used fraction of Docker's disk, from 0 to 1. `emit_event` adds an event with a kind and a
    message to the event log.
    """

    def __init__(
        self,
        images: ImageRemover,
        state: Path,
        memory: Callable[[], PersistentState],
        disk_usage: Callable[[], float],
        clock: Callable[[], float],
        emit_event: Callable[[str, str], None] = lambda kind, message: None,
    ) -> None:
        self._images = images
        self._file = state / INDEX_FILE_NAME
        self._memory = memory
        self.disk_usage = disk_usage
        self._clock = clock
        self._emit_event = emit_event
        self._lock = asyncio.Lock()

    async def record_fetch(self, reference: str) -> None:
        """Record that the agent fetched an image, which makes it eligible for later removal.

        A failure to write the index is only logged, so that it never blocks a pull.
        """
        async with self._lock:
            try:
                last_used = await asyncio.to_thread(self._load_index)
                last_used[normalize_reference(reference)] = self._clock()
                await asyncio.to_thread(self._save_index, last_used)
            except OSError as error:
                _log.warning(
                    "cannot record the pull of %s, so the image will not be garbage collected: %s", reference, error
                )

    async def run(self) -> None:
        """Collect unused images periodically, forever."""
        while True:
            await self.collect()
            await asyncio.sleep(COLLECT_INTERVAL_SECONDS)

    async def collect(self) -> tuple[str, ...]:
        """Remove the expired images and return their references. Raises OSError."""
        async with self._lock:
            needed = {*list_needed_images(self._memory()), *read_spare_images(self._file.parent)}
            now = self._clock()
            stored = await asyncio.to_thread(self._load_index)
            last_used = refresh_last_used(stored, needed, now)
            disk_usage = await asyncio.to_thread(self.disk_usage)
            removed = [
                name
                for name in list_expired_images(last_used, ImageUsage(needed, disk_usage), now)
                if await self._try_remove_image(name)
            ]
            remaining = {reference: timestamp for reference, timestamp in last_used.items() if reference not in removed}
            if remaining != stored:
                await asyncio.to_thread(self._save_index, remaining)
            return tuple(removed)

    async def _try_remove_image(self, reference: str) -> bool:
        """Remove an image and return whether Docker allowed it."""
        try:
            await self._images.forget_image(reference)
        except RuntimeFailure as failure:
            _log.info("cannot remove unused image %s: %s", reference, failure)
            return False
        self._emit_event("image-removed", f"Removed unused image {reference}.")
        return True

    def _load_index(self) -> dict[str, float]:
        """Read the time of last use by image. A corrupt index counts as empty, which only costs disk space."""
        try:
            index = json.loads(read_or_empty(self._file) or b"{}")
            return {str(reference): float(timestamp) for reference, timestamp in index.items()}
        except (ValueError, AttributeError, TypeError):
            _log.warning(
                "the list of pulled images in %s is corrupt, so images pulled earlier will not be garbage collected",
                self._file,
            )
            return {}

    def _save_index(self, last_used: dict[str, float]) -> None:
        write_private(self._file, json.dumps(last_used, indent=1, sort_keys=True).encode())


def list_needed_images(memory: PersistentState) -> Collection[str]:
    """Return the full references of the images that the node's tasks, rollback targets and add-ons need."""
    tasks = [*memory.assignment.tasks, *(fallback.task for fallback in memory.fallbacks.values())]
    task_images = (reference for task in tasks for reference in list_task_images(task))
    return frozenset(map(normalize_reference, (*task_images, *list_addon_images(memory.assignment))))
