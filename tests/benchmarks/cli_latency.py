"""Measures the total run time of CLI commands."""

from __future__ import annotations

import resource
import subprocess
import time
from collections.abc import Sequence

from benchmarks.support.measurement import Measurement, format_value
from fairlead_cli.lab import product_cli
from fairlead_cli.lab.names import Lab

REPEATS, DEADLINE_SECONDS = 5, 60


def measure_help() -> Measurement:
    """Measure `fairlead --help`."""
    return _measure_command("`fairlead --help`", 0.25, "--help")


def measure_status(lab: Lab) -> Measurement:
    """Measure `fairlead status` with three nodes and one cluster."""
    return _measure_command("`fairlead status`", 0.6, "--context", lab.name, "status")


def _measure_command(name: str, budget: float, *args: str) -> Measurement:
    """Run a command once to warm the disk cache, then time `REPEATS` runs."""
    command = [str(product_cli.find_executable("fairlead")), *args]
    _time_command(command)
    before = _get_child_cpu_seconds()
    times = tuple(_time_command(command) for _ in range(REPEATS))
    cpu_seconds = (_get_child_cpu_seconds() - before) / REPEATS
    return Measurement(name, "s", budget, times, f"CPU time: {format_value(cpu_seconds)} s")


def _time_command(command: Sequence[str]) -> float:
    start = time.perf_counter()
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL, timeout=DEADLINE_SECONDS)
    return time.perf_counter() - start


def _get_child_cpu_seconds() -> float:
    used = resource.getrusage(resource.RUSAGE_CHILDREN)
    return used.ru_utime + used.ru_stime
