"""Remembers the server's boots that Fairlead did not request, in a file that survives them.

The clock can be wrong at a boot. When it is corrected, the boots that were recent by the wrong clock move with it.
"""

from __future__ import annotations

import json
import logging
import os
import time
from collections.abc import Callable
from dataclasses import asdict, dataclass, replace
from pathlib import Path

from fairlead_agent.effects import HostFailure
from fairlead_wire.protocol.usage import BOOT_HISTORY_SECONDS, MAX_UNPLANNED_BOOTS
from fairlead_wire.util.atomic_files import read_or_empty, write_private

_log = logging.getLogger(__name__)

PLANNED_BOOT_SECONDS = 3600.0
"""A boot is planned only within this time after the request."""
MIN_CLOCK_STEP_SECONDS = 600.0
FILE_BYTES = 4096
"""The file is padded to this size, so that it can be overwritten on a full disk."""


@dataclass(frozen=True)
class _Record:
    """The content of the file, with Unix times. `booted_at` is the start of the current boot by the latest clock."""

    boot_id: str = ""
    booted_at: float = 0.0
    planned_until: float = 0.0
    unplanned: tuple[float, ...] = ()

    def advance(self, boot_id: str, booted_at: float, now: float) -> _Record:
        """Return the record after a new boot, a step of the clock, or the expiry of a requested reboot."""
        is_planned = now < self.planned_until
        if boot_id != self.boot_id:
            times = (*self.unplanned, now) if self.boot_id and not is_planned else self.unplanned
            return _Record(boot_id, booted_at, unplanned=times[-MAX_UNPLANNED_BOOTS:])
        step = booted_at - self.booted_at
        if abs(step) >= MIN_CLOCK_STEP_SECONDS:
            times = tuple(min(at + step, now) if _is_recent(at, now - step) else at for at in self.unplanned)
            return replace(self, booted_at=booted_at, unplanned=times)
        return self if is_planned else replace(self, planned_until=0.0)


def _is_recent(at: float, now: float) -> bool:
    return abs(now - at) < BOOT_HISTORY_SECONDS


def _read_uptime() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class BootHistory:
    """Records each boot. A file that cannot be read or written only shortens the history."""

    def __init__(
        self,
        path: Path,
        read_boot_id: Callable[[], str],
        now: Callable[[], float] = time.time,
        read_uptime: Callable[[], float] = _read_uptime,
    ) -> None:
        self._path = path
        self._read_boot_id = read_boot_id
        self._now = now
        self._read_uptime = read_uptime
        self._boot_id = ""
        self._record = self._load()

    def record(self) -> None:
        """Record the current boot, and any correction of the clock."""
        try:
            self._boot_id = self._boot_id or self._read_boot_id()
        except HostFailure:
            return
        now = self._now()
        self._save(self._record.advance(self._boot_id, now - self._read_uptime(), now))

    def list_unplanned_boots(self) -> tuple[float, ...]:
        """Return the Unix times of the recent unplanned boots, oldest first."""
        self.record()
        now = self._now()
        return tuple(sorted(at for at in self._record.unplanned if _is_recent(at, now)))

    def expect_reboot(self) -> None:
        """Record that the next boot is planned, if it happens soon."""
        self.record()
        self._save(replace(self._record, planned_until=self._now() + PLANNED_BOOT_SECONDS))

    def _load(self) -> _Record:
        try:
            stored = json.loads(read_or_empty(self._path))
            times = tuple(map(float, stored["unplanned"]))
            return _Record(stored["boot_id"], float(stored["booted_at"]), float(stored["planned_until"]), times)
        except (OSError, ValueError, LookupError, TypeError):
            return _Record()

    def _save(self, record: _Record) -> None:
        if record == self._record:
            return
        self._record = record
        try:
            self._write(json.dumps(asdict(record)).encode().ljust(FILE_BYTES))
        except OSError as error:
            _log.warning("cannot record the server's boot: %s", error)

    def _write(self, content: bytes) -> None:
        try:
            write_private(self._path, content)
        except OSError:
            with self._path.open("r+b", buffering=0) as file:
                file.write(content)
                os.fsync(file.fileno())
