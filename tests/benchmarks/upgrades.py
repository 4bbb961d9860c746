"""Measures a minor upgrade under client load, on three control plane nodes and two workers that have the images."""

from __future__ import annotations

import time
from collections.abc import Callable

from benchmarks import upgrade_script
from benchmarks.support import client_load, upgrade_objects
from benchmarks.support.client_load import LoadResults, RequestCounts
from benchmarks.support.measurement import Measurement, compare_timings
from fairlead_cli.lab.names import Lab
from fairlead_controller.plan import catalog, ports
from fairlead_testing.lab.busy_client import build_tls_context
from fairlead_testing.lab.busy_cluster import read_kubeconfig_credentials
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.labs import run_lab
from fairlead_testing.lab.minor_upgrade import NEW, OLD, list_mismatches, push_new_images
from fairlead_testing.lab.pod_runtime import DOCKER_LABEL, DOCKER_POOLS

LAB = Lab("bench-minor", 5, kubernetes=OLD, control_planes=3)
OBJECT_COUNT = 5000


def measure() -> list[Measurement]:
    """Upgrade one cluster three times: with a drain, without a drain, and by script. The script destroys the lab."""
    with run_lab(LAB, "--addons=none", "--runtime=containerd") as lab:
        push_new_images(lab)
        _prepare_cluster(lab)
        snapshot = lab.create_snapshot()
        lab.run("images", "prefetch", "-f", str(lab.write_spec(kubernetes=NEW)))
        return _measure_upgrades(lab, snapshot)


def _list_workers(lab: LabCluster) -> list[str]:
    return [node for node in lab.nodes if catalog.APISERVER not in lab.components(node)]


def _prepare_cluster(lab: LabCluster) -> None:
    """Convert one worker to Docker, and create the stored objects and the Deployment."""
    workers = _list_workers(lab)
    lab.run("node", "label", workers[0], DOCKER_LABEL)
    lab.spec_fields = {"pools": DOCKER_POOLS}
    lab.apply()
    for namespace in (upgrade_objects.NAMESPACE, client_load.NAMESPACE):
        lab.kubectl("create", "namespace", namespace)
    lab.kubectl.apply_objects(*upgrade_objects.build_web_objects(workers))
    url = ports.format_url(lab.address(lab.node), ports.APISERVER)
    tls_context = build_tls_context(read_kubeconfig_credentials(lab.kubeconfig))
    upgrade_objects.create_stored_objects(url, tls_context, OBJECT_COUNT)
    _wait_until_serving(lab)


def _wait_until_serving(lab: LabCluster) -> None:
    lab.wait_until_ready()
    lab.kubectl("rollout", "status", f"deployment/{upgrade_objects.WEB}")


def _return_to_old_version(lab: LabCluster, snapshot: str) -> None:
    lab.run("snapshot", "restore", snapshot, "--yes", lab.name)
    lab.run("snapshot", "confirm", lab.name)
    _wait_until_serving(lab)


def _measure_upgrades(lab: LabCluster, snapshot: str) -> list[Measurement]:
    drained_seconds, drained = _time_upgrade(lab, drain=True)
    _return_to_old_version(lab, snapshot)
    started_at = time.time()
    seconds, undrained = _time_upgrade(lab, drain=False)
    replacements = upgrade_script.record_replacements(lab.nodes, started_at, catalog.get_minor_version(OLD).lstrip("v"))
    _check_recording(lab, replacements)
    _return_to_old_version(lab, snapshot)
    upgrade_script.prepare_servers(replacements)
    script_seconds, _ = _time_under_load(lab, lambda: upgrade_script.replay(replacements))
    name = f"Minor upgrade without drain, relative to a script with the same {len(replacements)} replacements"
    return [
        compare_timings(name, 1.3, [seconds], [script_seconds]),
        Measurement("Minor upgrade with drain", "s", 0, (drained_seconds,)),
        _count_failures("API requests that fail when retried once, in both upgrades", undrained.api, drained.api),
        _count_failures("Failed HTTP requests to a Deployment with a disruption budget, with drain", drained.pages),
    ]


def _time_upgrade(lab: LabCluster, drain: bool) -> tuple[float, LoadResults]:
    spec = lab.write_spec(kubernetes=NEW, upgrades={"drain": drain})
    timing = _time_under_load(lab, lambda: lab.run("apply", "-f", str(spec)))
    assert not list_mismatches(lab, NEW)
    return timing


def _time_under_load(lab: LabCluster, upgrade: Callable[[], object]) -> tuple[float, LoadResults]:
    tls_context = build_tls_context(read_kubeconfig_credentials(lab.kubeconfig))
    address = lab.kubectl.read(f"service/{upgrade_objects.WEB}", ".spec.clusterIP")
    with client_load.run_load(_list_workers(lab)[-1], tls_context, address) as results:
        start = time.perf_counter()
        upgrade()
        seconds = time.perf_counter() - start
    print(f"   {seconds:.1f} s, API: {results.api}, HTTP: {results.pages}", flush=True)
    return seconds, results


def _check_recording(lab: LabCluster, replacements: list[upgrade_script.Replacement]) -> None:
    """Check that no early replacement is missing, because Docker keeps only its latest events."""
    apiservers = [replacement for replacement in replacements if replacement.task.component == catalog.APISERVER]
    assert len(apiservers) == 2 * LAB.control_planes, [(item.node, item.task.component) for item in replacements]


def _count_failures(name: str, *runs: RequestCounts) -> Measurement:
    failed, retried = sum(len(run.failures) for run in runs), sum(run.retried for run in runs)
    remark = f"{failed + sum(run.succeeded for run in runs)} requests, {retried} retried"
    return Measurement(name, "", 0, (failed,), remark, must_be_zero=True)
