"""Reboots the server through its init system, at most once for each request.

Only a changed boot ID completes the request, because a reconnected agent does not prove a reboot.
"""

from __future__ import annotations

import asyncio
import logging
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, replace
from pathlib import Path

from fairlead_agent.effects import HostFailure, PermanentFailure
from fairlead_agent.host.boot_history import BootHistory
from fairlead_agent.host.commands import run_checked
from fairlead_agent.host.paths import HostPaths
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.util.atomic_files import read_or_empty, write_private

REBOOT_REQUIRED_FILE = "/run/reboot-required"
"""Package hooks on Debian and Ubuntu create this file after an update, and so does Flatcar's update-engine."""
SYSTEMD_DIRECTORY = "/run/systemd/system"
"""Exists if systemd is the init system (sd_booted(3))."""
REBOOT_PROGRAMS = ("/sbin/reboot", "/usr/sbin/reboot", "/usr/local/sbin/reboot")
"""SysVinit, OpenRC, runit and BusyBox all provide a `reboot` program that shuts down cleanly."""
SHUTDOWN_TIMEOUT_SECONDS = 600.0
ERROR_GRACE_SECONDS = 15.0
"""The shutdown can kill the command that requested it. An error counts only if the agent still runs after this time."""
POLL_INTERVAL_SECONDS = 10.0
_IN_HOST_MOUNT_NAMESPACE = ("nsenter", "-t", "1", "-m", "--")
_log = logging.getLogger(__name__)


async def run_on_host(argv: Sequence[str]) -> None:
    """Run one of the host's programs in the host's mount namespace. Raises `HostFailure`."""
    await run_checked((*_IN_HOST_MOUNT_NAMESPACE, *argv))


@dataclass(frozen=True)
class HostRebooter:
    """Reboots the server if the node policy allows it. Implements `effects.Rebooter`.

    `record` is the file that stores the last operation and the boot in which it requested the reboot. `refusal` is the
    reason why the node policy forbids reboots, or empty. `run` runs a program of the host. `prepare` runs before the
    reboot of an operation. `boots` learns that the next boot is planned.
    """

    paths: HostPaths
    record: Path
    read_boot_id: Callable[[], str]
    refusal: str
    run: Callable[[Sequence[str]], Awaitable[None]]
    sleep: Callable[[float], Awaitable[None]] = asyncio.sleep
    prepare: Callable[[], Awaitable[None]] | None = None
    boots: BootHistory | None = None

    async def reboot_once(self, operation_id: str) -> None:
        """Return if the server has rebooted for this operation. Otherwise reboot it, which ends this process.

        Raises `PermanentFailure` if the reboot is refused or does not happen in time.
        """
        boot_id = self.read_boot_id()
        recorded_operation, _, recorded_boot = read_or_empty(self.record).decode(errors="replace").partition(" ")
        if recorded_operation == operation_id and recorded_boot != boot_id:
            return
        command = self._require_command()
        if self.prepare:
            await self.prepare()
        write_private(self.record, f"{operation_id} {boot_id}".encode())
        await self._request_reboot(command)
        await self.sleep(SHUTDOWN_TIMEOUT_SECONDS)
        raise PermanentFailure(
            f"the server is still running {SHUTDOWN_TIMEOUT_SECONDS:.0f} s after `{' '.join(command)}` (check its "
            "system log for a service that blocks the shutdown)"
        )

    async def end_boot(self, boot_id: str) -> None:
        """Request a reboot unless the boot with this ID has already ended. Raises `PermanentFailure`."""
        if boot_id == self.read_boot_id():
            await self._request_reboot(self._require_command())

    def add_facts(self, facts: Facts) -> Facts:
        """Return the facts with the current boot, and with whether the server needs and allows a reboot."""
        return replace(
            facts,
            boot_id=self.read_boot_id(),
            reboot_required=self.is_reboot_required(),
            reboot_refusal=self._find_refusal(),
        )

    def is_reboot_required(self) -> bool:
        """Return whether an installed update takes effect only after a reboot."""
        return self._has_path(REBOOT_REQUIRED_FILE)

    async def wait_for_change(self, reported: Facts) -> None:
        """Wait until the need for a reboot differs from `reported`."""
        while self.is_reboot_required() == reported.reboot_required:
            await self.sleep(POLL_INTERVAL_SECONDS)

    def _find_command(self) -> tuple[str, ...]:
        """Return the host's command for a clean reboot, or an empty tuple if it has none."""
        if self._has_path(SYSTEMD_DIRECTORY):
            return ("systemctl", "reboot")
        return next(((program,) for program in REBOOT_PROGRAMS if self._has_path(program)), ())

    def _find_refusal(self) -> str:
        if self.refusal or self._find_command():
            return self.refusal
        return "the server has neither systemd nor a `reboot` program. Install one on the node, then restart the agent"

    def _require_command(self) -> tuple[str, ...]:
        if refusal := self._find_refusal():
            raise PermanentFailure(refusal)
        return self._find_command()

    async def _request_reboot(self, command: Sequence[str]) -> None:
        _log.info("rebooting the server with `%s`", " ".join(command))
        if self.boots:
            self.boots.expect_reboot()
        try:
            await self.run(command)
        except HostFailure as failure:
            await self.sleep(ERROR_GRACE_SECONDS)
            raise PermanentFailure(str(failure).replace(f"{' '.join(_IN_HOST_MOUNT_NAMESPACE)} ", "")) from None

    def _has_path(self, path: str) -> bool:
        try:
            return self.paths.resolve(path).exists()
        except (OSError, HostFailure):
            return False
