"""Describes the hardware and software of the benchmark machine."""

from __future__ import annotations

import os
import platform
import time
from pathlib import Path

# Takes about 0.1 seconds on an idle core. The time makes results comparable across machines and loads.
ROUNDS = 2_000_000


def describe_machine() -> str:
    """Describe the machine's cores, memory, software and current speed."""
    cores = os.cpu_count() or 1
    lines = Path("/proc/meminfo").read_text().splitlines()
    gibibytes = next(int(line.split()[1]) for line in lines if line.startswith("MemTotal:")) / 1024 / 1024
    software = f"Linux {platform.release()}, Python {platform.python_version()}"
    busy = f"An empty loop of {ROUNDS // 1_000_000} million iterations took {time_empty_loop():.2f} s"
    return f"{cores} cores, {gibibytes:.0f} GiB, {software}. {busy}"


def time_empty_loop() -> float:
    """Return the duration of an empty Python loop, which shows how fast and how busy the machine is."""
    start = time.perf_counter()
    for _ in range(ROUNDS):
        pass
    return time.perf_counter() - start
