"""Measures `plan` with many tenants, the accuracy of the usage, and a site beside a noisy neighbor."""

from __future__ import annotations

import asyncio
import subprocess
import tempfile
import time
from contextlib import closing
from pathlib import Path

from benchmarks.many_agents import TIMEOUT_SECONDS, prepare_fleet
from benchmarks.support.measurement import Measurement, compare_timings
from fairlead_cli.lab import product_cli
from fairlead_cli.lab.names import Lab
from fairlead_testing.controller.agent_swarm import connect_swarm
from fairlead_testing.controller.process import ControllerProcess
from fairlead_testing.lab.installed_cluster import install_from_bundle
from fairlead_testing.lab.workloads import build_pod
from fairlead_testing.soak.cluster import Soak
from fairlead_testing.soak.steps.tenants import add_tenants, apply_as_tenant, request_site_beside_neighbor

LAB = Lab("tenants", 3)
LOAD_CORES = 0.1
LOAD_SECONDS = 240
PLAN_REPEATS = 7
SPEC = """\
apiVersion: fairlead/v1
kind: Cluster
metadata: {{name: c0}}
spec:
  kubernetes: v1.37.2
  controlPlane: {{count: 3}}
  tenants: {{changed: {{cpu: {cpu}}}, {others}}}
"""


def measure_plan() -> list[Measurement]:
    """Time the plan of one changed quota, with a real controller and simulated agents."""
    timings = {}
    for count in (1, 100):
        with tempfile.TemporaryDirectory() as directory, closing(ControllerProcess(Path(directory))) as controller:
            timings[count] = asyncio.run(_time_plans(controller, Path(directory), count))
    name = "`fairlead plan` with 100 tenants, relative to one"
    return [compare_timings(name, 2, timings[100], timings[1], "one tenant")]


async def _time_plans(controller: ControllerProcess, directory: Path, tenants: int) -> list[float]:
    others = ", ".join(f"team{number}: {{}}" for number in range(1, tenants))
    spec = directory / "cluster.yaml"
    cli = [product_cli.find_executable("fairlead"), "--context", directory / "admin.json"]

    def time_command(cpu: int, code: int, *args: str) -> float:
        spec.write_text(SPEC.format(cpu=cpu, others=others))
        start = time.perf_counter()
        result = subprocess.run([*cli, *args, "-f", spec], capture_output=True, timeout=TIMEOUT_SECONDS, check=False)
        assert result.returncode == code, result
        return time.perf_counter() - start

    fleet = await prepare_fleet(controller, "1x3")
    controller.start()
    await asyncio.to_thread(controller.wait_for_log, "serving")
    async with connect_swarm(fleet.members):
        await asyncio.to_thread(time_command, 1, 0, "apply", "-y")
        return [await asyncio.to_thread(time_command, 2 + number, 2, "plan") for number in range(PLAN_REPEATS)]


def measure_on_servers() -> list[Measurement]:
    with install_from_bundle(LAB) as cluster:
        return measure_tenants(Soak(cluster.user, LAB))


def measure_tenants(fleet: Soak) -> list[Measurement]:
    with add_tenants(fleet):
        error = _measure_usage_error(fleet)
        results = request_site_beside_neighbor(fleet)
    name = "Failed requests while a neighbor exhausts its resources"
    return [
        Measurement("Error of the used CPU hours", "%", 2, (100 * error,)),
        Measurement(name, "", 0, (results.count(False),), f"{len(results)} requests", must_be_zero=True),
    ]


def _measure_usage_error(fleet: Soak) -> float:
    """Return the relative error of the usage of a busy loop, which its CPU limit throttles."""

    def read_total() -> dict:
        return fleet.user.json("fairlead tenant usage noisy")[0]

    def wait_for_samples(start: dict, seconds: float) -> dict:
        def find_total() -> dict | None:
            total = read_total()
            return total if total["period_seconds"] >= start["period_seconds"] + seconds else None

        return fleet.wait_for("the usage has more samples", find_total, period=10)

    resources = {"resources": {"limits": {"cpu": LOAD_CORES}}}
    apply_as_tenant(fleet, "noisy", build_pod("load", script="while :; do :; done", container=resources))
    fleet.kubectl("wait pod/load -n noisy --for=condition=Ready --timeout=5m")
    fleet.wait_for("the tenant is sampled", lambda: fleet.user.json("fairlead tenant usage noisy"))
    first = wait_for_samples(read_total(), 100)  # metrics-server's first values include the pod's start
    last = wait_for_samples(first, LOAD_SECONDS)
    fleet.kubectl("delete pod/load -n noisy")
    expected_hours = LOAD_CORES * (last["period_seconds"] - first["period_seconds"]) / 3600
    return abs((last["cpu_used_hours"] - first["cpu_used_hours"]) / expected_hours - 1)
