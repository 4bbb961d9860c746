"""The simulated actions that write Secrets again during a rotation."""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass

from fairlead_agent.effects import HostFailure
from fairlead_controller.plan import catalog
from fairlead_testing.simulation.engine import SimulatedEngine
from fairlead_testing.simulation.process import SimulatedProcess
from fairlead_wire.protocol.actions import Action

REWRITE_SECONDS = 2.0
RETRY_SECONDS = 30


@dataclass
class SimulatedSecretRewriter:
    """Completes an action through the server's API server, and then calls `on_rewrite`."""

    engine: SimulatedEngine
    process: SimulatedProcess
    on_rewrite: Callable[[Action], None]

    async def perform(self, action: Action) -> None:
        await asyncio.sleep(REWRITE_SECONDS)
        for _ in range(RETRY_SECONDS):
            self.process.check()
            if self.engine.runs(catalog.APISERVER):
                self.on_rewrite(action)
                return
            await asyncio.sleep(1.0)
        raise HostFailure("the API server is not responding")
