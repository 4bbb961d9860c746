"""Shows the phases of a restore or a rolling operation: a live table on a terminal, plain lines elsewhere."""

from __future__ import annotations

from collections.abc import Callable
from typing import TYPE_CHECKING

from fairlead.api.v1 import operations_pb2
from fairlead_cli.render.console import is_terminal, print_out
from fairlead_cli.render.display import LineDisplay, ProgressDisplay, TableDisplay
from fairlead_wire.display.backups import describe_current_phase
from fairlead_wire.display.fleet_summary import describe_change
from fairlead_wire.display.formatting import format_duration, format_local_time, get_short_name, to_epoch_seconds
from fairlead_wire.display.rolling import AWAIT_DROP, get_rolling_state, get_running_phase

if TYPE_CHECKING:
    from rich.table import Table

MESSAGE_INTERVAL_SECONDS = 10.0
_STAGE_GOALS = {
    "record": "{node} is ready to start",
    "drain": "{node} is drained",
    "work": "{node} is healthy again",
    "uncordon": "{node} is uncordoned",
    "recover": "the workloads are ready again",
}


def create_phase_display(now: Callable[[], float]) -> ProgressDisplay[operations_pb2.Operation]:
    """Create the display of phases that suits standard output. `now` returns a Unix timestamp."""
    return PhaseTableDisplay() if is_terminal() else PhaseLineDisplay(now, print_out)


def format_rolling_summary(operation: operations_pb2.Operation) -> str:
    """Format the current phase of a rolling operation, or return "" for any other operation."""
    if not operation.HasField("rolling"):
        return ""
    state = get_rolling_state(operation)
    if state == "running":
        return f"{describe_change(operation)} is in {describe_current_phase(operation)}."
    return f"{describe_change(operation)} is {state} in {describe_current_phase(operation, with_message=False)}."


def format_phase_state(operation: operations_pb2.Operation, phase: operations_pb2.OperationPhase) -> str:
    """Return the state of a phase. The API reports the current phase as running even if it is paused or stopped."""
    return get_rolling_state(operation) if phase.state == "running" else phase.state


def format_wave_deadline(operation: operations_pb2.Operation) -> str:
    """Format the next time limit of an operation's wave with its extension, or return "" if there is none."""
    if not operation.rolling.HasField("wave_deadline"):
        return ""
    deadline = operation.rolling.wave_deadline
    goal = _STAGE_GOALS.get(deadline.stage, "{node} has completed its step").format(node=deadline.node)
    text = f"Deadline: {format_local_time(deadline.expire_time)}. The operation stops then, unless {goal}."
    if deadline.extension_seconds:
        text += (
            f"\nThe deadline is extended by {deadline.extension_seconds // 60} min, because {deadline.node} is slow."
        )
    return text


def format_pause(operation: operations_pb2.Operation) -> str:
    """Format the phase in which a rolling operation is paused, and the commands that end the pause."""
    lines = [format_rolling_summary(operation), operation.rolling.next_step]
    if get_running_phase(operation) == AWAIT_DROP:
        command = f"fairlead cluster certs dependents {get_short_name(operation.cluster)}"
        lines.insert(1, f"Run `{command}` to see what still depends on the old keys.")
    return "\n  → ".join(lines)


class PhaseLineDisplay(LineDisplay):
    """Writes one plain line when a phase starts, and reports what a slow phase waits for. For logs and pipes."""

    def __init__(self, now: Callable[[], float], write: Callable[[str], None]) -> None:
        super().__init__(write)
        self._now = now
        self._started: set[str] = set()
        self._last_message = ""
        self._written_at = now()

    def show(self, operation: operations_pb2.Operation) -> None:
        """Write a line for each phase that has started since the last call, or else the running phase's message."""
        for phase in operation.phases:
            if phase.state != "pending" and phase.name not in self._started:
                self._started.add(phase.name)
                self._write_line(operation, phase.title)
            is_due = self._now() - self._written_at >= MESSAGE_INTERVAL_SECONDS
            # A pause, an unreachable node or a missing server causes no further updates, so do not delay its message.
            needs_user = operation.rolling.paused or any(
                step.component in ("agent", "placement") for step in operation.steps
            )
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
        self._is_rolling = self._is_complete = False
        self._rolling_state = "running"
        super().__init__()

    def show(self, operation: operations_pb2.Operation) -> None:
        """Store the phases for the next refresh. An operation that has rolled back no longer lists any."""
        self._phases = list(operation.phases) or self._phases
        self._is_running = operation.state == operations_pb2.OPERATION_STATE_RUNNING
        self._is_rolling |= operation.HasField("rolling")
        self._rolling_state = get_rolling_state(operation)
        # A rolling operation lists no phases after its last one.
        has_succeeded = operation.state == operations_pb2.OPERATION_STATE_SUCCEEDED
        self._is_complete |= self._is_rolling and not operation.phases and (self._is_running or has_succeeded)

    def _build_table(self) -> Table:
        from rich.table import Table
        from rich.text import Text

        grid = Table.grid(padding=(0, 2))
        for phase in self._phases:
            if phase.state == "done" or self._is_complete:
                grid.add_row(self._format_result_mark("green"), Text(phase.title))
            elif phase.state == "running" and self._rolling_state == "stopped":
                grid.add_row(self._format_result_mark("red"), Text(phase.title))
            elif phase.state == "running" and self._is_running:
                grid.add_row(self._spinner, Text(phase.title), Text(phase.message, style="dim"))
            else:
                grid.add_row("", Text(phase.title, style="dim"))
        return grid
