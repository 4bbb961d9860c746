"""A lab with three control plane nodes and a worker, on which a client keeps sending requests during rotations."""

from __future__ import annotations

import os
import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from tempfile import NamedTemporaryFile

from fairlead_cli.bringup.processes import run_checked
from fairlead_cli.lab import down, product_cli
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.bare_servers import BareServers
from fairlead_testing.lab.busy_client import build_tls_context
from fairlead_testing.lab.busy_cluster import read_kubeconfig_credentials, wait_until_ready
from fairlead_testing.lab.upgrade import load
from fairlead_testing.lab.workloads import KubectlUser, build_pod, build_service

SERVERS, CONTROL_PLANES, WEB = 4, 3, "web"
TIMEOUT_SECONDS = 1200.0


@dataclass(frozen=True)
class RotationResult:
    """The duration of a rotation, and the outcomes of the requests that were sent during it."""

    seconds: float
    requests: load.LoadResults


class RotationLab(BareServers):
    """The servers, and a cluster with the default add-ons and a web server on its worker."""

    def __init__(self, name: str) -> None:
        super().__init__(Lab(name, SERVERS, control_planes=CONTROL_PLANES))
        self.name, self.kube = name, KubectlUser(self.lab, "default")

    @property
    def control_planes(self) -> list[str]:
        return [node["name"].removeprefix("nodes/") for node in self.json("node", "ls") if "control" in node["role"]]

    @property
    def worker(self) -> str:
        return next(node for node in self.nodes if node not in self.control_planes)

    def prepare(self) -> None:
        """Create the lab and the objects that the client uses."""
        size = ("--servers", str(SERVERS), "--control-planes", str(CONTROL_PLANES))
        up = [str(product_cli.find_executable("fairlead")), "lab", "up", "--name", self.name, *size]
        run_checked(up, timeout=TIMEOUT_SECONDS, advice="See the output above")
        self.kube("create", "namespace", load.NAMESPACE)
        self.kube.apply_objects(build_pod(WEB, self.worker), build_service(WEB))
        self.kube("wait", f"pod/{WEB}", "--for=condition=Ready", "--timeout=170s")

    def run(self, *args: str) -> str:
        """Run a `fairlead` command that must succeed, and print its progress."""
        print(f"\n$ fairlead {' '.join(args)}", flush=True)
        result = product_cli.try_fairlead(self.lab, *args, timeout=TIMEOUT_SECONDS, on_line=print)
        assert result.ok, result.output + result.errors
        return result.output

    def rotate(self, group: str, command: str, *options: str, undo: bool = False) -> RotationResult:
        """Run a rotation under load. In its pause, the client gets a new kubeconfig, as the guide instructs."""
        tls_context = build_tls_context(read_kubeconfig_credentials(self.lab.kubeconfig))
        arguments = (group, command, self.name, *options, "--yes", self.name)
        has_pause = bool(options) or group == "secrets"
        with load.run_load(self.worker, tls_context, self.kube.read(f"service/{WEB}", ".spec.clusterIP")) as requests:
            start = time.perf_counter()
            self.run(*arguments, *(["--pause-before-drop"] if has_pause else []))
            if undo:
                self.run("rollout", "undo", self.name, "--yes")
            elif has_pause:
                self.run("kubeconfig", self.name, "--out", str(self.lab.kubeconfig))
                credentials = read_kubeconfig_credentials(self.lab.kubeconfig)
                tls_context.load_verify_locations(cadata=credentials["authority"])
                with NamedTemporaryFile("w") as file:
                    file.write(credentials["certificate"] + credentials["key"])
                    file.flush()
                    tls_context.load_cert_chain(file.name)
                self.run("rollout", "confirm", self.name, "--yes")
            seconds = time.perf_counter() - start
        print(f"{seconds:.0f} s, API: {requests.api}, HTTP: {requests.pages}", flush=True)
        wait_until_ready(self)
        return RotationResult(seconds, requests)


@contextmanager
def run_rotation_lab(name: str) -> Iterator[RotationLab]:
    """Run a prepared lab. With FAIRLEAD_KEEP_LABS set, the lab is kept, and the next run continues with it."""
    lab, keep = RotationLab(name), bool(os.environ.get("FAIRLEAD_KEEP_LABS"))
    try:
        if not (keep and lab.lab.kubeconfig.exists()):
            down.remove_lab(lab.lab)
            lab.prepare()
        yield lab
    finally:
        if not keep:
            down.remove_lab(lab.lab)
