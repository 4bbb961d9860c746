"""Shows the phases of a restore or recovery: a live table on a terminal, one plain line per change elsewhere."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from fairlead.api.v1 import operations_pb2
from fairlead_cli.render.display import LineDisplay, TableDisplay
from fairlead_wire.display.formatting import format_duration, to_epoch_seconds

if TYPE_CHECKING:
    from rich.table import Table


class PhaseLineDisplay(LineDisplay):
    """Writes one plain line each time a phase starts, completes or waits for something else, for logs and pipes."""

    def __init__(self, now: Callable[[], float], write: Callable[[str], None]) -> None:
        super().__init__(write)
        self._now = now
        self._last_states: dict[str, str] = {}

    def show(self, operation: operations_pb2.Operation) -> None:
        """Write a line for each phase that has changed since the last call."""
        elapsed = format_duration(max(0.0, self._now() - to_epoch_seconds(operation.create_time)))
        for phase in operation.phases:
            state = (phase.message or phase.state) if phase.state == "running" else phase.state
            if self._last_states.get(phase.name, "pending") != state:
                self._last_states[phase.name] = state
                self._write(f"{elapsed:>7}  {phase.title}: {state}")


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
