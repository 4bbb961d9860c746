"""Keeps one nftables table equal to the rules that the agent wants, although other programs can change or flush it.

The agent checks the table every second. The kernel increments one counter, the generation, on every change to any
table. Reading the counter is cheap, so `nft` runs only after the counter or the wanted rules have changed. The table is
compared with how `nft` listed it after the last write, because `nft` does not print rules as they were written. The
kernel can protect a table from a flush, but only while the table's owner runs.
"""

from __future__ import annotations

import asyncio
import logging
import socket
import struct
from collections.abc import Awaitable, Callable, Iterable

from fairlead_agent.effects import HostFailure
from fairlead_agent.host.commands import run_checked, run_command
from fairlead_agent.host.packet_filter import Firewall

POLL_INTERVAL_SECONDS = 1.0
RETRY_INTERVAL_SECONDS = 10.0
_NETLINK_NETFILTER = 12
_NEW_GENERATION, _GET_GENERATION = 10 << 8 | 15, 10 << 8 | 16
"""`NFT_MSG_NEWGEN` and `NFT_MSG_GETGEN` in the subsystem `NFNL_SUBSYS_NFTABLES`."""
_REQUEST = struct.pack("=IHHII4x", 20, _GET_GENERATION, 1, 0, 0)
_RESPONSE = struct.Struct("=4xH18x4s")
"""The message type, and the value of the first attribute, which is `NFTA_GEN_ID`."""
_log = logging.getLogger(__name__)


class FirewallTable:
    """One nftables table that only the agent writes.

    `name` includes the family. `prefix` is the command prefix that enters the host's network namespace, if the agent
    is not in it.
    """

    def __init__(self, name: str, prefix: tuple[str, ...] = ()) -> None:
        self._name = name
        self._prefix = prefix
        self._written: str | None = None
        """The rules that were last written, "" after their removal, or None if the host's state is unknown."""
        self._listed = ""
        self._checked_generation: bytes | None = None

    async def ensure(self, rules: str) -> bool:
        """Write the table's body if it has changed, or if another program altered the table. Raises `HostFailure`.

        Return whether the table was written.
        """
        # Read the generation first, so that the next call notices a change that happens during this one.
        generation = None if self._prefix else read_generation()
        if rules == self._written:
            is_unchanged = generation is not None and generation == self._checked_generation
            if is_unchanged or await self._list_rules() == self._listed:
                self._checked_generation = generation
                return False
            _log.warning("another program changed the nftables table %s, so the agent restores it", self._name)
        self._written = self._checked_generation = None
        await run_checked((*self._prefix, "nft", "--file", "-"), render_script(self._name, rules))
        self._listed = await self._list_rules()
        if " drop" in self._listed:  # otherwise, a flush came between the two commands
            self._written = rules
        return True

    async def remove(self) -> None:
        """Delete the table once. A host without nftables support cannot have it."""
        if self._written == "":
            return
        try:
            await Firewall(self._prefix).remove_tables((self._name,))
        except HostFailure:
            if self._written is not None:
                raise
        self._written = ""

    async def _list_rules(self) -> str:
        """Return the table's rules without their counters, or "" if the table does not exist."""
        return (await run_command((*self._prefix, "nft", "--stateless", "list", "table", *self._name.split()))).out


def read_generation() -> bytes | None:
    """Return the counter of changes to the nftables rules of this network namespace, or None if it is unavailable."""
    try:
        with socket.socket(socket.AF_NETLINK, socket.SOCK_RAW | socket.SOCK_NONBLOCK, _NETLINK_NETFILTER) as netlink:
            netlink.send(_REQUEST)  # the kernel responds before this call returns
            kind, generation = _RESPONSE.unpack_from(netlink.recv(4096))
    except (OSError, struct.error):
        return None
    return bytes(generation) if kind == _NEW_GENERATION else None


async def reconcile_forever(
    reconcile: Callable[[], Awaitable[None]], condition: str, report: Callable[[str, str], None]
) -> None:
    """Call `reconcile` until canceled. While it fails, `report` receives the condition with the error message."""
    last_error = ""
    while True:
        try:
            await reconcile()
            error = ""
        except (HostFailure, ValueError) as failure:
            error = str(failure)
        if error and error != last_error:
            _log.warning("cannot update the rules of %s: %s", condition, error)
        if error or last_error:
            report(condition, error)
        last_error = error
        await asyncio.sleep(RETRY_INTERVAL_SECONDS if error else POLL_INTERVAL_SECONDS)


def render_script(table: str, rules: str) -> str:
    """Return the input for `nft` that replaces a table in one transaction, so that no packet sees it missing."""
    return f"add table {table}\ndelete table {table}\ntable {table} {{\n{rules}}}\n"


def render_block(header: str, lines: Iterable[str]) -> str:
    """Return the definition of a chain or a set, without its empty lines."""
    body = "".join(f"    {line}\n" for line in lines if line)
    return f"  {header} {{\n{body}  }}\n"


def format_set(items: Iterable[object]) -> str:
    """Return an anonymous set in the syntax of `nft`."""
    return f"{{ {', '.join(sorted(set(map(str, items))))} }}"
