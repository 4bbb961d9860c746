"""Measures snapshots, their verification and restores on three control plane nodes with 5,000 objects."""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from uuid import uuid4

from benchmarks.support.measurement import Measurement, compare_timings
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab.host import docker
from fairlead_testing.lab import recovery_guide
from fairlead_testing.lab.backed_up_cluster import BackedUpCluster, run_backed_up_cluster

NAME, OBJECTS, REPEATS = "bench-backup", 5000, 3
MARKER = "after-the-snapshot"


def measure(repeats: int = REPEATS) -> list[Measurement]:
    """Time each command, and compare the restore with the manual procedure from the documentation."""
    with run_backed_up_cluster(NAME, 3, OBJECTS) as cluster:
        cluster.expect_ready(cluster.servers.nodes)
        snapshot = cluster.create_snapshot()
        creations = tuple(_time_call(cluster.create_snapshot) for _ in range(repeats))
        checks = tuple(_time_call(lambda: cluster.run("snapshot", "verify", snapshot)) for _ in range(repeats))
        commands, scripts = [], []
        for _ in range(repeats):
            commands.append(_time_restore(cluster, lambda: cluster.run("snapshot", "restore", snapshot, "--yes", NAME)))
            cluster.run("snapshot", "confirm", NAME)
            scripts.append(_time_restore(cluster, lambda: _restore_by_script(cluster, snapshot)))
    return [
        Measurement("`fairlead snapshot create`", "s", 2, creations),
        Measurement("`fairlead snapshot verify`", "s", 20, checks),
        compare_timings(
            "`fairlead snapshot restore` until the first write, relative to a script", 1.2, commands, scripts
        ),
    ]


def _time_call(call: Callable[[], object]) -> float:
    start = time.perf_counter()
    call()
    return time.perf_counter() - start


def _time_restore(cluster: BackedUpCluster, restore: Callable[[], object]) -> float:
    """Return the seconds until a write to the restored data succeeds.

    The write creates an object that exists until the restore, so the previous data rejects it.
    """
    kubectl = cluster.servers.kubectl
    kubectl.try_run("create", "configmap", MARKER)
    kubectl("get", "configmap", MARKER)

    def wait_for_write() -> None:
        wait_until(
            lambda: kubectl.try_run("create", "configmap", MARKER, "--request-timeout=2s").ok,
            description="a write succeeds",
            timeout=300,
            advice=lambda: cluster.servers.fairlead("status").output,
            period=0.5,
        )

    with ThreadPoolExecutor() as pool:
        restoring = pool.submit(restore)
        seconds = _time_call(wait_for_write)
        restoring.result()
    cluster.expect_ready(cluster.servers.nodes)
    return seconds


def _restore_by_script(cluster: BackedUpCluster, snapshot: str) -> None:
    """Copy the snapshot to every node and follow the manual procedure."""
    nodes, path = cluster.servers.nodes, cluster.servers.lab.directory / f"copy-{uuid4().hex}.db"
    cluster.run("snapshot", "export", snapshot, "--out", str(path))
    recovery_guide.run_script(nodes, "mkdir -p /var/lib/etcd/snapshots")
    for node in nodes:
        docker.run("cp", str(path), f"{node}:/var/lib/etcd/snapshots/{path.name}", timeout=60)
    recovery_guide.restore_etcd(nodes, path.stem)
