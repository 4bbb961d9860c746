"""Measures `plan` with many tenants, the accuracy of the usage, and a site beside a noisy neighbor."""

from __future__ import annotations

from benchmarks.support.measurement import Measurement
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.installed_cluster import install_from_bundle
from fairlead_testing.lab.workloads import build_pod
from fairlead_testing.soak.cluster import Soak
from fairlead_testing.soak.steps.tenants import add_tenants, apply_as_tenant, request_site_beside_neighbor

LAB = Lab("tenants", 3)
LOAD_CORES = 0.1
LOAD_SECONDS = 240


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
        return fleet.user.json("fairlead tenant usage --tenant noisy")["usages"][0]["total"]

    def wait_for_samples(start: dict, seconds: float) -> dict:
        def find_total() -> dict | None:
            total = read_total()
            return total if total["period_seconds"] >= start["period_seconds"] + seconds else None

        return fleet.wait_for("the usage has more samples", find_total, period=10)

    resources = {"resources": {"limits": {"cpu": LOAD_CORES}}}
    apply_as_tenant(fleet, "noisy", build_pod("load", script="while :; do :; done", container=resources))
    fleet.kubectl("wait pod/load -n noisy --for=condition=Ready --timeout=5m")
    fleet.wait_for("the tenant is sampled", lambda: fleet.user.json("fairlead tenant usage --tenant noisy")["usages"])
    first = wait_for_samples(read_total(), 100)  # metrics-server's first values include the pod's start
    last = wait_for_samples(first, LOAD_SECONDS)
    fleet.kubectl("delete pod/load -n noisy")
    expected_hours = LOAD_CORES * (last["period_seconds"] - first["period_seconds"]) / 3600
    return abs((last["cpu_used_hours"] - first["cpu_used_hours"]) / expected_hours - 1)
