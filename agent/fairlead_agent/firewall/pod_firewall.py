"""Maintains the pod firewall of `profile: cis`, and removes it when the assignment no longer has one."""

from __future__ import annotations

import asyncio
import socket
from collections.abc import Callable, Collection, Iterable
from contextlib import suppress
from ipaddress import IPv4Address

from fairlead_agent.firewall.firewall_table import FirewallTable, reconcile_forever
from fairlead_agent.firewall.pod_firewall_rules import TABLE, ControllerEndpoints, render_rules
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.pod_attachments import AttachmentReader
from fairlead_agent.machine.view import PersistentState
from fairlead_wire.protocol.conditions import POD_FIREWALL
from fairlead_wire.protocol.pod_firewall import find_pod_firewall

LOOKUP_INTERVAL_SECONDS = 10.0
_RESOLVE_TIMEOUT_SECONDS = 2.0


class PodFirewallReconciler:
    """Keeps the node's nftables rules in step with the assigned pod firewall and with the pods that are exempt.

    `list_endpoints` returns the controller's listeners as HOST:PORT. `report` receives the name and message of a
    condition. `prefix` is the command prefix that enters the host's network namespace, if the agent is not in it.
    """

    def __init__(
        self,
        paths: HostPaths,
        get_state: Callable[[], PersistentState],
        list_endpoints: Callable[[], Iterable[str]],
        report: Callable[[str, str], None],
        prefix: tuple[str, ...] = (),
    ) -> None:
        self._get_state = get_state
        self._list_endpoints = list_endpoints
        self._report = report
        self._controller = ControllerEndpoints()
        self._attachments = AttachmentReader(paths)
        self._table = FirewallTable(TABLE, prefix)
        self._next_lookup = 0.0

    async def run(self) -> None:
        """Reconcile the rules until canceled, and report a condition while that fails."""
        await reconcile_forever(self.reconcile, POD_FIREWALL, self._report)

    async def reconcile(self) -> None:
        """Write the rules if they changed or another program altered them. Raises `HostFailure` or `ValueError`."""
        firewall = find_pod_firewall(self._get_state().assignment)
        now = asyncio.get_running_loop().time()
        if firewall is None:
            await self._table.remove()
            return
        if now >= self._next_lookup:
            self._next_lookup = now + LOOKUP_INTERVAL_SECONDS
            self._controller = await self._resolve_controller()
        interfaces = await asyncio.to_thread(self._list_pod_interfaces, firewall.kubelet_clients)
        await self._table.ensure(render_rules(firewall, self._controller, interfaces))

    async def _resolve_controller(self) -> ControllerEndpoints:
        """Return the controller's addresses and ports. Earlier results remain while DNS or the controller is down."""
        endpoints = [endpoint.rpartition(":") for endpoint in self._list_endpoints()]
        ports = self._controller.ports | {int(port) for _, _, port in endpoints}
        results = await asyncio.gather(*map(resolve_ipv4, {host for host, _, _ in endpoints}))
        addresses = frozenset[IPv4Address]().union(*results)
        return ControllerEndpoints(addresses if all(results) else addresses | self._controller.addresses, ports)

    def _list_pod_interfaces(self, namespaces: Collection[str]) -> list[str]:
        """Return the host's network interfaces of the pods in these namespaces."""
        return [pod.interface for pod in self._attachments.list_attachments() if pod.namespace in namespaces]


async def resolve_ipv4(host: str) -> frozenset[IPv4Address]:
    """Return the IPv4 addresses of a hostname or an IP address, or nothing if the lookup fails."""
    with suppress(ValueError):
        return frozenset((IPv4Address(host),))
    try:
        async with asyncio.timeout(_RESOLVE_TIMEOUT_SECONDS):
            records = await asyncio.get_running_loop().getaddrinfo(host, None, family=socket.AF_INET)
    except (OSError, UnicodeError):
        return frozenset()
    return frozenset(IPv4Address(record[4][0]) for record in records)
