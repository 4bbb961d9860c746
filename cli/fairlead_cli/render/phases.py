"""Shows the phases of a restore or recovery: a live table on a terminal, plain lines elsewhere."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from fairlead.api.v1 import operations_pb2
from fairlead_cli.render.display import LineDisplay, TableDisplay
from fairlead_wire.display.formatting import format_duration, to_epoch_seconds

if TYPE_CHECKING:
    from rich.table import Table

MESSAGE_INTERVAL_SECONDS = 10.0


class PhaseLineDisplay(LineDisplay):
    """Writes one plain line when a phase starts, and reports what a slow phase waits for. For logs and pipes."""

    def __init__(self, now: Callable[[], float], write: Callable[[str], None]) -> None:
        super().__init__(write)
        self._now = now
        self._started: set[str] = set()
        self._last_message, self._written_at = "", now()

    def show(self, operation: operations_pb2.Operation) -> None:
        """Write a line for each phase that has started since the last call, or else the running phase's message."""
        for phase in operation.phases:
            if phase.state != "pending" and phase.name not in self._started:
                self._started.add(phase.name)
                self._write_line(operation, phase.title)
            is_due = self._now() - self._written_at >= MESSAGE_INTERVAL_SECONDS
            # An unreachable node or a missing server causes no further updates, so its message cannot be delayed.
            needs_user = any(step.component in ("agent", "placement") for step in operation.steps)
            if phase.message not in ("", self._last_message) and (is_due or needs_user):
                self._last_message = phase.message
                self._write_line(operation, f"  {phase.message}")

    def _write_line(self, operation: operations_pb2.Operation, text: str) -> None:
        self._written_at = self._now()
        elapsed = format_duration(max(0.0, self._written_at - to_epoch_seconds(operation.create_time)))
        self._write(f"{elapsed:>7}  {text}")


class PhaseTableDisplay(TableDisplay):
    """Shows a live table with one row per phase, for terminals. The final state stays on the screen."""

    def __init__(self) -> None:
        self._phases: list[operations_pb2.OperationPhase] = []
        self._is_running = True
        super().__init__()

    def show(self, operation: operations_pb2.Operation) -> None:
        """Store the phases for the next refresh. An operation that has rolled back no longer lists any."""
        self._phases = list(operation.phases) or self._phases
        self._is_running = operation.state == operations_pb2.OPERATION_STATE_RUNNING

    def _build_table(self) -> Table:
        from rich.table import Table
        from rich.text import Text

        grid = Table.grid(padding=(0, 2))
        for phase in self._phases:
            if phase.state == "done":
                grid.add_row(self._format_result_mark("green"), Text(phase.title))
            elif phase.state == "running" and self._is_running:
                grid.add_row(self._spinner, Text(phase.title), Text(phase.message, style="dim"))
            else:
                grid.add_row("", Text(phase.title, style="dim"))
        return grid
