"""Measures the copy of an unchanged volume, and the volume's restore after the loss of the controller's server.

The site and its volume of 1 GiB are on the controller's server, in a default installation without S3.
"""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from pathlib import Path

from benchmarks.lab_servers import get_root_path
from benchmarks.support.measurement import Measurement
from fairlead_controller.plan.operations.copy_placement import COPY_ANNOTATION
from fairlead_testing.lab.installed_cluster import APP, GREETING, INSTALL_OPTIONS, InstalledCluster
from fairlead_testing.lab.lost_server import install_three_servers
from fairlead_testing.lab.systemd_servers import cut_power

RESTORE_BUDGET_SECONDS = 120
COPY_BUDGET_SECONDS = 2
SAMPLES = 3
COPIES_PER_SAMPLE = 4
IDLE_SECONDS = 10
SETTLE_SECONDS = 4
"""The time for the work that follows a command. A file must also be 2 seconds old to count as unchanged."""
SITE_DIRECTORY = "/usr/share/nginx/html"


def measure() -> Iterator[Measurement]:
    """Yield each result at once, so that a failed restore does not lose the first one."""
    print("   Installing three servers …", flush=True)
    with install_three_servers("bench-lost") as cluster:
        _start_site(cluster)
        yield _measure_unchanged_copy(cluster)
        yield _measure_restore(cluster)


def _start_site(cluster: InstalledCluster) -> None:
    """Start nginx on the first server, and create the first copy of its volume."""
    user = cluster.user
    others = " ".join(cluster.nodes[1:])
    (user.home / "app.yaml").write_text(APP.replace("storage: 1Mi", "storage: 2Gi"))
    user.run(f"kubectl cordon {others}")
    user.run("kubectl apply -f app.yaml")
    # A scheduled copy would conflict with the first manual copy.
    user.run(f"kubectl annotate pvc web {COPY_ANNOTATION}=false")
    user.run("kubectl rollout status deployment/web --timeout=5m")
    user.run(f"kubectl uncordon {others}")
    _run_in_site(cluster, f"echo {GREETING} >index.html; head -c 1G /dev/urandom | tee data | sha256sum >checksum")
    time.sleep(SETTLE_SECONDS)
    _copy_volume(cluster)
    user.run(f"kubectl annotate pvc web {COPY_ANNOTATION}-")


def _run_in_site(cluster: InstalledCluster, script: str) -> str:
    return cluster.user.run(f"kubectl exec deployment/web -- sh -ec 'cd {SITE_DIRECTORY}; {script}'")


def _copy_volume(cluster: InstalledCluster) -> None:
    """Create a manual copy. Unlike a scheduled one, it runs restic even if no file has changed."""
    [operation] = cluster.user.json("fairlead volume backup --copy default/web -y")["operations"]
    assert operation["node"] == cluster.nodes[0], operation
    assert operation["backup"]["verify_time"], operation
    print(f"   Copy {operation['backup']['id'][:8]} is verified", flush=True)


def _measure_unchanged_copy(cluster: InstalledCluster) -> Measurement:
    """Subtract the idle usage before and after each series of copies from the CPU time of all servers."""
    roots = [get_root_path(node) for node in cluster.nodes]
    idle_rates = [_measure_idle_rate(roots)]
    costs = []
    for _ in range(SAMPLES):
        started = time.monotonic()
        before = _read_cpu_seconds(roots)
        for _ in range(COPIES_PER_SAMPLE):
            _copy_volume(cluster)
        time.sleep(SETTLE_SECONDS)
        used = _read_cpu_seconds(roots) - before
        seconds = time.monotonic() - started
        idle_rates.append(_measure_idle_rate(roots))
        idle = seconds * sum(idle_rates[-2:]) / 2
        print(f"   {COPIES_PER_SAMPLE} copies: {used:.1f} CPU seconds, of which {idle:.1f} are idle usage", flush=True)
        costs.append((used - idle) / COPIES_PER_SAMPLE)
    name = "CPU time of a manual copy of an unchanged 1 GiB volume"
    return Measurement(name, "s", COPY_BUDGET_SECONDS, tuple(costs))


def _measure_idle_rate(roots: Sequence[Path]) -> float:
    """Return the number of cores that the idle servers use."""
    before = _read_cpu_seconds(roots)
    time.sleep(IDLE_SECONDS)
    return (_read_cpu_seconds(roots) - before) / IDLE_SECONDS


def _read_cpu_seconds(roots: Sequence[Path]) -> float:
    """Return the CPU time of the servers' cgroups, which includes the containers that have exited."""
    cgroups = [root / "sys/fs/cgroup" for root in roots]
    if (cgroups[0] / "cpuacct").exists():
        return sum(int((cgroup / "cpuacct/cpuacct.usage").read_text()) for cgroup in cgroups) / 1e9
    return sum(int((cgroup / "cpu.stat").read_text().partition("usage_usec")[2].split()[0]) for cgroup in cgroups) / 1e6


def _measure_restore(cluster: InstalledCluster) -> Measurement:
    """Start the command right after the power loss, and stop the clock when both survivors serve the site."""
    lost, *survivors = cluster.nodes
    checksum = _run_in_site(cluster, "cat checksum")
    cut_power(lost)
    started = time.monotonic()
    cluster.user.run(f"fairlead restore --lost {lost} {INSTALL_OPTIONS}")
    remark = f"The command exits after {time.monotonic() - started:.0f} s"
    cluster.wait_for_app(*survivors)
    seconds = time.monotonic() - started
    print(f"   The site is back after {seconds:.0f} s. {remark}", flush=True)
    assert _run_in_site(cluster, "sha256sum <data") == checksum
    name = "`fairlead restore --lost`, until a site with a 1 GiB volume is back"
    return Measurement(name, "s", RESTORE_BUDGET_SECONDS, (seconds,), remark)
