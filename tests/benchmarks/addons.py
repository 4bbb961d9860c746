"""Measures the idle resource use of a lab with all add-ons, and the effect of a noisy tenant on a quiet one."""

from __future__ import annotations

import re

from benchmarks import idle_usage, lab_servers
from benchmarks.support.measurement import Measurement, compare_timings
from fairlead_cli.lab.controller import process
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.controller_process import start_controller
from fairlead_testing.lab.labs import run_lab
from fairlead_testing.lab.workloads import build_pod

LAB, REPEATS = Lab("bench-cloud", 3), 5
PER_NODE_ADDONS = "network-policies|metallb-speaker"
DEFAULT_ADDONS = "network-policies|local-path|metrics-server"
PER_CLUSTER_ADDONS = "local-path|metrics-server|metallb-controller|traefik"
WORK = "TIMEFORMAT=%R; { time for ((i = 0; i < 600000; i++)); do :; done; } 2>&1"
NOISE = "for each in {1..32}; do timeout 120 bash -c 'while :; do :; done' & done; sleep infinity"


def measure() -> list[Measurement]:
    """Create a lab, measure it and delete it."""
    with run_lab(LAB):
        return measure_lab(LAB)


def measure_lab(lab: Lab) -> list[Measurement]:
    """Measure add-on memory and tenant isolation on a running lab."""
    # A lab's first controller also creates the database, so it has Alembic in memory. An installed one does not.
    process.stop_controller(lab)
    start_controller(lab)
    LabCluster(lab).apply(tenants={"quiet": {"cpu": 1}, "noisy": {"cpu": "500m"}})
    idle = idle_usage.measure(lab)
    noise = _measure_noisy_neighbor(lab)
    per_node, per_cluster = (
        tuple(_read_container_memory_mib(node, names) for node in lab.nodes)
        for names in (PER_NODE_ADDONS, PER_CLUSTER_ADDONS)
    )
    default = tuple(_read_container_memory_mib(node, DEFAULT_ADDONS) for node in lab.nodes)
    return [
        *idle,
        Measurement(
            "Memory of the add-on pods that run on every node",
            "MiB",
            80,
            per_node,
            "NetworkPolicy enforcement and the MetalLB speaker",
        ),
        Measurement(
            "Memory of the other add-on pods, per cluster",
            "MiB",
            0,
            (sum(per_cluster),),
            "Local storage, metrics-server, the MetalLB controller and two ingress pods",
        ),
        Measurement("Highest memory use per node with the default add-ons", "MiB", 80, (max(default),)),
        Measurement(
            "Highest memory use per node with all add-ons",
            "MiB",
            80,
            (max(map(sum, zip(per_node, per_cluster, strict=True))),),
        ),
        noise,
    ]


def _read_container_memory_mib(node: str, names: str) -> float:
    """Return the anonymous resident memory of the matching containers and their shims, in MiB."""
    script = f"""for own in $(docker ps -q -f 'name={names}' | xargs -r docker inspect -f '{{{{.State.Pid}}}}'); do
        cat /proc/$own/status /proc/$(ps -o ppid= -p $own | xargs)/status; done"""
    return sum(map(int, re.findall(r"RssAnon:\s+(\d+)", lab_servers.run_script(node, script)))) / 1024


def _measure_noisy_neighbor(lab: Lab) -> Measurement:
    quiet, noisy = map(LabCluster(lab).kubectl.in_namespace, ("quiet", "noisy"))
    node = lab.nodes[-1]
    quiet.apply_objects(build_pod("work", node, container={"resources": {"requests": {"cpu": 1}}}))
    alone, contended = [], []
    for _ in range(REPEATS):
        alone.append(float(quiet.run_in("work", WORK)))
        noisy.apply_objects(build_pod("noise", node, NOISE, {"resources": {"requests": {"cpu": "500m"}}}))
        contended.append(float(quiet.run_in("work", WORK)))
        noisy("delete", "pod", "noise")
    return compare_timings(
        "Slowdown of a tenant's job while another tenant runs 32 busy processes", 0, contended, alone
    )
