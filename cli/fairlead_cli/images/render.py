"""Shows build progress: progress bars on a terminal, plain lines elsewhere."""

from __future__ import annotations

import contextlib
from collections.abc import Callable, Iterator

from rich.console import Console
from rich.progress import BarColumn, SpinnerColumn, TextColumn, TimeElapsedColumn
from rich.progress import Progress as ProgressBars

from fairlead_cli.images.progress import BuildProgress, ProgressCallback

LINE_INTERVAL_SECONDS = 30.0  # between two lines about the same step
MIN_SECONDS_FOR_ESTIMATE = 10.0
DETAIL_WIDTH = 70  # characters
MIN_UNITS_FOR_ESTIMATE = 20  # with this many units, assume that each takes about the same time


@contextlib.contextmanager
def show_progress(console: Console) -> Iterator[ProgressCallback]:
    """Yield a progress callback that draws bars on a terminal and prints plain lines otherwise."""
    if not console.is_terminal:
        yield create_line_callback(lambda line: console.print(line, markup=False, highlight=False, soft_wrap=True))
        return
    columns = (
        SpinnerColumn(),
        TextColumn("{task.description}"),
        BarColumn(bar_width=24),
        TimeElapsedColumn(),
        TextColumn("{task.fields[left]}"),
        TextColumn("[dim]{task.fields[detail]}"),
    )
    with ProgressBars(*columns, console=console) as bars:
        yield create_bar_callback(bars)


def create_bar_callback(bars: ProgressBars) -> ProgressCallback:
    """Return a progress callback that draws one bar per step. A finished step keeps its full bar."""
    tasks = {}

    def report(progress: BuildProgress) -> None:
        if progress.step not in tasks:
            tasks[progress.step] = bars.add_task(progress.step, total=None, detail="", left="")
        total = progress.total or (1 if progress.finished else None)
        done = total if progress.finished else progress.done
        time_left = "" if progress.finished else format_time_left(progress)
        bars.update(
            tasks[progress.step], total=total, completed=done, detail=progress.detail[:DETAIL_WIDTH], left=time_left
        )
        if progress.finished:
            bars.stop_task(tasks[progress.step])

    return report


def create_line_callback(write: Callable[[str], None]) -> ProgressCallback:
    """Return a progress callback that writes a line at a step's start, at its end, and periodically in between."""
    last_written: dict[str, float] = {}

    def report(progress: BuildProgress) -> None:
        due = last_written.get(progress.step, -LINE_INTERVAL_SECONDS) + LINE_INTERVAL_SECONDS
        if progress.finished or progress.seconds >= due:
            last_written[progress.step] = progress.seconds
            write(format_progress_line(progress))
        if progress.finished:
            del last_written[progress.step]

    return report


def format_progress_line(progress: BuildProgress) -> str:
    """Format a progress update as one line."""
    time_left = "" if progress.finished else format_time_left(progress)
    return (
        f"{progress.step}: {progress.detail[:DETAIL_WIDTH]} [{progress.seconds:.1f} "
        f"s{', ' + time_left if time_left else ''}]"
    )


def format_time_left(progress: BuildProgress) -> str:
    """Return the remaining time of the build or else of the step, or an empty string if there is too little data."""
    if progress.seconds_left is not None:
        return (
            format_estimate(progress.seconds_left) + " in total"
            if progress.seconds_left >= MIN_SECONDS_FOR_ESTIMATE
            else ""
        )
    if progress.total < MIN_UNITS_FOR_ESTIMATE or progress.seconds < MIN_SECONDS_FOR_ESTIMATE:
        return ""
    if not 0 < progress.done < progress.total:
        return ""
    return format_estimate(progress.seconds * (progress.total - progress.done) / progress.done)


def format_estimate(seconds: float) -> str:
    """Format a remaining time, such as "about 3 min left"."""
    return f"about {seconds / 60:.0f} min left" if seconds >= 90 else f"about {seconds:.0f} s left"
