"""Remembers the server's boots that Fairlead did not request, in a file that survives them."""

from __future__ import annotations

import json
import logging
import time
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path

from fairlead_agent.effects import HostFailure
from fairlead_wire.protocol.usage import BOOT_HISTORY_SECONDS, MAX_UNPLANNED_BOOTS
from fairlead_wire.util.atomic_files import read_or_empty, write_private

_log = logging.getLogger(__name__)


class BootHistory:
    """Records each boot when it is first asked. A file that cannot be read or written only shortens the history."""

    def __init__(self, path: Path, read_boot_id: Callable[[], str], now: Callable[[], float] = time.time) -> None:
        self._path = path
        self._read_boot_id = read_boot_id
        self._now = now
        self._boot_id = ""
        self._times: list[float] = []

    def list_unplanned_boots(self) -> tuple[float, ...]:
        """Return the Unix times of the recent unplanned boots, oldest first."""
        self._record_boot()
        now = self._now()
        return tuple(at for at in self._times if abs(now - at) < BOOT_HISTORY_SECONDS)

    def expect_reboot(self) -> None:
        """Record that the next boot is planned."""
        self._record_boot()
        self._save(expects_reboot=True)

    def _record_boot(self) -> None:
        if self._boot_id:
            return
        with suppress(HostFailure):
            self._boot_id = self._read_boot_id()
            previous_id, expects_reboot, self._times = self._load()
            if previous_id == self._boot_id:
                return
            if previous_id and not expects_reboot:
                self._times = [*self._times, self._now()][-MAX_UNPLANNED_BOOTS:]
            self._save(expects_reboot=False)

    def _load(self) -> tuple[str, bool, list[float]]:
        try:
            stored = json.loads(read_or_empty(self._path))
            return stored["boot_id"], stored["expects_reboot"], [float(at) for at in stored["unplanned"]]
        except (OSError, ValueError, LookupError, TypeError):
            return "", False, []

    def _save(self, expects_reboot: bool) -> None:
        stored = {"boot_id": self._boot_id, "expects_reboot": expects_reboot, "unplanned": self._times}
        try:
            write_private(self._path, json.dumps(stored).encode())
        except OSError as error:
            _log.warning("cannot record the server's boot: %s", error)
