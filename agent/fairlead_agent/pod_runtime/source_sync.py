"""Applies the controller's image sources to containerd at once, because `fairlead images push` waits for that."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass

from fairlead_agent.effects import HostFailure
from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.pod_runtimes import CONTAINERD
from fairlead_wire.protocol.task import TaskSpec


@dataclass(frozen=True)
class PullSourceSync:
    """Executes `SyncImageSources`. `is_allowed` is whether the node policy permits the fleet's registries."""

    is_allowed: bool
    install_certificates: Callable[[], Awaitable[None]]
    write_settings: Callable[[TaskSpec], Awaitable[None]]

    async def __call__(self, assignment: Assignment) -> None:
        """Return once new pods use the current sources. Raises HostFailure or RuntimeFailure."""
        if not self.is_allowed:
            raise HostFailure('the node policy sets "fleet_images" to false')
        await self.install_certificates()
        if task := assignment.find_task(CONTAINERD):
            try:
                await self.write_settings(task)
            except OSError as error:
                raise HostFailure(f"cannot update containerd's settings: {error}") from None
