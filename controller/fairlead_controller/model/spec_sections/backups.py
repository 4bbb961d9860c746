"""The spec sections that schedule etcd snapshots and volume backups."""

from __future__ import annotations

from typing import Annotated

from pydantic import (
    BeforeValidator,
    Field,
)

from fairlead_controller.model.backups.window import WINDOW_PATTERN, DailyWindow
from fairlead_controller.model.spec_fields import (
    NOT_BOOLEAN,
    Addon,
    coerce_to_str,
)
from fairlead_wire.util.durations import to_seconds

_Interval = Annotated[str, Field(pattern=r"^[0-9]{1,5}[smhd]$"), BeforeValidator(coerce_to_str)]
_Retention = Annotated[int, Field(ge=1, le=1000), NOT_BOOLEAN]
_PeriodCount = Annotated[int, Field(ge=0, le=1000), NOT_BOOLEAN]
_DEFAULT_VERIFY_PERCENT = 4
_DEFAULT_VOLUME_RETENTION = 14


class _Schedule(Addon):
    """The interval and retention of backups. Like an add-on, it accepts a plain `true` or `false`."""

    interval: _Interval = "6h"
    retention: _Retention = 28

    @property
    def interval_seconds(self) -> int:
        """The time between two scheduled backups."""
        return int(to_seconds(self.interval))


class VolumeBackupSettings(_Schedule):
    """The spec section for scheduled backups of local and shared volumes."""

    interval: _Interval = "24h"
    retention: _Retention = _DEFAULT_VOLUME_RETENTION
    max_freeze_seconds: Annotated[int, Field(ge=1, le=600), NOT_BOOLEAN] = 15
    # These are omitted if unset, so that stored specs and their pins do not change.
    keep_daily: _PeriodCount | None = Field(default=None, exclude_if=lambda value: value is None)
    keep_weekly: _PeriodCount | None = Field(default=None, exclude_if=lambda value: value is None)
    keep_monthly: _PeriodCount | None = Field(default=None, exclude_if=lambda value: value is None)
    window: str | None = Field(default=None, pattern=WINDOW_PATTERN, exclude_if=lambda value: value is None)
    weekly_verify_percent: Annotated[int, Field(ge=1, le=100), NOT_BOOLEAN] = Field(
        default=_DEFAULT_VERIFY_PERCENT, exclude_if=lambda value: value == _DEFAULT_VERIFY_PERCENT
    )

    @property
    def kept_periods(self) -> tuple[int, int, int]:
        """The numbers of daily, weekly and monthly backups to keep.

        A `retention` below the default is the total, as in version 0.3.0. A higher one keeps the periods, because
        raising a number must not delete backups.
        """
        days, weeks, months = (7, 4, 3) if self.retention >= _DEFAULT_VOLUME_RETENTION else (0, 0, 0)
        return (
            days if self.keep_daily is None else self.keep_daily,
            weeks if self.keep_weekly is None else self.keep_weekly,
            months if self.keep_monthly is None else self.keep_monthly,
        )

    @property
    def daily_window(self) -> DailyWindow | None:
        """The window in which scheduled backups start, or None for any time."""
        return DailyWindow.parse(self.window) if self.window else None


class VolumeCopySettings(_Schedule):
    """The spec section for the copies of local volumes on other nodes."""

    interval: _Interval = "1h"
    retention: Annotated[int, Field(ge=1, le=24), NOT_BOOLEAN] = 2


class BackupSettings(_Schedule):
    """The spec section for scheduled etcd snapshots. Like an add-on, it accepts a plain `true` or `false`."""

    volumes: VolumeBackupSettings | None = Field(default=None, exclude_if=lambda value: value is None)
    volume_copies: VolumeCopySettings | None = Field(default=None, exclude_if=lambda value: value is None)
