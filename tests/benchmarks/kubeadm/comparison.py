"""Times cluster creation and a minor upgrade with Fairlead and with kubeadm.

Each tool gets new servers of the same kind, with its programs and the same images already installed. The clock starts
with the tool's first command. It stops when the commands have exited and a pod on every node has resolved the name of
a Service.
"""

from __future__ import annotations

import json
import time
from collections.abc import Callable, Sequence
from typing import Protocol

from benchmarks.kubeadm.fairlead_cluster import install_fairlead
from benchmarks.kubeadm.kubeadm_cluster import install_kubeadm
from benchmarks.support.measurement import Measurement, compare_timings
from fairlead_cli.bringup.processes import CommandResult
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.minor_upgrade import NEW, OLD

LAB_NAME = "bench-peer"
CREATION_REPEATS = 3
UPGRADE_REPEATS = 1  # an upgrade takes minutes, so its time varies less
CREATION_BUDGET = 0.85
UPGRADE_BUDGET = 0.7
TIMEOUT_SECONDS = 600
RESOLVER = {
    "name": "resolver",
    "image": "nginx",
    "imagePullPolicy": "IfNotPresent",
    "env": [{"name": "RES_OPTIONS", "value": "timeout:1 attempts:1"}],
    "command": ["sh", "-c", "until getent hosts kubernetes.default.svc.cluster.local.; do sleep 0.1; done"],
}


class Cluster(Protocol):
    """The commands of one tool."""

    def create(self, release: str) -> None: ...
    def upgrade(self, release: str) -> None: ...
    def delete(self) -> None: ...
    def run_kubectl(self, arguments: str, stdin: str = "") -> CommandResult: ...


def measure_creation() -> list[Measurement]:
    """Compare the creation of a cluster with one node, and with three control plane nodes."""
    measurements = []
    for servers, shape in ((1, "one node"), (3, "three control plane nodes")):
        timings = _time_both_tools(Lab(LAB_NAME, servers), [NEW], _time_creation, CREATION_REPEATS)
        measurements.append(compare_timings(f"Create a cluster with {shape}", CREATION_BUDGET, *timings, "kubeadm"))
    return measurements


def measure_upgrade() -> list[Measurement]:
    """Compare a minor upgrade. Only Fairlead creates a snapshot and rehearses the upgrade."""
    timings = _time_both_tools(Lab(LAB_NAME, 3), [OLD, NEW], _time_upgrade, UPGRADE_REPEATS)
    name = "Upgrade three control plane nodes to the next minor version"
    return [compare_timings(name, UPGRADE_BUDGET, *timings, "kubeadm")]


def _time_both_tools(
    lab: Lab, releases: Sequence[str], time_once: Callable[[Cluster, Lab], float], repeats: int
) -> tuple[list[float], list[float]]:
    """Return the seconds of each run with Fairlead, and with kubeadm."""

    def time_repeatedly(cluster: Cluster) -> list[float]:
        timings = []
        for _ in range(repeats):
            timings.append(time_once(cluster, lab))
            print(f"   {type(cluster).__name__}, {lab.servers} servers: {timings[-1]:.1f} s", flush=True)
            cluster.delete()
        return timings

    with install_kubeadm(lab, releases) as kubeadm:
        kubeadm_timings = time_repeatedly(kubeadm)
    with install_fairlead(lab, releases) as fairlead:
        return time_repeatedly(fairlead), kubeadm_timings


def _time_creation(cluster: Cluster, lab: Lab) -> float:
    start = time.perf_counter()
    cluster.create(NEW)
    _resolve_name_on_each_node(cluster, lab, "created")
    return time.perf_counter() - start


def _time_upgrade(cluster: Cluster, lab: Lab) -> float:
    cluster.create(OLD)
    _resolve_name_on_each_node(cluster, lab, "created")
    start = time.perf_counter()
    cluster.upgrade(NEW)
    _resolve_name_on_each_node(cluster, lab, "upgraded")
    seconds = time.perf_counter() - start
    versions = cluster.run_kubectl("get nodes -o jsonpath={..kubeletVersion}").output.split()
    assert versions == [NEW] * lab.servers, versions
    return seconds


def _resolve_name_on_each_node(cluster: Cluster, lab: Lab, prefix: str) -> None:
    """Schedule a pod on each node, and wait until all have resolved a name."""
    pods = [
        {
            "apiVersion": "v1",
            "kind": "Pod",
            "metadata": {"name": f"{prefix}-{node}"},
            "spec": {
                "nodeSelector": {"kubernetes.io/hostname": node},
                "restartPolicy": "Never",
                "containers": [RESOLVER],
            },
        }
        for node in lab.nodes
    ]
    manifest = json.dumps({"apiVersion": "v1", "kind": "List", "items": pods})

    def describe_cluster() -> str:
        return cluster.run_kubectl("get nodes,pods --all-namespaces -o wide").output

    # Pods are rejected until the controller manager has created the default ServiceAccount.
    wait_until(
        lambda: cluster.run_kubectl("apply -f -", manifest).ok,
        description="the API server accepts pods",
        timeout=TIMEOUT_SECONDS,
        advice=describe_cluster,
        period=0.2,
    )
    condition = "--for=jsonpath={.status.phase}=Succeeded"
    result = cluster.run_kubectl(f"wait pods --all {condition} --timeout={TIMEOUT_SECONDS}s")
    assert result.ok, result.errors + describe_cluster()
