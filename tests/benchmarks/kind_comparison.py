"""Compares the time to a Ready cluster between a single-server `fairlead lab up` and `kind create cluster`."""

from __future__ import annotations

import os
import shutil
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from pathlib import Path

from benchmarks.support.measurement import Measurement, compare_timings, format_value
from fairlead_cli.bringup.processes import StepError, run_checked, try_command
from fairlead_cli.lab import down, product_cli
from fairlead_cli.lab.names import Lab

PAIRS, BUDGET, DEADLINE_SECONDS = 5, 0.5, 600.0
LAB, KIND = Lab("beside-kind", 1), "beside-fairlead"
IMAGE_VARIABLE = "FAIRLEAD_KIND_IMAGE"
"""The environment variable that names kind's node image. Without it, kind pulls its default image."""
KIND_READY_TEXT, LAB_READY_TEXT = "Ready after", "✓ Cluster:"
"""The text that each tool prints once the cluster is Ready. kind also exits with 0 if its wait times out."""


@dataclass
class ComparisonTimings:
    """The durations in seconds of alternating kind and Fairlead runs."""

    kind: list[float] = field(default_factory=list)
    ready: list[float] = field(default_factory=list)
    total: list[float] = field(default_factory=list)

    def to_measurements(self) -> list[Measurement]:
        name = "Time to a Ready cluster, relative to kind"
        return [
            compare_timings(name, BUDGET, self.ready, self.kind),
            Measurement("`kind create cluster`", "s", 0, tuple(self.kind), "Until the Node is Ready"),
            Measurement(
                "`fairlead lab up --servers 1`, until the cluster is Ready",
                "s",
                0,
                tuple(self.ready),
                "The components that pods need are healthy",
            ),
            Measurement(
                "`fairlead lab up --servers 1`, total",
                "s",
                0,
                tuple(self.total),
                "A pod has run and all components are healthy",
            ),
        ]


def measure(pairs: int = PAIRS) -> list[Measurement]:
    """Time both tools alternately. The first pair of runs only warms the image caches."""
    if shutil.which("kind") is None:
        raise StepError("`kind` was not found in PATH", "Install it from https://kind.sigs.k8s.io")
    time_both(ComparisonTimings())
    seconds = ComparisonTimings()
    for number in range(pairs):
        time_both(seconds)
        kind, ready, total = (format_value(samples[-1]) for samples in (seconds.kind, seconds.ready, seconds.total))
        load = f"load {os.getloadavg()[0]:.0f}"
        print(f"   {number + 1} of {pairs}: kind {kind} s, Fairlead {ready} s, total {total} s ({load})", flush=True)
    return seconds.to_measurements()


def time_both(seconds: ComparisonTimings) -> None:
    """Time one run of each tool and append the results."""
    seconds.kind.append(time_kind_create())
    ready, total = time_lab_up()
    seconds.ready.append(ready)
    seconds.total.append(total)


def time_kind_create() -> float:
    """Return the duration of `kind create cluster` in seconds, and delete the cluster."""
    image = os.environ.get(IMAGE_VARIABLE)
    with tempfile.TemporaryDirectory() as directory:
        kind_args = ["--name", KIND, "--kubeconfig", str(Path(directory) / "kubeconfig")]
        delete_kind_cluster(kind_args)
        start = time.perf_counter()
        try:
            command = [
                "kind",
                "create",
                "cluster",
                *kind_args,
                "--wait",
                "300s",
                *(["--image", image] if image else []),
            ]
            result = try_command(command, timeout=DEADLINE_SECONDS)
            elapsed = time.perf_counter() - start
        finally:
            delete_kind_cluster(kind_args)
    if not result.ok or KIND_READY_TEXT not in result.errors:
        raise StepError(
            f"kind did not create a Ready cluster: {result.last_message}",
            f"Check that {IMAGE_VARIABLE} names a kind node image",
        )
    return elapsed


def delete_kind_cluster(kind_args: Sequence[str]) -> None:
    """Delete the kind cluster, if it exists."""
    run_checked(
        ["kind", "delete", "cluster", *kind_args], timeout=DEADLINE_SECONDS, advice="Check Docker with `docker info`"
    )


def time_lab_up() -> tuple[float, float]:
    """Return the seconds until `fairlead lab up` reports a Ready cluster and until it exits, and delete the lab."""
    ready_times: list[float] = []

    def record_ready_time(line: str) -> None:
        if line.startswith(LAB_READY_TEXT):
            ready_times.append(time.perf_counter())

    down.remove_lab(LAB)
    start = time.perf_counter()
    try:
        command = [
            str(product_cli.find_executable("fairlead")),
            "lab",
            "up",
            "--name",
            LAB.name,
            "--servers",
            str(LAB.servers),
        ]
        command += ["--addons", "basic"]  # storage and NetworkPolicies, like kind
        result = try_command(command, timeout=DEADLINE_SECONDS, on_line=record_ready_time)
        end = time.perf_counter()
    finally:
        down.remove_lab(LAB)
    if not result.ok or not ready_times:
        raise StepError(
            f"the lab did not become ready: {result.last_message}",
            f"Run `{LAB.format_command('up')}` to see the full output",
        )
    return ready_times[0] - start, end - start
