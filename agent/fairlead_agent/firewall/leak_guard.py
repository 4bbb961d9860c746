"""Maintains the leak guard, which keeps Service and pod traffic off the default route. See `leak_guard_rules`.

The nftables table is checked every second, and the routing rules every 10 seconds. While the table is missing,
conntrack can record untranslated connections, which kube-proxy's rules would never translate. Those entries are deleted
after each write of the table.
"""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Callable, Collection, Iterable
from functools import partial
from ipaddress import IPv4Address

from fairlead_agent.effects import HostFailure
from fairlead_agent.firewall import leak_guard_rules as rules
from fairlead_agent.firewall.boot_firewall import BootFirewall
from fairlead_agent.firewall.firewall_table import FirewallTable, reconcile_forever
from fairlead_agent.firewall.pod_firewall import resolve_ipv4
from fairlead_agent.host.commands import run_checked, run_command
from fairlead_wire.protocol.assignment import Assignment, FileSpec
from fairlead_wire.protocol.leak_guard import Cidr, GuardedCidrs, decode_guarded_cidrs, find_leak_guard_file

ROUTE_CHECK_INTERVAL_SECONDS = 10.0
_UNTRANSLATED_ENTRY = re.compile(r" dst=(\S+) .*\[UNREPLIED\] src=\1 ")
_EXPECTED_ERROR = re.compile(r"File exists|^Command failed")


class LeakGuard:
    """Keeps the node's rules in step with the assigned CIDRs. `list_endpoints` returns the controller's HOST:PORT."""

    def __init__(
        self, get_assignment: Callable[[], Assignment], list_endpoints: Callable[[], Iterable[str]] = tuple
    ) -> None:
        self._get_assignment = get_assignment
        self._list_endpoints = list_endpoints
        self._table = FirewallTable(rules.TABLE)
        self._real_hosts: set[IPv4Address] = set()
        """The addresses that the controller and the default gateways have had since the agent started."""
        self._applied: tuple[FileSpec | None, GuardedCidrs] | None = None
        """The file and the CIDRs of the last successful update, or None if the host's state is unknown."""
        self._next_check = 0.0
        self._may_have_stale_connections = False

    async def reconcile(self) -> None:
        """Write, repair or remove the rules. Raises `HostFailure`, or `ValueError` for a malformed file."""
        assignment = self._get_assignment()
        if not assignment.revision:  # an agent that has lost its journal may still run components
            return
        file = find_leak_guard_file(assignment)
        now = asyncio.get_running_loop().time()
        is_due = file is not None and now >= self._next_check
        if is_due:
            hosts = {endpoint.rpartition(":")[0] for endpoint in self._list_endpoints()}
            self._real_hosts.update(await _list_default_gateways(), *await asyncio.gather(*map(resolve_ipv4, hosts)))
        cidrs = self._select_cidrs(file)
        has_changed = self._applied != (file, cidrs)
        if has_changed:
            self._applied = None
        if cidrs.all:
            if has_changed:
                await _delete_rules(wanted_cidrs=cidrs.all)
            if has_changed or is_due:
                await _create_rules(cidrs.all)
        elif has_changed:
            await self.remove()
        self._applied = file, cidrs
        if is_due:
            self._next_check = now + ROUTE_CHECK_INTERVAL_SECONDS
        if cidrs.all:
            await self._ensure_table(cidrs)

    async def keep_saved(self, boot: BootFirewall) -> None:
        """Reconcile the rules for the next boot until canceled. A failure is only logged."""
        await reconcile_forever(partial(self.save, boot), "the leak guard for the next boot", lambda *report: None)

    async def save(self, boot: BootFirewall) -> None:
        """Write, repair or remove the rules for the next boot. Raises `HostFailure`."""
        if self._applied is None:
            return
        file, cidrs = self._applied
        if file is None or not cidrs.all:
            await boot.remove()
            return
        await boot.ensure(rules.render_rules(cidrs), (file,), rules.list_commands(cidrs.all))

    async def remove(self) -> None:
        """Delete the rules and the interface. Raises `HostFailure`."""
        await _delete_rules(wanted_cidrs=())
        if (await run_command(("ip", "link", "show", "dev", rules.INTERFACE))).code == 0:
            await run_checked(("ip", "link", "delete", "dev", rules.INTERFACE))
        await self._table.remove()

    def _select_cidrs(self, file: FileSpec | None) -> GuardedCidrs:
        """Return the assigned CIDRs, except those that contain a real host."""

        def select_unshared(cidrs: Iterable[Cidr]) -> tuple[Cidr, ...]:
            return tuple(cidr for cidr in cidrs if not any(address in cidr for address in self._real_hosts))

        assigned = decode_guarded_cidrs(file) if file else GuardedCidrs()
        return GuardedCidrs(select_unshared(assigned.services), select_unshared(assigned.pods))

    async def _ensure_table(self, cidrs: GuardedCidrs) -> None:
        self._may_have_stale_connections |= await self._table.ensure(rules.render_rules(cidrs))
        if self._may_have_stale_connections:
            for cidr in cidrs.services:
                await _delete_untranslated_connections(cidr)
            self._may_have_stale_connections = False


async def _list_default_gateways() -> list[IPv4Address]:
    """Return the IPv4 default gateways. Raises `HostFailure`.

    An `onlink` gateway has no route of its own. If its CIDR were guarded, a strict reverse path filter would drop the
    gateway's ARP requests, and the server would become unreachable.
    """
    routes = json.loads(await run_checked(("ip", "-json", "-4", "route", "show", "default")) or "[]")
    hops = (hop for route in routes for hop in route.get("nexthops", (route,)))
    return [IPv4Address(hop["gateway"]) for hop in hops if "gateway" in hop]


async def _create_rules(cidrs: Iterable[Cidr]) -> None:
    """Create the missing rules, routes and interface. Raises `HostFailure`."""
    for version, commands in rules.list_commands(cidrs).items():
        # The blocking rules run only after all exceptions exist, so that a failure cannot cut off a real network.
        blocking = [command for command in commands if f" pref {rules.SINK_PRIORITY} " in command]
        for batch in ([command for command in commands if command not in blocking], blocking):
            result = await run_command(("ip", f"-{version}", "-force", "-batch", "-"), "\n".join((*batch, "")))
            if errors := [line for line in result.err.splitlines() if not _EXPECTED_ERROR.search(line)]:
                raise HostFailure(f"cannot create the IPv{version} routing rules: {errors[0]}")


async def _delete_rules(wanted_cidrs: Collection[Cidr]) -> None:
    """Delete the guard's routing rules for all other CIDRs, starting with those that block. Raises `HostFailure`."""
    for family in ("-4", "-6"):
        # The command fails for a family that the kernel does not support.
        listing = await run_command(("ip", "-json", "-details", family, "rule"))
        for rule in reversed(json.loads(listing.out) if listing.code == 0 else ()):
            is_own = (
                rule["priority"] in (rules.EXCEPTION_PRIORITY, rules.SINK_PRIORITY)
                and rule.get("protocol") == rules.PROTOCOL
                and "dstlen" in rule
            )
            if is_own and (cidr := f"{rule['dst']}/{rule['dstlen']}") not in map(str, wanted_cidrs):
                selector = ("pref", str(rule["priority"]), "to", cidr, "protocol", rules.PROTOCOL)
                await run_checked(("ip", family, "rule", "delete", *selector))


async def _delete_untranslated_connections(cidr: Cidr) -> None:
    """Delete the conntrack entries of the addresses that the guard has blocked. Raises `HostFailure`."""
    family = ("--family", f"ipv{cidr.version}")
    listing = await run_checked(("conntrack", "--dump", *family, "--orig-dst", str(cidr)))
    for address in set(_UNTRANSLATED_ENTRY.findall(listing)):
        if f" dev {rules.INTERFACE} " in (await run_command(("ip", "route", "get", address))).out:
            # The exit code is 1 if the entries have expired.
            await run_command(("conntrack", "--delete", *family, "--orig-dst", address, "--reply-src", address))
