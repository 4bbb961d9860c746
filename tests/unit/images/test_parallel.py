"""Parallel build steps stop together, and the estimate follows the measured speed."""

from __future__ import annotations

import threading
import time

import pytest

from fairlead_cli.builder.estimate import RemainingWork
from fairlead_cli.builder.parallel import BuildRun
from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.process import run_tool
from fairlead_cli.images.progress import BuildProgress, ignore_progress


def test_tasks_run_at_the_same_time() -> None:
    barrier = threading.Barrier(3, timeout=30)
    assert sorted(BuildRun(ignore_progress, time.monotonic).run_all([barrier.wait] * 3)) == [0, 1, 2]


def test_first_failure_stops_running_tools_and_is_raised() -> None:
    run, started, finished = BuildRun(ignore_progress, time.monotonic), threading.Event(), []

    def run_long_tool():
        started.set()
        finished.append(run_tool(["sleep", "60"], timeout=90, advice="", on_tick=run.start_step("long").tick))

    def fail():
        assert started.wait(30)
        raise ImageError("The pull failed.", "Try again.")

    with pytest.raises(ImageError, match="pull failed"):
        run.run_all([run_long_tool, fail])
    assert finished == []


@pytest.mark.parametrize("slowdown", [0.5, 1, 2, 4])
def test_estimate_starts_with_the_typical_speed_and_soon_approaches_the_machines(slowdown: float) -> None:
    work = RemainingWork({"compile": 1900.0, "image": 100.0}, cpus=2)
    assert work.estimate_seconds() == 1000
    work.record_progress(BuildProgress("image", "built", finished=True))
    work.record_progress(BuildProgress("compile", "", done=2, total=19))
    assert work.estimate_seconds(150 * slowdown) == pytest.approx(850 * slowdown, rel=0.35)
    work.record_progress(BuildProgress("compile", "", done=9, total=19))
    assert work.estimate_seconds(500 * slowdown) == pytest.approx(500 * slowdown, rel=0.15)
