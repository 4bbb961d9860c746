"""Measures `fairlead lab up` with warm caches: servers, a cluster and a pod."""

from __future__ import annotations

import subprocess
import time

from benchmarks.support.measurement import Measurement
from fairlead_cli.lab import down, product_cli
from fairlead_cli.lab.names import Lab

NAME, DEADLINE_SECONDS = "bench-again", 900
SMALL_LAB_RUNS = 3


def measure() -> list[Measurement]:
    """Time the default lab once, and the smallest lab several times. An untimed run fills the caches first."""
    time_lab_up(3)
    default = (time_lab_up(3),)
    time_lab_up(1, "--addons", "basic")
    small = tuple(time_lab_up(1, "--addons", "basic") for _ in range(SMALL_LAB_RUNS))
    return [
        Measurement("Run `make lab` with cached images", "s", 60, default, "Three nodes with all add-ons"),
        Measurement("Run `fairlead lab up --servers 1 --addons basic` with cached images", "s", 18, small),
    ]


def time_lab_up(servers: int, *options: str) -> float:
    """Create and remove a lab, and return the seconds that its creation took."""
    lab = Lab(NAME, servers)
    down.remove_lab(lab)
    command = [str(product_cli.find_executable("fairlead")), "lab", "up", "--name", NAME, "--servers", str(servers)]
    start = time.perf_counter()
    try:
        subprocess.run([*command, *options], check=True, stdout=subprocess.DEVNULL, timeout=DEADLINE_SECONDS)
        return time.perf_counter() - start
    finally:
        down.remove_lab(lab)
