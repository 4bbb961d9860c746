"""Measures what a new user waits for: the size of the bundle, and `./install.sh` without a bundle."""

from __future__ import annotations

import tempfile
import time
from pathlib import Path

from benchmarks.support.measurement import Measurement, compare_timings
from benchmarks.updates import measure_update
from fairlead_cli.lab import product_cli
from fairlead_cli.lab.names import Lab
from fairlead_testing.images.upstream_patches import UpstreamPatches
from fairlead_testing.lab.fresh_clone import open_fresh_clone
from fairlead_testing.lab.installed_cluster import INSTALL_OPTIONS, InstalledCluster
from fairlead_testing.lab.workstation import run_as_root

LAB = Lab("bench-clone", 1)
BUDGET_MEGABYTES = 650
BUDGET_MINUTES = 7


def measure_bundle() -> list[Measurement]:
    """Measure the file that `fairlead images bundle create` writes by default."""
    with tempfile.TemporaryDirectory() as scratch:
        path = Path(scratch, "fairlead.tar.gz")
        run_as_root(product_cli.find_executable("fairlead"), "bundle", "create", "--from", "source", "--out", path)
        return [Measurement("Bundle from source", "MB", BUDGET_MEGABYTES, (path.stat().st_size / 1e6,))]


def measure_install() -> list[Measurement]:
    """Time a fresh clone's installation on one server, and its update, with local stand-ins for upstream."""
    with tempfile.TemporaryDirectory() as scratch, open_fresh_clone(LAB, Path(scratch)) as (cluster, program, upstream):
        minutes = _time_installation(cluster, program) / 60
        updates = measure_update(cluster, UpstreamPatches(upstream))
    return [Measurement("`./install.sh` on one server, until a pod runs", "min", BUDGET_MINUTES, (minutes,)), *updates]


def measure_dropped_ipv6() -> list[Measurement]:
    """Compare an installation on a server whose IPv6 packets are dropped with a normal one."""
    seconds = {}
    for drops_ipv6 in (True, False):
        with (
            tempfile.TemporaryDirectory() as scratch,
            open_fresh_clone(LAB, Path(scratch), drops_ipv6) as (cluster, program, _),
        ):
            seconds[drops_ipv6] = [_time_installation(cluster, program)]
    title = "`./install.sh` with dropped IPv6, relative to a working network"
    return [compare_timings(title, 1.1, seconds[True], seconds[False], "working network")]


def _time_installation(cluster: InstalledCluster, program: str) -> float:
    start = time.perf_counter()
    cluster.user.run(f"{program} {cluster.node} {INSTALL_OPTIONS}")
    cluster.run_sample_pod()
    return time.perf_counter() - start
