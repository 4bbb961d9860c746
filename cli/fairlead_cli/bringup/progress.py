"""Shows the progress of steps: a live table on a terminal, plain lines elsewhere."""

from __future__ import annotations

import functools
import time
from collections.abc import Callable, Sequence
from contextlib import AbstractContextManager
from threading import Event, Lock, Thread
from types import TracebackType
from typing import Self

import typer
from rich.console import Console
from rich.markup import escape
from rich.table import Table

from fairlead_cli.bringup.steps import SetupStep, StepOutcome, run_steps
from fairlead_cli.images.render import LINE_INTERVAL_SECONDS
from fairlead_cli.render.display import LineDisplay, TableDisplay

INTERRUPTED = 130  # 128 + SIGINT, as in shells
SPINNER_FRAMES = "⠋⠙⠹⠸⠼⠴⠦⠧⠇⠏"


class StepLineDisplay(LineDisplay):
    """Prints each step's first status and its result, and one line about all running steps every `interval` seconds."""

    def __init__(self, console: Console, interval: float = LINE_INTERVAL_SECONDS) -> None:
        super().__init__(functools.partial(console.print, markup=False, highlight=False, soft_wrap=True))
        self._interval = interval
        self._statuses: dict[str, str] = {}
        self._lock = Lock()
        self._closed = Event()
        self._printer = Thread(target=self._print_periodically, daemon=True, name="progress")

    def __enter__(self) -> Self:
        self._printer.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._closed.set()
        self._printer.join()

    def on_start(self, step: SetupStep) -> None:
        """Print nothing, because most steps of a repeated run finish immediately."""
        with self._lock:
            self._statuses[step.title] = ""

    def on_status(self, step: SetupStep, text: str) -> None:
        """Print a step's first status, and store later ones for the next progress line."""
        with self._lock:
            if not self._statuses.get(step.title):
                self._write(f"  … {step.title}: {text}")
            self._statuses[step.title] = text

    def on_success(self, outcome: StepOutcome) -> None:
        """Print a step's result."""
        mark = "=" if outcome.skipped else "✓"
        self._finish(outcome.step, f"  {mark} {outcome.step.title}: {outcome.result} ({outcome.seconds:.1f} s)")

    def on_failure(self, step: SetupStep) -> None:
        """Print that a step failed."""
        self._finish(step, f"  ✗ {step.title}")

    def _finish(self, step: SetupStep, line: str) -> None:
        with self._lock:
            self._statuses.pop(step.title, None)
            self._write(line)

    def _print_periodically(self) -> None:
        while not self._closed.wait(self._interval):
            with self._lock:
                if parts := [f"{title}: {text.strip() or 'running'}" for title, text in self._statuses.items()]:
                    self._write(f"  … {' | '.join(parts)}")


class StepTableDisplay(TableDisplay):
    """Shows a live table with one row per step. The table stays on the screen only after an error."""

    def __init__(
        self, console: Console, steps: Sequence[SetupStep], clock: Callable[[], float] = time.monotonic
    ) -> None:
        self._steps = steps
        self._clock = clock
        self._start_times: dict[str, float] = {}
        self._statuses: dict[str, str] = {}
        self._outcomes: dict[str, StepOutcome] = {}
        self._failed: set[str] = set()
        super().__init__(console, transient=True)

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        super().__exit__(kind, error, trace)
        if error is not None:
            self._console.print(self._build_table())

    def on_start(self, step: SetupStep) -> None:
        """Start the step's timer."""
        self._start_times[step.name] = self._clock()

    def on_status(self, step: SetupStep, text: str) -> None:
        """Store a step's status for the next refresh."""
        self._statuses[step.name] = text

    def on_success(self, outcome: StepOutcome) -> None:
        """Store a step's result for the next refresh."""
        self._outcomes[outcome.step.name] = outcome

    def on_failure(self, step: SetupStep) -> None:
        """Mark a step as failed."""
        self._failed.add(step.name)

    def _build_table(self) -> Table:
        """Build the live progress table, with one row for each step."""
        table = Table.grid(padding=(0, 1), pad_edge=True)
        for options in ({"no_wrap": True}, {"no_wrap": True}, {"justify": "right", "no_wrap": True}, {}):
            table.add_column(**options)
        for step in self._steps:
            table.add_row(*self._build_row(step))
        return table

    def _build_row(self, step: SetupStep) -> tuple[str, str, str, str]:
        """Return the cells of a step's row: mark or spinner, title, duration, and status or result."""
        outcome = self._outcomes.get(step.name)
        title = escape(step.title)
        if outcome:
            mark = "[dim]=[/]" if outcome.skipped else "[green]✓[/]"
            return mark, title, f"{outcome.seconds:.1f} s", f"[dim]{escape(outcome.result)}[/]"
        if step.name in self._failed:
            return "[red]✗[/]", title, self._format_elapsed(step), ""
        if step.name in self._start_times:
            frame = SPINNER_FRAMES[int(self._clock() * 8) % len(SPINNER_FRAMES)]
            return f"[cyan]{frame}[/]", title, self._format_elapsed(step), escape(self._statuses.get(step.name, ""))
        return " ", f"[dim]{title}[/]", "", ""

    def _format_elapsed(self, step: SetupStep) -> str:
        """Format the seconds since a step started, such as "3.2 s"."""
        return f"{self._clock() - self._start_times.get(step.name, self._clock()):.1f} s"


AnyStepDisplay = StepLineDisplay | StepTableDisplay


def create_display(console: Console, steps: Sequence[SetupStep]) -> AbstractContextManager[AnyStepDisplay]:
    """Create a live table if the console is a terminal, and a line display otherwise."""
    return StepTableDisplay(console, steps) if console.is_terminal else StepLineDisplay(console)


def build_summary_table(outcomes: Sequence[StepOutcome], seconds: float) -> Table:
    """Build the final table with the duration and result of every step."""
    table = Table(box=None, pad_edge=False, header_style="bold")
    table.add_column("step", no_wrap=True)
    table.add_column("seconds", justify="right")
    table.add_column("result")
    for outcome in outcomes:
        result = escape(outcome.result) + (" [dim](unchanged)[/]" if outcome.skipped else "")
        table.add_row(escape(outcome.step.title), f"{outcome.seconds:.1f}", result)
    table.add_row("[bold]total[/]", f"[bold]{seconds:.1f}[/]", "")
    return table


def run_with_display(
    console: Console, steps: Sequence[SetupStep], retry_command: str
) -> tuple[list[StepOutcome], float]:
    """Run steps, and return their outcomes and the total seconds. On Ctrl-C, print how to resume, and exit."""
    start_time = time.monotonic()
    try:
        with create_display(console, steps) as display:
            return run_steps(steps, display), time.monotonic() - start_time
    except KeyboardInterrupt:
        console.print(f"Interrupted. Run `{retry_command}` to resume.", markup=False, soft_wrap=True)
        raise typer.Exit(INTERRUPTED) from None


def outcomes_to_plain(outcomes: Sequence[StepOutcome]) -> list[dict[str, object]]:
    """Convert the outcomes of steps for JSON or YAML output."""
    return [{"name": item.step.name, "result": item.result, "seconds": round(item.seconds, 1)} for item in outcomes]
