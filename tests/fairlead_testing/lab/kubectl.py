"""Runs kubectl against a lab's cluster, and creates and inspects the pods of a test."""

from __future__ import annotations

import json
from collections.abc import Callable
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, Self

from fairlead_cli.bringup.processes import CommandResult
from fairlead_testing.lab.workloads import CONNECT, TIMEOUT_SECONDS, eventually


@dataclass(frozen=True)
class Kubectl:
    """kubectl as the cluster's admin in the default namespace, unless `kubeconfig` or `namespace` is set."""

    try_command: Callable[..., CommandResult]
    namespace: str = ""
    kubeconfig: Path | None = None

    def in_namespace(self, namespace: str) -> Self:
        return replace(self, namespace=namespace)

    def with_kubeconfig(self, kubeconfig: Path) -> Self:
        return replace(self, kubeconfig=kubeconfig)

    def try_run(self, *args: str, stdin: str | None = None) -> CommandResult:
        """Run a command and return its result, even if it fails."""
        scope = {"namespace": self.namespace, "kubeconfig": self.kubeconfig}
        options = [f"--{name}={value}" for name, value in scope.items() if value]
        return self.try_command("kubectl", *options, *args, stdin=stdin)

    def __call__(self, *args: str, stdin: str | None = None) -> str:
        """Run a command that must succeed, and return its stripped output."""
        result = self.try_run(*args, stdin=stdin)
        assert result.ok, f"kubectl {' '.join(args)}\n{result.errors}"
        return result.output.strip()

    def wait_for_service_account(self) -> None:
        """Wait until the namespace accepts pods."""
        eventually(lambda: self.try_run("get", "serviceaccount", "default").ok, "the default ServiceAccount exists")

    def apply_objects(self, *objects: dict[str, Any]) -> None:
        """Apply objects and wait until the pods among them are ready."""
        pods = [f"pod/{item['metadata']['name']}" for item in objects if item["kind"] == "Pod"]
        if pods:
            self.wait_for_service_account()
        self("apply", "-f", "-", stdin="".join(map(json.dumps, objects)))
        if pods:
            self("wait", "--for=condition=Ready", f"--timeout={TIMEOUT_SECONDS}s", *pods)

    def read(self, resource: str, path: str) -> str:
        """Wait until a JSONPath field of a resource is set, and return it."""
        return eventually(
            lambda: self.try_run("get", resource, f"-o=jsonpath={{{path}}}").output, f"{resource} has {path}"
        )

    def get_ip_address(self, resource: str) -> str:
        """Return the IP address of a pod, or the external one of a Service or an Ingress."""
        path = ".status.podIP" if resource.startswith("pod/") else ".status.loadBalancer.ingress[0].ip"
        return self.read(resource, path)

    def run_in(self, pod: str, script: str) -> str:
        return self("exec", pod, "--", "bash", "-c", script)

    def run_when_started(self, pod: str, script: str) -> str:
        """Wait until a pod's container runs, and then run a script in it once."""
        eventually(lambda: self.try_run("exec", pod, "--", "true").ok, f"{pod} has started", 2 * TIMEOUT_SECONDS)
        return self.run_in(pod, script)

    def connect(self, pod: str, host: object, port: int = 80) -> str:
        """Open a TCP connection from a pod and return OPEN, REFUSED or DROPPED."""
        return self.run_in(pod, CONNECT.format(host, port))

    def list_runtimes(self) -> list[str]:
        """Return the pod runtime of each node, ordered by node name."""
        versions = self.read("nodes", ".items[*].status.nodeInfo.containerRuntimeVersion")
        return [version.partition(":")[0] for version in versions.split()]
