"""Applies the controller's image sources: makes Docker trust the registries, and starts or stops the seed."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Coroutine
from typing import Any, Protocol

from fairlead.agent.v1 import images_pb2
from fairlead_agent.effects import HostFailure
from fairlead_agent.images.sources import ImageSourcesReceiver

SendSeedReport = Callable[[images_pb2.SeedReport], Awaitable[None]]


class SeedManager(Protocol):
    """Runs or stops the seed registry that this node provides to its zone."""

    async def reconcile(self, request: images_pb2.Seeding, send_report: SendSeedReport) -> None:
        """Keep the seed registry in the requested state, and report its status through `send_report`."""

    async def stop(self) -> None:
        """Stop the seed registry, but keep its cached images."""


class ImageSourcesHandler:
    """Handles the `ImageSources` messages of one session.

    `spawn` starts a task that ends with the session. `emit_event` receives the kind and message of an event.
    """

    def __init__(
        self,
        images: ImageSourcesReceiver | None,
        seed: SeedManager | None,
        spawn: Callable[[Coroutine[Any, Any, None]], asyncio.Task[None]],
        emit_event: Callable[[str, str], None],
        send_report: SendSeedReport,
    ) -> None:
        self._images = images
        self._seed = seed
        self._spawn = spawn
        self._emit_event = emit_event
        self._send_report = send_report
        self._trust_task: asyncio.Task[None] | None = None
        self._seed_task: asyncio.Task[None] | None = None

    def apply(self, message: images_pb2.ImageSources) -> None:
        """Switch to new image sources, canceling the work that was started for the previous ones."""
        if self._images is not None:
            self._images.update_sources(message)
            self._trust_task = self._replace_task(self._trust_task, self._trust_registries(self._images))
        if self._seed is not None and message.HasField("seeding"):
            self._seed_task = self._replace_task(
                self._seed_task, self._seed.reconcile(message.seeding, self._send_report)
            )
        elif self._seed is not None and message.stops_seed:
            self._seed_task = self._replace_task(self._seed_task, self._seed.stop())

    def _replace_task(self, previous: asyncio.Task[None] | None, work: Coroutine[Any, Any, None]) -> asyncio.Task[None]:
        """Cancel the `previous` asyncio task, if any, and start `work` as a new background task."""
        if previous is not None:
            previous.cancel()
        return self._spawn(work)

    async def _trust_registries(self, images: ImageSourcesReceiver) -> None:
        """Make Docker trust the fleet's registries. A failure is only reported, since other sources still work."""
        try:
            await images.sync_registry_trust()
        except HostFailure as failure:
            self._emit_event("registry-not-trusted", f"Cannot install Docker's registry settings: {failure}.")
