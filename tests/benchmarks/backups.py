"""Measures snapshots, their verification and restores on three control plane nodes with 5,000 objects."""

from __future__ import annotations

import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from uuid import uuid4

from benchmarks.support.measurement import Measurement, compare_timings
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab import recovery_guide
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.stored_objects import run_cluster_with_objects
from fairlead_testing.lab.workloads import eventually

NAME, OBJECTS, REPEATS = "bench-backup", 5000, 3
MARKER = "after-the-snapshot"


def measure(repeats: int = REPEATS) -> list[Measurement]:
    """Time each command, and compare the restore with the manual procedure from the documentation."""
    with run_cluster_with_objects(Lab(NAME, 3), OBJECTS) as cluster:
        cluster.wait_until_ready()
        snapshot = cluster.create_snapshot()
        creations = tuple(_time_call(lambda: cluster.run("snapshot", "create", NAME)) for _ in range(repeats))
        checks = tuple(_time_call(lambda: cluster.run("snapshot", "verify", snapshot)) for _ in range(repeats))
        commands, scripts = [], []
        for _ in range(repeats):
            commands.append(_time_restore(cluster, lambda: cluster.run("snapshot", "restore", snapshot, "--yes", NAME)))
            cluster.run("snapshot", "confirm", NAME)
            scripts.append(_time_restore(cluster, lambda: _restore_by_script(cluster, snapshot)))
    return [
        Measurement("`fairlead backup snapshot create`", "s", 2, creations),
        Measurement("`fairlead backup snapshot verify`", "s", 20, checks),
        compare_timings(
            "`fairlead backup snapshot restore` until the first write, relative to a script", 1.2, commands, scripts
        ),
    ]


def _time_call(call: Callable[[], object]) -> float:
    start = time.perf_counter()
    call()
    return time.perf_counter() - start


def _time_restore(cluster: LabCluster, restore: Callable[[], object]) -> float:
    """Return the seconds until a write to the restored data succeeds.

    The write creates an object that exists until the restore, so the previous data rejects it.
    """
    kubectl = cluster.kubectl
    kubectl.try_run("create", "configmap", MARKER)
    kubectl("get", "configmap", MARKER)

    def wait_for_write() -> None:
        eventually(
            lambda: kubectl.try_run("create", "configmap", MARKER, "--request-timeout=2s").ok, "a write succeeds", 300
        )

    with ThreadPoolExecutor() as pool:
        restoring = pool.submit(restore)
        seconds = _time_call(wait_for_write)
        restoring.result()
    cluster.wait_until_ready()
    return seconds


def _restore_by_script(cluster: LabCluster, snapshot: str) -> None:
    """Copy the snapshot to every node and follow the manual procedure."""
    nodes, path = cluster.nodes, cluster.directory / f"copy-{uuid4().hex}.db"
    cluster.run("snapshot", "export", snapshot, "--out", str(path))
    recovery_guide.copy_snapshot(nodes, path)
    recovery_guide.restore_etcd(nodes, path.stem)
