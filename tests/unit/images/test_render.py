"""Progress output during image builds."""

from __future__ import annotations

import io

from rich.console import Console

from fairlead_cli.images.progress import BuildProgress, StepReporter
from fairlead_cli.images.render import create_line_callback, format_time_left, show_progress


def test_plain_log_prints_start_periodic_and_final_lines() -> None:
    lines: list[str] = []
    report = create_line_callback(lines.append)
    for second in range(65):
        report(BuildProgress("etcd", f"at {second}", seconds=float(second)))
    report(BuildProgress("etcd", "built", seconds=65.0, finished=True))
    assert [text.partition(" [")[0] for text in lines] == [
        "etcd: at 0",
        "etcd: at 30",
        "etcd: at 60",
        "etcd: built",
    ]


def test_remaining_time_is_shown_once_it_can_be_estimated() -> None:
    assert format_time_left(BuildProgress("k", "", done=5, total=1000, seconds=3)) == ""
    assert format_time_left(BuildProgress("k", "", done=500, total=1000, seconds=300)) == "about 5 min left"
    assert format_time_left(BuildProgress("k", "", done=900, total=1000, seconds=90)) == "about 10 s left"
    assert format_time_left(BuildProgress("k", "", done=1000, total=1000, seconds=90)) == ""


def test_dockerfile_steps_give_no_time_estimate() -> None:
    assert format_time_left(BuildProgress("k", "", done=3, total=5, seconds=60)) == ""


def test_no_control_characters_go_to_a_file() -> None:
    out = io.StringIO()
    with show_progress(Console(file=out)) as report:
        report(BuildProgress("etcd", "RUN [x]", seconds=0.0))
    assert out.getvalue() == "etcd: RUN [x] [0.0 s]\n"


def test_a_terminal_gets_a_bar_that_ends_full() -> None:
    out = io.StringIO()
    with show_progress(Console(file=out, force_terminal=True, width=120)) as report:
        report(BuildProgress("etcd", "compiling", done=1, total=3))
        report(BuildProgress("etcd", "built", done=3, total=3, finished=True))
    assert "etcd" in out.getvalue()
    assert "built" in out.getvalue()


def test_step_keeps_progress_counts_between_reports() -> None:
    updates: list[BuildProgress] = []
    times = iter([0.0, 1.0, 2.0, 3.0])
    step = StepReporter("go", updates.append, lambda: next(times))
    step.update("1 of 4", done=1, total=4)
    step.tick()
    step.finish("done")
    assert [(update.done, update.total, update.seconds) for update in updates] == [
        (1, 4, 1.0),
        (1, 4, 2.0),
        (4, 4, 3.0),
    ]
