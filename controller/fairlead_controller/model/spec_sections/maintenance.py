"""The spec sections for upgrades and the reboot window."""

from __future__ import annotations

from typing import Annotated

from pydantic import (
    BeforeValidator,
    Field,
)

from fairlead_controller.model.backups.window import WINDOW_PATTERN, DailyWindow
from fairlead_controller.model.reboot_window import Weekday, WeeklyWindow
from fairlead_controller.model.spec_fields import (
    SpecSection,
    coerce_to_str,
)
from fairlead_wire.util.durations import to_seconds


class UpgradeOptions(SpecSection):
    """The spec section for minor upgrades of Kubernetes."""

    drain: bool = True
    drain_timeout: Annotated[str, Field(pattern=r"^[1-9][0-9]{0,4}[smh]$"), BeforeValidator(coerce_to_str)] = "10m"
    pause_before_finalize: bool = False

    @property
    def drain_seconds(self) -> int:
        """The time limit for draining one node, or 0 if nodes are not drained."""
        return int(to_seconds(self.drain_timeout)) if self.drain else 0


class RebootWindow(SpecSection):
    """The spec section for the weekly window in which the servers that require a reboot are rebooted."""

    day: Weekday
    window: Annotated[str, Field(pattern=WINDOW_PATTERN)]

    @property
    def weekly_window(self) -> WeeklyWindow:
        """The times at which the window is open."""
        return WeeklyWindow(self.day, DailyWindow.parse(self.window))

    @property
    def summary(self) -> str:
        """The window for messages, such as "Sunday, 02:00-05:00 UTC"."""
        return f"{self.day.capitalize()}, {self.window} UTC"
