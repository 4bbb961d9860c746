"""Measures the first run: from a fresh copy of the repository with empty caches to a pod that has run."""

from __future__ import annotations

import os
import subprocess
import tempfile
import time
from collections.abc import Mapping
from pathlib import Path

from benchmarks.support.measurement import Measurement
from fairlead_cli.lab import down
from fairlead_cli.lab.host.wait import wait_until
from fairlead_cli.lab.names import Lab
from fairlead_testing.images.upstream_release import copy_checkout, publish_release
from fairlead_testing.images.upstream_server import run_upstream_server

LAB = Lab("bench-first", 3)
DEADLINE_SECONDS = 3600
CACHE_VARIABLES = ("FAIRLEAD_CACHE", "GOCACHE", "GOMODCACHE", "PIP_CACHE_DIR")


def measure_with_upstream() -> list[Measurement]:
    """Time the first run with local stand-ins for upstream's registries and download sites."""
    with tempfile.TemporaryDirectory() as scratch, run_upstream_server(Path(scratch, "upstream")) as upstream:
        copy_checkout(Path(scratch, "clone"), publish_release(upstream))
        return _format_measurements(
            "with upstream's images", 5, time_first_run(Path(scratch), "auto", upstream.environment)
        )


def measure_from_source() -> list[Measurement]:
    """Time the first run that compiles everything."""
    with tempfile.TemporaryDirectory() as scratch:
        copy_checkout(Path(scratch, "clone"))
        return _format_measurements("from source", 15, time_first_run(Path(scratch), "source", {}))


def time_first_run(directory: Path, source: str, mirrors: Mapping[str, str]) -> tuple[float, float]:
    """Run the commands of `make lab` in `directory`/clone, and return the seconds to the first pod and to the end."""
    caches = {name: str(directory / name.lower()) for name in CACHE_VARIABLES}
    environment = {name: value for name, value in os.environ.items() if name != "PYTHONPATH"} | caches | dict(mirrors)
    script = f"make .venv/ready && exec .venv/bin/fairlead lab up --name {LAB.name} --from {source}"
    down.remove_lab(LAB)
    start = time.perf_counter()
    with subprocess.Popen(["sh", "-c", script], cwd=directory / "clone", env=environment) as process:
        try:
            wait_until(
                lambda: LAB.first_pod_marker.exists() or process.poll() is not None,
                description="the first pod has run",
                timeout=DEADLINE_SECONDS,
                advice=lambda: "See the output above.",
            )
            first_pod_seconds = time.perf_counter() - start
            if process.wait(DEADLINE_SECONDS):
                raise subprocess.CalledProcessError(process.returncode, script)
            return first_pod_seconds, time.perf_counter() - start
        finally:
            process.terminate()
            down.remove_lab(LAB)


def _format_measurements(case: str, budget_minutes: float, seconds: tuple[float, float]) -> list[Measurement]:
    return [
        Measurement(f"First pod {case}", "min", budget_minutes, (seconds[0] / 60,)),
        Measurement(f"All add-ons {case}", "min", 0, (seconds[1] / 60,), "The cluster is usable in the meantime"),
    ]
