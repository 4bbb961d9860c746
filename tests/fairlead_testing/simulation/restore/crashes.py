"""Crashes the controller, agents or servers at a chosen point of a restore, and restarts them a moment later."""

from __future__ import annotations

import asyncio
from collections.abc import Collection
from contextvars import Context
from enum import StrEnum
from pathlib import Path

from fairlead_testing.simulation.restore.fleet import RestoreFleet
from fairlead_testing.simulation.restore.node import EtcdNode

DOWNTIME_SECONDS = 3.0


class Party(StrEnum):
    """What crashes. An agent leaves its containers running, and a server loses power."""

    CONTROLLER = "controller"
    AGENT = "agent"
    SERVER = "server"
    EVERYTHING = "everything"


def crash(fleet: RestoreFleet, party: Party, node: EtcdNode) -> None:
    """Crash a party now, and start it again after `DOWNTIME_SECONDS`. `node` selects the agent or server."""
    loop = asyncio.get_running_loop()
    if party in (Party.CONTROLLER, Party.EVERYTHING):
        fleet.controller.kill()
        loop.call_later(DOWNTIME_SECONDS, fleet.controller.start)
    if party is Party.AGENT:
        node.server.kill()
        loop.call_later(DOWNTIME_SECONDS, node.server.start)
    for victim in {Party.SERVER: [node], Party.EVERYTHING: fleet.nodes}.get(party, []):
        if victim.is_powered:
            victim.server.reboot(DOWNTIME_SECONDS)


def crash_in_phases(
    fleet: RestoreFleet, party: Party, node: EtcdNode, phases: Collection[str], delay: float = 0.0
) -> set[str]:
    """Crash a party `delay` seconds after each of these phases first starts. Return the phases still to come."""
    remaining = set(phases)

    def on_phase(phase: str) -> None:
        if phase in remaining:
            remaining.remove(phase)
            asyncio.get_running_loop().call_later(delay, crash, fleet, party, node, context=Context())

    fleet.on_phase = on_phase
    return remaining


def crash_after_rename(fleet: RestoreFleet, party: Party, node: EtcdNode, prefix: str) -> set[str]:
    """Crash a party when `node` has renamed a directory to a name with this prefix. Return a set that is then empty."""
    remaining = {prefix}

    def on_rename(renaming: EtcdNode, target: Path) -> None:
        if remaining and renaming is node and target.name.partition("-")[0] == prefix:
            remaining.clear()
            Context().run(crash, fleet, party, node)

    fleet.on_rename = on_rename
    return remaining
