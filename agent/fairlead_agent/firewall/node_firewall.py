"""Maintains the node firewall. It needs only the journaled assignment, so it works without the controller."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import suppress
from functools import lru_cache, partial

from fairlead_agent.effects import HostFailure
from fairlead_agent.firewall.boot_firewall import BootFirewall
from fairlead_agent.firewall.firewall_table import FirewallTable, reconcile_forever
from fairlead_agent.firewall.node_firewall_rules import TABLE, render_rules
from fairlead_agent.machine.view import PersistentState
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.conditions import BOOT_FIREWALL, NODE_FIREWALL
from fairlead_wire.protocol.node_firewall import decode_node_addresses, decode_node_firewall, find_firewall_files


class NodeFirewallReconciler:
    """Keeps the node's nftables rules in step with the assigned node firewall.

    `report` receives the name and message of a condition. `prefix` is the command prefix that enters the host's network
    namespace, if the agent is not in it.
    """

    def __init__(
        self, get_state: Callable[[], PersistentState], report: Callable[[str, str], None], prefix: tuple[str, ...] = ()
    ) -> None:
        self._get_state = get_state
        self._report = report
        self._table = FirewallTable(TABLE, prefix)

    async def restore_after_boot(self) -> None:
        """Write the rules before the agent does other work, because Docker starts the components at boot.

        systemd may have loaded outdated rules, or none. `run` reports a failure.
        """
        with suppress(HostFailure, ValueError):
            await self.reconcile()

    async def run(self) -> None:
        """Reconcile the rules until canceled, and report a condition while that fails."""
        await reconcile_forever(self.reconcile, NODE_FIREWALL, self._report)

    async def reconcile(self) -> None:
        """Write, repair or remove the rules. Raises `HostFailure`, or `ValueError` for a malformed file."""
        assignment = self._get_state().assignment
        if files := find_firewall_files(assignment):
            await self._table.ensure(_render_files(*files))
        elif assignment.revision:  # an agent that has lost its journal may still run components
            await self._table.remove()

    async def keep_saved(self, boot: BootFirewall) -> None:
        """Reconcile the rules for the next boot until canceled. A slow or full disk must not delay `run`."""
        await reconcile_forever(partial(self.save, boot), BOOT_FIREWALL, self._report)

    async def save(self, boot: BootFirewall) -> None:
        """Write, repair or remove the rules for the next boot. Raises the same errors as `reconcile`."""
        assignment = self._get_state().assignment
        if files := find_firewall_files(assignment):
            await boot.ensure(_render_files(*files), files)
        elif assignment.revision:
            await boot.remove()


@lru_cache(maxsize=1)
def _render_files(rules: FileSpec, addresses: FileSpec) -> str:
    return render_rules(decode_node_firewall(rules), decode_node_addresses(addresses))
