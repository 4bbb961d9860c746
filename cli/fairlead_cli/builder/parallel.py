"""Runs the steps of a build in threads, reports their progress one update at a time, and stops them together."""

from __future__ import annotations

import threading
from collections.abc import Callable, Sequence
from concurrent.futures import ThreadPoolExecutor, as_completed
from dataclasses import replace
from typing import TypeVar

from fairlead_cli.builder.estimate import RemainingWork
from fairlead_cli.images.progress import BuildProgress, ProgressCallback, StepReporter

T = TypeVar("T")


class BuildCanceled(Exception):
    """Another step failed, or the user interrupted the build."""


class BuildRun:
    """One build. Each progress update gets the estimate from `work`, and is a point at which a step can be stopped."""

    def __init__(self, report: ProgressCallback, clock: Callable[[], float], work: RemainingWork | None = None) -> None:
        self._report = report
        self._clock = clock
        self._work = work
        self._start_time = clock()
        self._report_lock = threading.Lock()
        self._canceled = threading.Event()

    def start_step(self, name: str) -> StepReporter:
        """Return a progress reporter for a step that starts now."""
        return StepReporter(name, self._send_progress, self._clock)

    def check_canceled(self) -> None:
        """Raise BuildCanceled if the calling step must stop."""
        if self._canceled.is_set():
            raise BuildCanceled

    def run_all(self, tasks: Sequence[Callable[[], T]]) -> list[T]:
        """Run all tasks at once and return their results. The first failure stops the others, and is then raised."""
        with ThreadPoolExecutor(max(1, len(tasks)), thread_name_prefix="build") as pool:
            try:
                futures = [pool.submit(self._run_task, task) for task in tasks]
                for future in as_completed(futures):
                    if not isinstance(future.exception(), BuildCanceled):
                        future.result()
            except BaseException:
                self._canceled.set()
                raise
        return [future.result() for future in futures]

    def _run_task(self, task: Callable[[], T]) -> T:
        """Run a task, and cancel the build at once if it fails."""
        try:
            return task()
        except BaseException:
            self._canceled.set()
            raise

    def _send_progress(self, progress: BuildProgress) -> None:
        """Pass an update to the callback, which does not need to be thread-safe."""
        self.check_canceled()
        with self._report_lock:
            if self._work is not None:
                self._work.record_progress(progress)
                seconds_left = self._work.estimate_seconds(self._clock() - self._start_time)
                progress = replace(progress, seconds_left=seconds_left)
            self._report(progress)
