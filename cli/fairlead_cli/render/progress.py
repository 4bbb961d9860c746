"""Shows the progress of an operation: a live table on a terminal, one plain line per change elsewhere."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from typing import TYPE_CHECKING, Any

from fairlead.api.v1 import operations_pb2
from fairlead_cli.render.console import is_terminal, print_out
from fairlead_cli.render.display import LineDisplay, ProgressDisplay, TableDisplay
from fairlead_wire.display.formatting import format_duration, get_state_color, to_epoch_seconds
from fairlead_wire.display.log_excerpts import shorten_excerpt
from fairlead_wire.protocol.released_wording import normalize_wait_reason

if TYPE_CHECKING:
    from rich.table import Table

Operation = operations_pb2.Operation
Step = operations_pb2.Step
OperationDisplay = ProgressDisplay[Operation]


def format_step_state(step: Step) -> str:
    """Format a step's state, with what it is waiting for or why it failed. The state is never printed twice."""
    message = shorten_excerpt(normalize_wait_reason(step.message))
    if not message:
        return step.state
    return message if message.startswith(f"{step.state} ") else f"{step.state}: {message}"


def format_step(step: Step) -> str:
    """Format a step with its node and state, such as "lab-1 etcd starting"."""
    return f"{step.node} {step.component} {format_step_state(step)}".lstrip()


def collapse_finished_steps(steps: Iterable[Step]) -> Iterator[Step]:
    """Shorten a list of steps that does not fit on the screen.

    A finished node becomes a single step. Other nodes keep only their unfinished steps.
    """
    by_node: dict[str, list[Step]] = {}
    for step in steps:
        by_node.setdefault(step.node, []).append(step)
    for node, node_steps in by_node.items():
        if all(get_state_color(step.state) == "green" for step in node_steps):
            yield Step(node=node, component=f"all {len(node_steps)} steps", state=node_steps[0].state)
        else:
            yield from (step for step in node_steps if get_state_color(step.state) != "green")


def create_display(now: Callable[[], float]) -> OperationDisplay:
    """Create the display that suits standard output. `now` returns a Unix timestamp."""
    return OperationTableDisplay(now) if is_terminal() else OperationLineDisplay(now)


class OperationLineDisplay(LineDisplay):
    """Writes one plain line each time a step of an operation changes, for logs and pipes."""

    def __init__(self, now: Callable[[], float], write: Callable[[str], None] = print_out) -> None:
        super().__init__(write)
        self._now = now
        self._last_states: dict[tuple[str, str], tuple[str, str]] = {}

    def show(self, operation: Operation) -> None:
        """Write a line for each step that has changed since the last call."""
        for line in self._format_changed_steps(operation):
            self._write(line)

    def _format_changed_steps(self, operation: Operation) -> Iterator[str]:
        """Yield a line for each step whose state has changed, and remember the new state."""
        for step in operation.steps:
            key = (step.node, step.component)
            # What a step waits for changes whenever another step finishes, so log it only once.
            state = (step.state, "" if step.state == "waiting" else step.message)
            if self._last_states.get(key) != state:
                self._last_states[key] = state
                yield self._format_line(operation, step)

    def _format_line(self, operation: Operation, step: Step) -> str:
        elapsed = format_duration(max(0.0, self._now() - to_epoch_seconds(operation.create_time)))
        return f"{elapsed:>7}  {step.node}  {step.component}  {format_step_state(step)}"


class OperationStatusDisplay(OperationLineDisplay):
    """Reports each change of a step as the status text of another display, which has its own timer and columns."""

    def _format_line(self, operation: Operation, step: Step) -> str:
        return format_step(step)


class OperationTableDisplay(TableDisplay):
    """Shows a live table with one row per node and component, for terminals. The final state stays on the screen."""

    def __init__(self, now: Callable[[], float]) -> None:
        self._now = now
        self._operation: Operation | None = None
        super().__init__()

    def show(self, operation: Operation) -> None:
        """Store the latest state of a cluster operation for the next refresh of the live table."""
        self._operation = operation

    def _build_table(self) -> Table:
        """Build the table of a cluster operation's steps, collapsing the finished ones if the screen is too small."""
        from rich.table import Table

        grid = Table.grid(padding=(0, 2))
        steps = list(self._operation.steps) if self._operation else []
        for step in steps if len(steps) <= self._max_rows else collapse_finished_steps(steps):
            grid.add_row(*self._build_row(step))
        return grid

    def _build_row(self, step: Step) -> tuple[Any, ...]:
        """Return the table cells for a cluster operation's step: mark, node, component, state, duration, message."""
        from rich.text import Text

        style = get_state_color(step.state)
        settled = style in ("green", "red")
        sign = self._format_result_mark(style) if settled else self._spinner
        since = to_epoch_seconds(step.since)
        duration = format_duration(max(0.0, self._now() - since)) if since and not settled else ""
        message = Text(shorten_excerpt(step.message), style="dim")
        return sign, step.node, step.component, Text(step.state, style=style), Text(duration, style="dim"), message
