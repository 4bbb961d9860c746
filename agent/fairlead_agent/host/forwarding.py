"""Keeps pod traffic flowing through the host, unless one of the host's own firewall rules forbids it.

Two common setups block it, and flannel cannot fix either. Docker sets the FORWARD policy to DROP if forwarding was off
before it started, and an accept in flannel's table does not override a drop in another table. A VPN's routing table is
also consulted before the pod routes in the main table.
"""

from __future__ import annotations

import asyncio
import json
import logging
import re
from collections.abc import Callable
from contextlib import suppress
from ipaddress import ip_network
from typing import Any

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.commands import run_checked
from fairlead_agent.host.file_watch import read_file_stamp
from fairlead_agent.host.packet_filter import Firewall, parse_saved_tables
from fairlead_agent.host.paths import HostPaths
from fairlead_wire.protocol.assignment import Assignment, RemovalKind
from fairlead_wire.protocol.cni import CONFLIST, POD_CIDRS_PATH

SUBNET_FILE = "/run/flannel/subnet.env"
"""flannel's network settings for CNI plugins. The file exists from flannel's start until its removal."""
CHAIN = "FLANNEL-FAIRLEAD"
"""Has flannel's prefix, so that removing flannel's footprint also removes this chain."""
RULE_PRIORITY = 70
"""The priority of the rule that routes pod traffic by the main table. VPN rules come later (Tailscale: from 5210)."""
MAX_DEFAULT_PREFIX_LENGTH = 6
"""A route with a prefix this short acts as a default route, such as 0.0.0.0/1 of OpenVPN or 2000::/3."""
LEAK_GUARD_ROUTE_TABLE = "17996"
BACKENDS = {4: ("iptables-nft", "iptables-legacy"), 6: ("ip6tables-nft", "ip6tables-legacy")}
POLL_INTERVAL_SECONDS = 1.0
RESYNC_INTERVAL_SECONDS = 10.0
_CATCH_ALL_RULE = re.compile(r'-A FORWARD (-m comment --comment ("[^"]*"|\S+) )?-j (DROP|REJECT)\b')
_KNOWN_TABLES = ("local", "main", "default", LEAK_GUARD_ROUTE_TABLE)
_log = logging.getLogger(__name__)


def parse_pod_cidrs(subnet: str) -> list[str]:
    """Return the cluster's pod CIDRs from the content of flannel's subnet.env."""
    return re.findall(r"^FLANNEL_(?:IPV6_)?NETWORK=(\S+)", subnet, re.MULTILINE)


def list_custom_cidrs(assignment: Assignment) -> list[str]:
    """Return the pod CIDRs of a cluster with a custom CNI, while this node has a kubelet."""
    files = (file for file in assignment.files if file.path == POD_CIDRS_PATH and assignment.find_task("kubelet"))
    return [str(ip_network(cidr)) for file in files for cidr in file.content.decode().split()]


def build_accept_script(saved: str, pod_cidr: str) -> str:
    """Return the `iptables-restore --noflush` input that accepts forwarded pod traffic, or "" if none is needed.

    `saved` is the output of `iptables-save`. The user's rules take precedence. Only the chain policy and a final
    catch-all rule come after the new rules.
    """
    table = next((table for table in parse_saved_tables(saved) if table.name == "filter"), None)
    if table is None or "FORWARD" not in table.chains:
        return ""
    forward_rules = [line for line in table.lines if line.startswith("-A FORWARD ")]
    jump = f"-A FORWARD -j {CHAIN}"
    other_rules = [line for line in forward_rules if line != jump]
    catch_all = _find_catch_all_rule(other_rules)
    drops_unmatched = catch_all is not None or table.chains["FORWARD"] == "DROP"
    if not drops_unmatched:
        return ""

    position = len(other_rules) if catch_all is None else catch_all
    accept_rules = [f"-A {CHAIN} -s {pod_cidr} -j ACCEPT", f"-A {CHAIN} -d {pod_cidr} -j ACCEPT"]
    is_chain_current = [line for line in table.lines if line.startswith(f"-A {CHAIN} ")] == accept_rules
    is_jump_in_place = forward_rules == [*other_rules[:position], jump, *other_rules[position:]]
    if is_chain_current and is_jump_in_place:
        return ""

    stale_jumps = [f"-D FORWARD -j {CHAIN}" for line in forward_rules if line == jump]
    lines = (
        "*filter",
        f":{CHAIN} - [0:0]",
        *accept_rules,
        *stale_jumps,
        f"-I FORWARD {position + 1} -j {CHAIN}",
        "COMMIT",
        "",
    )
    return "\n".join(lines)


def _find_catch_all_rule(rules: list[str]) -> int | None:
    """Return the index of the first rule that blocks all remaining packets, or None."""
    return next((index for index, line in enumerate(rules) if _CATCH_ALL_RULE.match(line)), None)


def plan_routing_rule_changes(rules: list[dict[str, Any]], pod_cidr: str) -> tuple[tuple[str, ...], ...]:
    """Return the `ip rule` arguments that make the main routing table take precedence for pod traffic.

    `rules` is the output of `ip -j rule`. A rule is needed only if the host uses additional routing tables. If
    `pod_cidr` is empty, any existing rule is deleted. The rule ignores the default route, so that the leak guard's
    later rules apply. It replaces the rule of 0.4.0, which does not.
    """
    current = [
        _build_rule_arguments(f"{rule.get('dst')}/{rule.get('dstlen', 32)}", rule.get("suppress_prefixlen"))
        for rule in rules
        if rule["priority"] == RULE_PRIORITY
    ]
    is_needed = bool(pod_cidr) and any(rule.get("table") not in _KNOWN_TABLES for rule in rules)
    desired = [_build_rule_arguments(pod_cidr, MAX_DEFAULT_PREFIX_LENGTH)] if is_needed else []
    return (
        *(("add", *arguments) for arguments in desired if arguments not in current),
        *(("delete", *arguments) for arguments in current if arguments not in desired),
    )


class ForwardingReconciler:
    """Maintains the firewall and routing rules that let the host forward pod traffic.

    `prefix` is the command prefix that enters the host's network namespace, if the agent is not already in it.
    """

    def __init__(
        self, paths: HostPaths, prefix: tuple[str, ...] = (), get_assignment: Callable[[], Assignment] = Assignment
    ) -> None:
        self._get_assignment = get_assignment
        self._paths = paths
        self._prefix = prefix
        self._firewall = Firewall(prefix)
        self._is_clean = False

    async def run(self) -> None:
        """Reconcile the rules forever.

        This happens soon after flannel's subnet file changes, and also periodically, because others change rules too.
        """
        time = asyncio.get_running_loop().time
        previous_stamp = None
        next_resync = 0.0
        while True:
            current_stamp = read_file_stamp(self._paths.resolve(SUBNET_FILE)), list_custom_cidrs(self._get_assignment())
            if current_stamp != previous_stamp or time() >= next_resync:
                await self.reconcile()
                previous_stamp = current_stamp
                next_resync = time() + RESYNC_INTERVAL_SECONDS
            await asyncio.sleep(POLL_INTERVAL_SECONDS)

    async def reconcile(self) -> None:
        """Add the rules that pod traffic needs, or remove them if there is no pod network. Raises HostFailure."""
        routed = self._list_flannel_cidrs()
        cidrs = routed or list_custom_cidrs(self._get_assignment())
        if not cidrs and self._is_clean:
            return
        is_removing = _is_removing_flannel(self._get_assignment())
        for cidr in cidrs:
            await self._accept_pod_traffic(cidr)
        # A custom CNI has its own routing rules, which this rule would bypass.
        for cidr in routed:
            await self._route_by_main_table(ip_network(cidr, strict=False).version, cidr)
        if not cidrs:
            if not is_removing:  # of two concurrent deletions of a chain, one fails
                await self._firewall.remove_chains((CHAIN,))
            await self._route_by_main_table(4, "")
            with suppress(HostFailure):  # the kernel may have no IPv6
                await self._route_by_main_table(6, "")
        self._is_clean = not cidrs and not is_removing

    def _list_flannel_cidrs(self) -> list[str]:
        """Return the pod CIDRs of Fairlead's flannel. The file of a user's own flannel survives the node's removal."""
        with suppress(OSError):
            if self._get_assignment().find_task("flannel") or self._paths.resolve(CONFLIST).exists():
                return parse_pod_cidrs(self._paths.resolve(SUBNET_FILE).read_text())
        return []

    async def _route_by_main_table(self, version: int, pod_cidr: str) -> None:
        rules = json.loads(await self._run_on_host("ip", "-j", f"-{version}", "rule") or "[]")
        for change in plan_routing_rule_changes(rules, pod_cidr):
            await self._run_on_host("ip", f"-{version}", "rule", *change)

    async def _accept_pod_traffic(self, pod_cidr: str) -> None:
        """Add accept rules for pod traffic to each iptables backend that would drop it."""
        for backend in BACKENDS[ip_network(pod_cidr, strict=False).version]:
            if changes := build_accept_script(await self._firewall.dump_rules(backend), pod_cidr):
                await self._run_on_host(f"{backend}-restore", "--noflush", "-w", "5", stdin=changes)
                _log.info(
                    "%s drops forwarded packets, so the agent added rules to allow pod traffic (%s)", backend, pod_cidr
                )

    async def _run_on_host(self, *argv: str, stdin: str = "") -> str:
        """Run a command in the host's network namespace and return its stdout. Raises HostFailure."""
        return await run_checked((*self._prefix, *argv), stdin)


def _is_removing_flannel(assignment: Assignment) -> bool:
    return any(removal.kind is RemovalKind.TASK and removal.name == "flannel" for removal in assignment.removals)


def _build_rule_arguments(pod_cidr: str, suppressed_length: int | None) -> tuple[str, ...]:
    """Return the `ip rule` arguments for the rule that routes `pod_cidr` by the main table."""
    suppression = () if suppressed_length is None else ("suppress_prefixlength", str(suppressed_length))
    return ("pref", str(RULE_PRIORITY), "to", pod_cidr, "lookup", "main", *suppression)
