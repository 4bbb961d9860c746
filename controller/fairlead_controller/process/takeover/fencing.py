"""Keeps a controller that returns after a takeover from commanding nodes and deleting backups.

A takeover increases the fleet's generation, and agents that have seen it refuse the old controller. The agent on the
old server has not seen it, and neither has a bucket. The old controller must therefore stop itself:

1. It queries its holders for a newer controller before it starts anything, and again while a holder is disconnected.
   The second case covers a network partition and a paused virtual machine.
2. Once it finds one, it records that on disk, and stays idle with its ports closed. Its agent then finds the new
   controller like any other agent. An exit would only make Docker start the process again.
3. The new controller may be unreachable. A controller that has lost all holders therefore deletes nothing in S3.

The last rule also stops a clone from a disk image, which has the original's lineage but none of its agents. A fleet
with one server or with standbys has no holders, so any node counts as a witness that the controller is the active one.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path

from fairlead_controller.pki.fleet_trust import read_trust
from fairlead_controller.process.takeover.node_backups import list_possible_holders
from fairlead_controller.process.takeover.state import REPLACED_FILE, TakeoverState, read_intact_state, write_state
from fairlead_controller.store.port import Store
from fairlead_controller.wiring.ports import Sessions
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.endpoints import Endpoint
from fairlead_wire.protocol.takeover import find_takeover
from fairlead_wire.reasons import Reason
from fairlead_wire.security.channels import Credentials
from fairlead_wire.util.atomic_files import read_or_empty, write_private

PROBE_INTERVAL_SECONDS = 3.0
HOLDER_WAIT_SECONDS = 60.0
"""Agents need this long to reconnect after the controller has started."""


class ControllerFencing:
    """Detects that another controller has taken over from the one with this data directory."""

    def __init__(self, store: Store, data_dir: Path) -> None:
        self._store = store
        self._data_dir = data_dir
        self.replaced_by = read_or_empty(data_dir / REPLACED_FILE).decode(errors="replace").strip()
        self.replaced = asyncio.Event()
        if self.replaced_by:
            self.replaced.set()

    async def check_holders(self, connected: frozenset[str] = frozenset()) -> None:
        """Look for a newer controller on the holders, unless all of them are `connected` to this one."""
        holders = await self._read_holders()
        if self.replaced_by or holders.keys() <= connected:
            return
        fleet, trust = await self._store.read(lambda stored: (stored.fleets.get(), read_trust(stored)))
        assert fleet is not None
        credentials = Credentials(fleet.id, trust.bundle)
        if newer := await find_takeover(holders.values(), credentials, fleet.generation, fleet.addresses.takeover_host):
            self.replaced_by = newer.host
            self.replaced.set()
            with suppress(OSError):  # the next start queries the holders again
                write_private(self._data_dir / REPLACED_FILE, f"{newer.host}\n".encode())
                write_state(self._data_dir, TakeoverState(holders))  # a restore here no longer counts as a takeover

    async def watch_holders(self, sessions: Sessions) -> None:
        """Look for a newer controller until one is found."""
        while not self.replaced_by:
            await asyncio.sleep(PROBE_INTERVAL_SECONDS)
            await self.check_holders(sessions.get_reachable_ids())

    async def require_witness(self, sessions: Sessions, uses_holders: bool) -> None:
        """Wait until a holder accepts this controller's commands, or any node if there is none. Raises `Refused`."""
        try:
            async with asyncio.timeout(HOLDER_WAIT_SECONDS):
                while await self.is_isolated(sessions, uses_holders):  # noqa: ASYNC110
                    await asyncio.sleep(1)
        except TimeoutError:
            raise Refused(
                "The controller deletes no backup in S3 while its nodes are disconnected, because another controller "
                "may have taken over, or this one may be a clone.",
                "Reconnect a node, or run `fairlead node forget` for the nodes that are permanently lost.",
                reason=Reason.STORAGE_FAILED,
            ) from None

    async def is_isolated(self, sessions: Sessions, uses_holders: bool) -> bool:
        """Return whether the fleet has witnesses, and none of them accepts this controller's commands."""
        reachable_ids = sessions.get_reachable_ids()
        if uses_holders and (holders := await self._read_holders()):
            return reachable_ids.isdisjoint(holders)
        if reachable_ids:
            return False
        # A fleet without nodes has no witness, and its backups must still expire.
        return await self._store.read(lambda stored: any(not node.revoked for node in stored.nodes.all()))

    async def _read_holders(self) -> Mapping[str, Endpoint]:
        """Return the holders by node ID. A damaged file must not turn off the fencing, so the database replaces it."""
        if state := read_intact_state(self._data_dir):
            return state.holders
        return await self._store.read(list_possible_holders)
