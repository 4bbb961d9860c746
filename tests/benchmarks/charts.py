"""Measures the installation of a chart against plain Helm, and the plan for unchanged charts, on one lab server."""

from __future__ import annotations

import os
import subprocess
import tempfile
import time
from collections.abc import Callable
from functools import partial
from pathlib import Path
from unittest.mock import patch

from benchmarks.support.measurement import Measurement, format_value
from fairlead_cli.lab import product_cli
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.labs import run_lab
from fairlead_testing.lab.shop_chart import write_chart
from fairlead_testing.programs import ensure_helm

LAB = Lab("bench-charts", 1)
PAIRS, UNCHANGED_CHARTS, PLANS = 3, 10, 5
RATIO, ALLOWANCE_SECONDS = 1.2, 5.0
TIMEOUT_SECONDS = 1200


def measure() -> list[Measurement]:
    """Install the same chart alternately with Helm and with Fairlead, then add charts until there are ten."""
    build = [product_cli.find_executable("fairlead"), "images", "build", "helm"]
    subprocess.run(build, check=True, timeout=TIMEOUT_SECONDS)
    with run_lab(LAB, "--addons=basic"):
        search_path = {"PATH": f"{ensure_helm().parent}{os.pathsep}{os.environ['PATH']}"}
        with tempfile.TemporaryDirectory() as directory, patch.dict(os.environ, search_path):
            return _measure_on_lab(Path(directory))


def _measure_on_lab(directory: Path) -> list[Measurement]:
    entries = [_build_entry(directory, f"shop-{number}") for number in range(UNCHANGED_CHARTS)]
    _time_fairlead("apply", entries[:1])  # The node pulls Helm's image.
    plain, own = [], []
    for number in range(1, PAIRS + 1):
        plain.append(_time_plain_helm(_build_entry(directory, f"plain-{number}")))
        own.append(_time_fairlead("apply", entries[: number + 1]))
    _time_fairlead("apply", entries)
    excess = tuple(seconds - RATIO * baseline for seconds, baseline in zip(own, plain, strict=True))
    remark = f"Fairlead {format_value(sorted(own)[PAIRS // 2])} s, Helm {format_value(sorted(plain)[PAIRS // 2])} s"
    plans = tuple(_time_fairlead("plan", entries) for _ in range(PLANS))
    return [
        Measurement(f"Installing a chart, beyond {RATIO} times plain Helm", "s", ALLOWANCE_SECONDS, excess, remark),
        Measurement(f"`plan` with {UNCHANGED_CHARTS} unchanged charts", "s", 3, plans, "Local chart directories"),
    ]


def _build_entry(directory: Path, namespace: str) -> dict[str, str]:
    return {"name": "shop", "namespace": namespace, "chart": str(write_chart(directory, 1, f"{namespace}.shop.test"))}


def _time_fairlead(command: str, entries: list[dict[str, str]]) -> float:
    spec = str(LabCluster(LAB).write_spec(charts=entries))
    return _time(partial(product_cli.run_fairlead, LAB, command, "-f", spec, timeout=TIMEOUT_SECONDS))


def _time_plain_helm(entry: dict[str, str]) -> float:
    options = (f"--namespace={entry['namespace']}", "--create-namespace", "--wait", f"--kubeconfig={LAB.kubeconfig}")
    command = ["helm", "install", entry["name"], entry["chart"], *options]
    return _time(partial(subprocess.run, command, check=True, capture_output=True, timeout=TIMEOUT_SECONDS))


def _time(work: Callable[[], object]) -> float:
    started_at = time.monotonic()
    work()
    return time.monotonic() - started_at
