"""Saves the node firewall and the leak guard on the host, so that systemd loads them at boot before Docker starts.

Docker starts all containers at the same time, so the agent cannot write the rules first, and it may not start at all.
Each unit runs the host's programs. No other unit requires it, so its failure does not affect the boot. The saved rules
can be outdated after a long shutdown. The agent replaces them when it starts.

An agent that was rolled back to 0.3.0 neither updates nor removes the saved rules, which would then block new nodes
permanently. The unit therefore loads them only while the journal still lists the files that they were rendered from.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import dataclass

from fairlead_agent.effects import Host, HostFailure
from fairlead_agent.firewall import leak_guard_rules, node_firewall_rules
from fairlead_agent.firewall.firewall_table import render_script
from fairlead_agent.host.linux_host import STATE_DIRECTORY
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.host.reboot import SYSTEMD_DIRECTORY
from fairlead_wire.protocol.agent_files import JOURNAL_FILE
from fairlead_wire.protocol.assignment import FileSpec

NFT_PROGRAMS = ("/usr/sbin/nft", "/sbin/nft", "/usr/bin/nft")
IP_PROGRAMS = ("/usr/sbin/ip", "/sbin/ip", "/usr/bin/ip")
CHECK_INTERVAL_SECONDS = 60.0
IpCommands = Mapping[int, Sequence[str]]
"""The lines for `ip -batch`, by IP version."""


@dataclass(frozen=True)
class BootUnit:
    """A systemd unit that loads one nftables table. Its ledger has a dot, so it cannot collide with a cluster's."""

    name: str
    description: str
    table: str
    ledger: str

    @property
    def rules_file(self) -> str:
        """The saved rules. The file is in /etc, where SELinux allows `nft` to read."""
        return f"/etc/{self.name}.nft"

    @property
    def unit_file(self) -> str:
        return f"/etc/systemd/system/{self.name}.service"

    @property
    def drop_in_file(self) -> str:
        """Enables the unit. Unlike the symlink of `systemctl enable`, it is a file that `Host` can write and undo."""
        return f"/etc/systemd/system/multi-user.target.d/{self.name}.conf"


NODE_FIREWALL_UNIT = BootUnit(
    "fairlead-node-firewall", "Fairlead node firewall", node_firewall_rules.TABLE, "firewall.boot"
)
LEAK_GUARD_UNIT = BootUnit("fairlead-leak-guard", "Fairlead leak guard", leak_guard_rules.TABLE, "leak-guard.boot")
RULES_FILE = NODE_FIREWALL_UNIT.rules_file
UNIT_FILE = NODE_FIREWALL_UNIT.unit_file
DROP_IN_FILE = NODE_FIREWALL_UNIT.drop_in_file

_SOURCE_PREFIX = "# source "
"""Starts a comment in the saved rules, with the digest of an assigned file."""
# systemd turns "$$" into "$". The digests are not in the unit, because each change would require a daemon-reload.
_CHECK_SOURCES = (
    f'for digest in $$(sed -n "s/^{_SOURCE_PREFIX}//p" {{unit.rules_file}}); '
    f"do grep -qF $$digest {STATE_DIRECTORY}/{JOURNAL_FILE} || exit 1; done"
)
# nftables.service flushes all rules before network-pre.target. Docker already starts after that target, so this order
# cannot create a cycle. The condition disables the unit if a user deletes the agent's state instead of uninstalling.
_UNIT_TEMPLATE = f"""\
[Unit]
Description={{unit.description}}
After=network-pre.target
Before=docker.service
ConditionPathExists={STATE_DIRECTORY}/ledger/{{unit.ledger}}
ConditionFileIsExecutable={{program}}

[Service]
Type=oneshot
RemainAfterExit=yes
TimeoutStartSec=10
ExecCondition=/bin/sh -c '{_CHECK_SOURCES}'
"""


class BootFirewall:
    """Maintains the saved rules and their systemd unit. On a host without systemd, it writes nothing."""

    def __init__(
        self,
        host: Host,
        paths: HostPaths,
        monotonic: Callable[[], float] = time.monotonic,
        unit: BootUnit = NODE_FIREWALL_UNIT,
    ) -> None:
        self._unit = unit
        self._host = host
        self._paths = paths
        self._monotonic = monotonic
        self._saved: str | None = None
        """The script that was last saved, "" after its removal, or None if the host's state is unknown."""
        self._next_check = 0.0

    async def ensure(self, rules: str, sources: Iterable[FileSpec] = (), ip_commands: IpCommands | None = None) -> None:
        """Save the table's body if it has changed, and repair the files periodically. Raises `HostFailure`.

        `sources` are the assigned files that the rules were rendered from. The unit also runs `ip_commands`, which
        must change only together with the rules.
        """
        header = "".join(f"{_SOURCE_PREFIX}{file.digest}\n" for file in sources)
        script = header + render_script(self._unit.table, rules)
        if script == self._saved and self._monotonic() < self._next_check:
            return
        self._saved = None
        for file in self._build_files(script, ip_commands):
            if await self._read_or_empty(file.path) != file.content:
                await self._host.write_file(file, self._unit.ledger)
        self._saved = script
        self._next_check = self._monotonic() + CHECK_INTERVAL_SECONDS

    async def remove(self) -> None:
        """Delete the files once. Raises `HostFailure`."""
        if self._saved == "":
            return
        self._saved = None
        await self._host.undo_ledger(self._unit.ledger)
        self._saved = ""

    async def _read_or_empty(self, path: str) -> bytes:
        try:
            return await self._host.read_file(path)
        except HostFailure:
            return b""

    def _build_files(self, script: str, ip_commands: IpCommands | None) -> tuple[FileSpec, ...]:
        """Return the files, each before the file that refers to it. Raises `HostFailure` if a program is missing."""
        if not self._paths.resolve(SYSTEMD_DIRECTORY).is_dir():
            return ()
        unit = self._unit
        nft = self._find_program(NFT_PROGRAMS)
        program = self._find_program(IP_PROGRAMS) if ip_commands else nft
        if program is None:
            raise HostFailure(f"the server has no `{'ip' if ip_commands else 'nft'}` program")
        commands = [f"{nft} --file {unit.rules_file}"] if nft else []
        if ip_commands:  # "-" ignores a failure. The objects can already exist, and the routes work without the table.
            commands += (_render_ip_batch(program, version, lines) for version, lines in ip_commands.items())
            commands = [f"-{command}" for command in commands]
        service = _UNIT_TEMPLATE.format(unit=unit, program=program)
        service += "".join(f"ExecStart={command}\n" for command in commands)
        return (
            FileSpec.from_content(unit.rules_file, script),
            FileSpec.from_content(unit.unit_file, service),
            FileSpec.from_content(unit.drop_in_file, f"[Unit]\nWants={unit.name}.service\n"),
        )

    def _find_program(self, candidates: Iterable[str]) -> str | None:
        return next((path for path in candidates if self._paths.resolve(path).is_file()), None)


def _render_ip_batch(program: str, version: int, lines: Iterable[str]) -> str:
    """Return a command that runs all lines in one process, because Docker waits for the unit."""
    echoes = "".join(f"echo {line}; " for line in lines)
    return f"/bin/sh -c '({echoes}) | {program} -{version} -force -batch -'"
