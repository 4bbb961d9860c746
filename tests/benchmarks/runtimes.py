"""Compares the two pod runtimes on two workers of one lab, in alternating rounds."""

from __future__ import annotations

import json
import time
from contextlib import closing
from statistics import median

import docker as docker_sdk

from benchmarks.support.measurement import Measurement
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.kubectl import Kubectl
from fairlead_testing.lab.labs import run_lab
from fairlead_testing.lab.workloads import build_pod, eventually

LAB = Lab("runtimes", 3)
NODES = dict(zip(("docker", "containerd"), LAB.nodes[1:], strict=True))
PODS, ROUNDS, SETTLE_SECONDS, IDLE_SECONDS, BUDGET_FACTOR = 30, 3, 30, 30, 0.9


def measure() -> list[Measurement]:
    """Time the start of pods, and then measure both workers while each runs that many idle pods."""
    with run_lab(LAB, "--runtime=containerd", "--addons=none") as lab:
        kube = lab.kubectl
        lab.run("node", "label", NODES["docker"], "runtime=docker")
        lab.apply(pools={"docker": {"match": {"runtime": "docker"}, "runtime": "docker"}})
        kube.apply_objects(*(build_pod(f"pull-{name}", node) for name, node in NODES.items()))
        starts = []
        for _ in range(ROUNDS):
            starts.append([])
            for name in NODES:
                kube("delete", "pods", "--all")
                starts[-1].append(time_pod_start(kube, name))
                print(f"   {name}: {starts[-1][-1]:.1f} s", flush=True)
        time_pod_start(kube, "docker")
        time.sleep(SETTLE_SECONDS)
        cpu = [sample_cpu_percent() for _ in range(ROUNDS)]
        memory = [[read_memory_mib(node) for node in NODES.values()]]
    return [
        *compare(f"Start {PODS} pods on one node", "s", starts, BUDGET_FACTOR),
        *compare(f"CPU use of a node with {PODS} idle pods", "% of a core", cpu, 1),
        *compare(f"Memory of a node with {PODS} idle pods", "MiB", memory, 1),
    ]


def compare(title: str, unit: str, rounds: list[list[float]], factor: float) -> list[Measurement]:
    baseline, values = zip(*rounds, strict=True)
    return [
        Measurement(
            f"{title}, containerd", unit, factor * median(baseline), values, f"At most {factor} times the baseline"
        ),
        Measurement(f"{title}, Docker", unit, 0, baseline, "Baseline"),
    ]


def time_pod_start(kube: Kubectl, runtime: str) -> float:
    """Return the seconds until all pods are Ready. `kubectl wait` would add a delay for each pod."""
    options = {"script": "exec sleep infinity", "container": {"imagePullPolicy": "Never"}, "nodeName": NODES[runtime]}
    pods = [build_pod(f"{runtime}-{number}", **options) for number in range(PODS)]
    start = time.perf_counter()
    kube("create", "--validate=false", "-f", "-", stdin="".join(map(json.dumps, pods)))
    query = ("get", "pods", f"--field-selector=spec.nodeName={NODES[runtime]}")
    eventually(lambda: kube(*query).count(" 1/1 ") == PODS, "all pods are Ready")
    return time.perf_counter() - start


def sample_cpu_percent() -> list[float]:
    """Return the CPU use of each worker's whole server, over the same period."""
    with closing(docker_sdk.from_env()) as client:

        def read_nanoseconds() -> list[int]:
            stats = (client.api.stats(node, stream=False, one_shot=True) for node in NODES.values())
            return [item["cpu_stats"]["cpu_usage"]["total_usage"] for item in stats]

        before = read_nanoseconds()
        time.sleep(IDLE_SECONDS)
        return [(end - start) / 1e7 / IDLE_SECONDS for start, end in zip(before, read_nanoseconds(), strict=True)]


def read_memory_mib(node: str) -> float:
    """Return the proportional set size of all processes of a server."""
    lines = docker.run_on_node(node, "grep -hs ^Pss: /proc/[0-9]*/smaps_rollup").output.splitlines()
    return sum(int(line.split()[1]) for line in lines) / 1024
