"""Inspects the host's routes and the networking features of its kernel, without changing them."""

from __future__ import annotations

import asyncio

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.commands import run_checked, run_command
from fairlead_agent.timeouts import scale_timeout
from fairlead_wire.protocol.inspection import NFQUEUE, WIREGUARD_MODULE, Route
from fairlead_wire.protocol.routes import parse_routes

COMMAND_TIMEOUT_SECONDS = 3.0
FEATURE_TESTS = {
    "vxlan": ("ip", "link", "add", "fairlead0", "type", "vxlan", "id", "1", "dstport", "8472"),
    "nf_tables": ("nft", "add", "table", "ip", "fairlead"),
    NFQUEUE: ("iptables-nft", "--table", "mangle", "--append", "FORWARD", "--jump", "NFQUEUE"),
}
"""A command per kernel feature that succeeds only if the feature exists. It runs in a temporary network namespace."""
WIREGUARD_TEST = ("ip", "link", "add", "fairlead0", "type", "wireguard")
"""Runs only on request, because it loads a module that most clusters do not use."""
_UNSUPPORTED_MESSAGES = ("not supported", "unknown device type", "cache initialization failed")


class HostNetwork:
    """Reads the host's routes and tests the networking features of its kernel.

    `prefix` is the command prefix that enters the host's network namespace, if the agent is not already in it.
    """

    def __init__(self, prefix: tuple[str, ...] = ()) -> None:
        self._prefix = prefix

    async def list_routes(self, with_ipv6: bool = False) -> tuple[Route, ...]:
        """Return the non-default routes of all routing tables. Raises HostFailure."""
        return await self._list_family_routes("-4") + (await self._list_family_routes("-6") if with_ipv6 else ())

    async def _list_family_routes(self, family: str) -> tuple[Route, ...]:
        routes_json, addresses_json = await asyncio.gather(
            self._run_on_host("ip", "-j", family, "route", "show", "table", "all"),
            self._run_on_host("ip", "-j", family, "address"),
        )
        return parse_routes(routes_json, addresses_json)

    async def find_missing_features(self, with_wireguard: bool = False) -> tuple[str, ...]:
        """Return the required kernel features that are missing, by trying to use each one.

        The kernel may load a module for a test, as it would later anyway. Raises HostFailure.
        """
        tests = {**FEATURE_TESTS, WIREGUARD_MODULE: WIREGUARD_TEST} if with_wireguard else FEATURE_TESTS
        results = await asyncio.gather(*(self._test_feature(command) for command in tests.values()))
        return tuple(feature for feature, is_supported in zip(tests, results, strict=True) if not is_supported)

    async def _test_feature(self, command: tuple[str, ...]) -> bool:
        """Run a feature's test command in a new network namespace and return whether the kernel supports it."""
        result = await run_command(("unshare", "--net", "--", *command), seconds=scale_timeout(COMMAND_TIMEOUT_SECONDS))
        if result.code == 0:
            return True
        if any(fragment in result.err.lower() for fragment in _UNSUPPORTED_MESSAGES):
            return False
        raise HostFailure(f"test command `{' '.join(command)}` failed: {result.err.strip() or result.code}")

    async def _run_on_host(self, *argv: str) -> str:
        """Run a command in the host's network namespace and return its stdout. Raises HostFailure."""
        return await run_checked((*self._prefix, *argv), seconds=scale_timeout(COMMAND_TIMEOUT_SECONDS))
