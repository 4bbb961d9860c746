"""Measures the first run: from a fresh copy of the repository with empty caches until `make lab` exits."""

from __future__ import annotations

import os
import shutil
import subprocess
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path

from benchmarks.support.measurement import Measurement
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab import down
from fairlead_cli.lab.caches import remove_docker_images
from fairlead_cli.lab.names import Lab
from fairlead_testing.images.upstream_release import copy_checkout, publish_release
from fairlead_testing.images.upstream_server import run_upstream_server

LAB = Lab("bench-first", 3)
DEADLINE_SECONDS = 3600
CACHE_VARIABLES = ("FAIRLEAD_CACHE", "PIP_CACHE_DIR", "UV_CACHE_DIR")
IGNORED_VARIABLES = ("PYTHONPATH", "GOCACHE", "GOMODCACHE")
UPSTREAM_BUDGET_MINUTES = 5
UPSTREAM_BUDGET_GIGABYTES = 13


def measure_with_upstream() -> list[Measurement]:
    """Time the first run with local stand-ins for upstream's registries and download sites."""
    with tempfile.TemporaryDirectory() as scratch, run_upstream_server(Path(scratch, "upstream")) as upstream:
        copy_checkout(Path(scratch, "clone"), publish_release(upstream))
        result = time_first_run(Path(scratch), "auto", upstream.environment)
    return _format_measurements("with upstream's images", result, UPSTREAM_BUDGET_MINUTES, UPSTREAM_BUDGET_GIGABYTES)


def measure_from_source() -> list[Measurement]:
    """Time the first run that compiles everything. The results have no budget."""
    with tempfile.TemporaryDirectory() as scratch:
        copy_checkout(Path(scratch, "clone"))
        return _format_measurements("from source", time_first_run(Path(scratch), "source", {}))


def time_first_run(directory: Path, source: str, mirrors: Mapping[str, str]) -> tuple[float, float]:
    """Run `make lab` in `directory`/clone, and return its seconds and the peak bytes that it used on that disk."""
    caches = {name: str(directory / name.lower()) for name in CACHE_VARIABLES}
    inherited = {name: value for name, value in os.environ.items() if name not in IGNORED_VARIABLES}
    command = ["make", "lab", f"ARGS=--name {LAB.name} --from {source}"]
    down.remove_lab(LAB)
    remove_docker_images()
    start, used_bytes = time.perf_counter(), [shutil.disk_usage(directory).used]
    with subprocess.Popen(command, cwd=directory / "clone", env=inherited | caches | dict(mirrors)) as process:

        def has_exited() -> bool:
            used_bytes.append(shutil.disk_usage(directory).used)
            return process.poll() is not None

        try:
            wait_until(has_exited, description="`make lab` exits", timeout=DEADLINE_SECONDS, advice=lambda: "See above")
            if process.returncode:
                raise subprocess.CalledProcessError(process.returncode, command)
            return time.perf_counter() - start, max(used_bytes) - used_bytes[0]
        finally:
            process.terminate()
            down.remove_lab(LAB)


def _format_measurements(
    case: str, result: tuple[float, float], budget_minutes: float = 0, budget_gigabytes: float = 0
) -> list[Measurement]:
    seconds, peak_bytes = result
    return [
        Measurement(f"First `make lab` {case}", "min", budget_minutes, (seconds / 60,)),
        Measurement(f"Peak disk space {case}", "GB", budget_gigabytes, (peak_bytes / 1e9,)),
    ]
