"""Stores the clock by which history expires."""

from __future__ import annotations

from fairlead_controller.model.expiry_clock import ExpiryClock
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import ExpiryClockRow


class SqlExpiryClock(Repository):
    """Stores the clock by which history expires."""

    def get(self) -> ExpiryClock:
        row = self._read_row(ExpiryClockRow, id=1)
        return ExpiryClock() if row is None else ExpiryClock(row.time, row.checked_at, row.hold_seconds)

    def put(self, clock: ExpiryClock) -> None:
        self._put_row(ExpiryClockRow(id=1, **vars(clock)))
