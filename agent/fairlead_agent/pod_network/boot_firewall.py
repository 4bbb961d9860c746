"""Saves the node firewall on the host, so that systemd loads it at boot before Docker starts the components.

Docker starts all containers at the same time, so the agent cannot write the rules first, and it may not start at all.
The unit runs the host's `nft`. No other unit requires it, so its failure does not affect the boot. The saved rules can
be outdated after a long shutdown. The agent replaces them when it starts.

An agent that was rolled back to 0.3.0 neither updates nor removes the saved rules, which would then block new nodes
permanently. The unit therefore loads them only while the journal still lists the files that they were rendered from.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable

from fairlead_agent.effects import Host, HostFailure
from fairlead_agent.host.linux_host import JOURNAL_FILE_NAME, STATE_DIRECTORY
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.reboot import SYSTEMD_DIRECTORY
from fairlead_agent.pod_network.firewall_table import render_script
from fairlead_agent.pod_network.node_firewall_rules import TABLE
from fairlead_wire.protocol.assignment import FileSpec

# Cluster names have no dots, so this cannot collide with a cluster's ledger.
LEDGER = "firewall.boot"
UNIT = "fairlead-node-firewall.service"
RULES_FILE = "/etc/fairlead-node-firewall.nft"
"""This file is in /etc, where SELinux allows `nft` to read."""
UNIT_FILE = f"/etc/systemd/system/{UNIT}"
DROP_IN_FILE = "/etc/systemd/system/multi-user.target.d/fairlead-node-firewall.conf"
"""Enables the unit. Unlike the symlink of `systemctl enable`, it is a file that `Host` can write and undo."""
NFT_PROGRAMS = ("/usr/sbin/nft", "/sbin/nft", "/usr/bin/nft")
CHECK_INTERVAL_SECONDS = 60.0

_SOURCE_PREFIX = "# source "
"""Starts a comment in the saved rules, with the digest of an assigned file."""
# systemd turns "$$" into "$". The digests are not in the unit, because each change would require a daemon-reload.
_CHECK_SOURCES = (
    f'for digest in $$(sed -n "s/^{_SOURCE_PREFIX}//p" {RULES_FILE}); '
    f"do grep -qF $$digest {STATE_DIRECTORY}/{JOURNAL_FILE_NAME} || exit 1; done"
)
_DROP_IN = f"[Unit]\nWants={UNIT}\n"
# nftables.service flushes all rules before network-pre.target. Docker already starts after that target, so this order
# cannot create a cycle. The condition disables the unit if a user deletes the agent's state instead of uninstalling.
_UNIT_TEMPLATE = f"""\
[Unit]
Description=Fairlead node firewall
After=network-pre.target
Before=docker.service
ConditionPathExists={STATE_DIRECTORY}/ledger/{LEDGER}
ConditionFileIsExecutable={{nft}}

[Service]
Type=oneshot
RemainAfterExit=yes
TimeoutStartSec=10
ExecCondition=/bin/sh -c '{_CHECK_SOURCES}'
ExecStart={{nft}} --file {RULES_FILE}
"""


class BootFirewall:
    """Maintains the saved rules and their systemd unit. On a host without systemd, it writes nothing."""

    def __init__(self, host: Host, paths: HostPaths, monotonic: Callable[[], float] = time.monotonic) -> None:
        self._host = host
        self._paths = paths
        self._monotonic = monotonic
        self._saved: str | None = None
        """The script that was last saved, "" after its removal, or None if the host's state is unknown."""
        self._next_check = 0.0

    async def ensure(self, rules: str, sources: Iterable[FileSpec] = ()) -> None:
        """Save the table's body if it has changed, and repair the files periodically. Raises `HostFailure`.

        `sources` are the assigned files that the rules were rendered from.
        """
        header = "".join(f"{_SOURCE_PREFIX}{file.digest}\n" for file in sources)
        script = header + render_script(TABLE, rules)
        if script == self._saved and self._monotonic() < self._next_check:
            return
        self._saved = None
        for file in self._build_files(script):
            if await self._read_or_empty(file.path) != file.content:
                await self._host.write_file(file, LEDGER)
        self._saved = script
        self._next_check = self._monotonic() + CHECK_INTERVAL_SECONDS

    async def remove(self) -> None:
        """Delete the files once. Raises `HostFailure`."""
        if self._saved == "":
            return
        self._saved = None
        await self._host.undo_ledger(LEDGER)
        self._saved = ""

    async def _read_or_empty(self, path: str) -> bytes:
        try:
            return await self._host.read_file(path)
        except HostFailure:
            return b""

    def _build_files(self, script: str) -> tuple[FileSpec, ...]:
        """Return the files, each before the file that refers to it. Raises `HostFailure` if `nft` is missing."""
        if not self._paths.resolve(SYSTEMD_DIRECTORY).is_dir():
            return ()
        nft = next((path for path in NFT_PROGRAMS if self._paths.resolve(path).is_file()), None)
        if nft is None:
            raise HostFailure("the server has no `nft` program")
        return (
            FileSpec.from_content(RULES_FILE, script),
            FileSpec.from_content(UNIT_FILE, _UNIT_TEMPLATE.format(nft=nft)),
            FileSpec.from_content(DROP_IN_FILE, _DROP_IN),
        )
