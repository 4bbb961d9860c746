"""Measures each rotation under client load, on three control plane nodes and a worker."""

from __future__ import annotations

import ssl
import time
from pathlib import Path
from tempfile import NamedTemporaryFile

from benchmarks.support import client_load
from benchmarks.support.measurement import Measurement
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.busy_client import build_tls_context
from fairlead_testing.lab.busy_cluster import read_kubeconfig_credentials
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.labs import run_lab
from fairlead_testing.lab.workloads import build_pod, build_service

LAB = Lab("bench-keys", 4, control_planes=3)
WEB = "web"
ROTATIONS = {
    "Node certificates": ("certs", "rotate"),
    "Cluster CA": ("certs", "rotate", "--ca", "cluster"),
    "etcd CA": ("certs", "rotate", "--ca", "etcd"),
    "Front-proxy CA": ("certs", "rotate", "--ca", "front-proxy"),
    "Service account key": ("certs", "rotate", "--ca", "service-account"),
    "Encryption key": ("secrets", "rotate-key"),
}


def measure() -> list[Measurement]:
    """Run each rotation once, and count the API requests that fail although they are retried once."""
    with run_lab(LAB) as lab:
        [worker] = [node for node in lab.nodes if "etcd" not in lab.components(node)]
        lab.kubectl("create", "namespace", client_load.NAMESPACE)
        lab.kubectl.apply_objects(build_pod(WEB, worker), build_service(WEB))
        results = {name: _time_rotation(lab, worker, *command) for name, command in ROTATIONS.items()}
    failed = sum(len(requests.failures) for _, requests in results.values())
    total = failed + sum(requests.succeeded for _, requests in results.values())
    return [
        *(Measurement(name, "s", 0, (seconds,)) for name, (seconds, _) in results.items()),
        Measurement("Failed API requests in six rotations", "", 0, (failed,), f"Of {total:,}", must_be_zero=True),
    ]


def _time_rotation(
    lab: LabCluster, worker: str, group: str, command: str, *options: str
) -> tuple[float, client_load.RequestCounts]:
    """Run a rotation under load. In its pause, the client gets a new kubeconfig, as the guide instructs."""
    tls_context = build_tls_context(read_kubeconfig_credentials(lab.kubeconfig))
    arguments = (group, command, lab.name, *options, "--yes", lab.name)
    has_pause = bool(options) or group == "secrets"
    with client_load.run_load(worker, tls_context, lab.kubectl.read(f"service/{WEB}", ".spec.clusterIP")) as requests:
        start = time.perf_counter()
        if has_pause:
            lab.run(*arguments, "--pause-before-drop")
            lab.refresh_kubeconfig()
            _load_credentials(tls_context, lab.kubeconfig)
            lab.run("rollout", "confirm", lab.name, "--yes")
        else:
            lab.run(*arguments)
        seconds = time.perf_counter() - start
    print(f"{seconds:.0f} s, API: {requests.api}, HTTP: {requests.pages}", flush=True)
    lab.wait_until_ready()
    return seconds, requests.api


def _load_credentials(tls_context: ssl.SSLContext, kubeconfig: Path) -> None:
    credentials = read_kubeconfig_credentials(kubeconfig)
    tls_context.load_verify_locations(cadata=credentials["authority"])
    with NamedTemporaryFile("w") as file:
        file.write(credentials["certificate"] + credentials["key"])
        file.flush()
        tls_context.load_cert_chain(file.name)
