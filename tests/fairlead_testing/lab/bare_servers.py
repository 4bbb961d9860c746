"""Lab servers with Docker and images but without an agent, which a test joins as the documentation describes.

A `HostCondition` is a host configuration to test. `verify_condition` checks that pods communicate on such hosts, or
that a preflight check reports the condition before any change and that its remedy works.
"""

from __future__ import annotations

import json
import os
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from functools import partial
from typing import Any

from rich.console import Console

from fairlead_cli.bringup.processes import CommandResult
from fairlead_cli.bringup.progress import create_display
from fairlead_cli.bringup.steps import run_steps
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab import bringup, down, install, network, product_cli, servers, settings
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.images.image_source import ImageSource
from fairlead_cli.lab.names import AddonSet, DockerVersion, Lab, PodRuntime
from fairlead_cli.lab.spec import prepare_spec
from fairlead_cli.lab.walkthrough import Kubectl, wait_for_service_account
from fairlead_testing.lab.workloads import extend_spec

NGINX_GREETING = "Welcome to nginx!"
CONNECTED_LOG_LINE = "connected to the controller (session"
BOOT_TIMEOUT_SECONDS = 60.0
COMMAND_TIMEOUT_SECONDS = 60.0
APPLY_TIMEOUT_SECONDS = 300.0
SKIPPED_STEPS = ("cluster", "components", "pod")
HTTP_GET_SCRIPT = """\
exec 3<>/dev/tcp/{host}/{port} && printf 'GET / HTTP/1.0\\r\\n\\r\\n' >&3 && timeout 5 cat <&3"""


@dataclass(frozen=True)
class HostCondition:
    """A host configuration to test, which `script` sets up as root on the servers numbered in `on`.

    `check` is the preflight check that reports it, or "" if it works as is. `refused` means that the finding is an
    error, so `apply` fails. `remedy` is the script that fixes it. If that is empty, the command quoted in the finding
    is used.
    """

    name: str
    script: str
    check: str = ""
    remedy: str = ""
    refused: bool = True
    on: tuple[int, ...] = (1, 2)


class BareServers:
    """A lab's servers, controller and registry, where the test decides which servers join and when."""

    def __init__(self, lab: Lab) -> None:
        self.lab, self.nodes = lab, lab.nodes
        self.kubectl = Kubectl(lab)

    # Servers

    def shell(self, node: str, script: str, timeout: float = 120) -> str:
        """Run a script through the standard input of a root shell on a server, and return its output."""
        result = docker.try_run("exec", "-i", node, "sh", "-e", timeout=timeout, stdin=script)
        assert result.ok, f"{node}: {result.output}{result.errors}"
        return result.output

    def boot(self, *nodes: str) -> None:
        """Reboot the given servers, or all of them. This resets kernel settings and firewall rules."""
        for node in nodes or self.nodes:
            docker.run("restart", "--time", "25", node, timeout=BOOT_TIMEOUT_SECONDS)
        for node in nodes or self.nodes:
            up, log = partial(servers.get_engine_version, node), partial(docker.read_logs, node)
            wait_until(up, description=f"Docker on {node} responds", timeout=BOOT_TIMEOUT_SECONDS, advice=log)

    def destroy_server(self, node: str) -> None:
        """Delete a server with its volumes, and wait until the controller notices."""
        docker.run("rm", "--force", "--volumes", node, timeout=BOOT_TIMEOUT_SECONDS)
        docker.run("volume", "rm", "--force", *self.lab.get_volumes(node), timeout=BOOT_TIMEOUT_SECONDS)
        wait_until(
            lambda: not self.is_agent_connected(node),
            description=f"the agent on {node} is disconnected",
            timeout=BOOT_TIMEOUT_SECONDS,
            advice=lambda: "",
        )

    def recreate_destroyed_servers(self) -> None:
        """Create new servers with the names and addresses of the destroyed ones."""
        _create_missing_servers(self.lab)

    def address(self, node: str) -> str:
        return str(network.require_addresses(self.lab).get_server_address(self.nodes.index(node)))

    def join(self, *nodes: str, options: str = "") -> None:
        """Run the join command from `fairlead token create` with extra agent `options`, and wait for the nodes.

        A server that is already a node gets a new agent container and remains the same node.
        """
        for node in nodes or self.nodes:
            command = self.json("token", "create", "--cluster", self.lab.name)["command"]
            self.shell(node, f"docker rm --force fairlead-agent 2>/dev/null\n{command} {options}\n")
        for node in nodes or self.nodes:
            joined, log = partial(self._has_joined, node), partial(install.read_agent_log, node)
            wait_until(joined, description=f"{node} has joined", timeout=BOOT_TIMEOUT_SECONDS, advice=log, period=0.5)

    def _has_joined(self, node: str) -> bool:
        """Return whether the new agent has connected.

        The old agent counts as connected until it misses three heartbeats.
        """
        return (
            self.is_agent_connected(node)
            and docker.run_on_node(node, f"docker logs fairlead-agent 2>&1 | grep -qF '{CONNECTED_LOG_LINE}'").ok
        )

    def is_agent_connected(self, node: str) -> bool:
        """Return whether a server's agent is connected to the controller."""
        return node in install.list_connected_nodes(self.lab)

    # Fleet

    def fairlead(self, *args: str, timeout: float | None = None) -> CommandResult:
        """Run a `fairlead` command and return its result."""
        return product_cli.try_fairlead(self.lab, *args, timeout=timeout or COMMAND_TIMEOUT_SECONDS)

    def json(self, *args: str, timeout: float | None = None) -> Any:
        """Run a `fairlead` command with `-o json` and return the parsed output, regardless of the exit code."""
        result = self.fairlead(*args, "-o", "json", timeout=timeout)
        assert result.output, result.errors
        return json.loads(result.output)

    def findings(self, node: str = "") -> dict[str, str]:
        """Run `fairlead node check` and return the remedy of each finding, by check name."""
        checks = self.json("node", "check", *([node] if node else []), timeout=APPLY_TIMEOUT_SECONDS)
        return {finding["check"]: finding["cure"] for check in checks for finding in check["findings"]}

    def apply(self, extra_yaml: str = "", timeout: float = APPLY_TIMEOUT_SECONDS) -> CommandResult:
        """Apply the lab's spec with `extra_yaml` merged into its `spec` section."""
        path = prepare_spec(self.lab).with_name("tried.yaml")
        path.write_text(extend_spec(prepare_spec(self.lab).read_text("utf-8"), extra_yaml), "utf-8")
        result = self.fairlead("apply", "-f", str(path), timeout=timeout)
        if result.ok:
            self.fairlead("kubeconfig", self.lab.name, "--out", str(self.lab.kubeconfig))
        return result

    def replace_failed_node(self, node: str) -> None:
        """Run `fairlead node replace`, which is refused in the controller's first minute."""

        def try_replacement() -> bool:
            result = self.fairlead("node", "replace", node, "--yes", node, timeout=APPLY_TIMEOUT_SECONDS)
            assert result.ok or "may still reconnect" in result.errors, result.output + result.errors
            return result.ok

        wait_until(try_replacement, description=f"{node} can be replaced", timeout=90, advice=lambda: "", period=3)

    def delete_cluster(self, timeout: float = APPLY_TIMEOUT_SECONDS) -> None:
        """Delete the cluster and its data, if a cluster exists."""
        if self.json("cluster", "ls"):
            name = self.lab.name
            args = ("cluster", "delete", name, "--yes", name, "--destroy-data")
            result = self.fairlead(*args, timeout=timeout)
            assert result.ok, result.output + result.errors

    # Pods

    @contextmanager
    def pods(self, seconds: int = 120) -> Iterator[dict[str, str]]:
        """Run an nginx pod on each server and yield the pod IP addresses by node."""
        wait_for_service_account(self.kubectl)
        for node in self.nodes:
            self.kubectl("create", "-f", "-", stdin=json.dumps(build_node_pod(node)))
        names = [f"pod/on-{node}" for node in self.nodes]
        self.kubectl("wait", "--for=condition=Ready", *names, f"--timeout={seconds}s", timeout=seconds + 10)
        path = "-o=jsonpath={.status.podIP}"
        yield {node: self.kubectl("get", "pod", f"on-{node}", path) for node in self.nodes}
        self.kubectl("delete", *names, f"--timeout={seconds}s", timeout=seconds + 10)

    def find_broken_connections(self) -> list[str]:
        """Return the failing connections from pods to other pods, cluster DNS and the API server."""
        with self.pods() as addresses:
            pairs = [(node, other) for node in self.nodes for other in self.nodes]
            return [
                *(
                    f"{other} from {node}"
                    for node, other in pairs
                    if NGINX_GREETING not in self.fetch_from_pod(node, addresses[other])
                ),
                *(
                    f"DNS from {node}"
                    for node in self.nodes
                    if not self.run_in_node_pod(node, "getent hosts kubernetes")
                ),
                *(
                    f"the API server from {node}"
                    for node in self.nodes
                    if "open" not in self.run_in_node_pod(node, APISERVER_CONNECT_SCRIPT)
                ),
            ]

    def fetch_from_pod(self, node: str, host: str, port: int = 80) -> str:
        """Send an HTTP request from a server's pod and return the response."""
        return self.run_in_node_pod(node, HTTP_GET_SCRIPT.format(host=host, port=port))

    def run_in_node_pod(self, node: str, script: str) -> str:
        """Run a script in a server's pod and return its output, which is empty on failure or timeout."""
        args = ["exec", "-i", f"on-{node}", "--", "timeout", "8", "bash"]
        return self.kubectl.try_run(*args, stdin=script, timeout=30).output

    # Host conditions

    def verify_condition(self, condition: HostCondition) -> None:
        """Set up a host condition, join the servers, apply the remedy if needed and check that pods communicate."""
        nodes = [self.nodes[number - 1] for number in condition.on]
        self.boot()
        for node in nodes:
            self.shell(node, condition.script)
        self.join()
        if condition.check:
            assert condition.check in self.findings(), f"no preflight check reports it: {self.findings()}"
            if condition.refused:
                refused = self.apply()
                assert not refused.ok, "apply ignored a preflight error"
                assert f"[{condition.check}]" in refused.errors + refused.output
                assert self.json("cluster", "ls") == [], "a cluster was created"
            for node in nodes:
                self.shell(node, condition.remedy or self.findings(node)[condition.check].split("`")[1])
            assert condition.check not in self.findings(), "the suggested fix did not work"
        result = self.apply()
        assert result.ok, result.output + result.errors
        assert self.find_broken_connections() == []
        [state] = [cluster["state"] for cluster in self.json("status")["clusters"]]
        assert state == "ready"
        self.delete_cluster()


APISERVER_CONNECT_SCRIPT = "exec 3<>/dev/tcp/kubernetes.default/443 && echo open"


def build_node_pod(node: str) -> dict[str, object]:
    """Build an nginx pod that is pinned to a node and tolerates all taints."""
    return {
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": f"on-{node}"},
        "spec": {
            "nodeSelector": {"kubernetes.io/hostname": node},
            "tolerations": [{"operator": "Exists"}],
            "containers": [{"name": "nginx", "image": "nginx"}],
        },
    }


def _create_missing_servers(lab: Lab) -> None:
    """Create the lab's missing servers and controller, without agents or a cluster."""
    skipped: Sequence[str] = (*SKIPPED_STEPS, *(f"agent {node}" for node in lab.nodes))
    steps = [step for step in bringup.build_steps(lab, ImageSource(lab.kubernetes)) if step.name not in skipped]
    with create_display(Console(quiet=True), steps) as display:
        run_steps(steps, display)


@contextmanager
def run_bare_servers(
    name: str,
    count: int = 2,
    docker: DockerVersion | None = None,
    runtime: PodRuntime = PodRuntime.DOCKER,
    is_dual_stack: bool = False,
) -> Iterator[BareServers]:
    """Run servers and a controller for the duration of the block.

    Without `docker`, the servers get the same Docker version as with `fairlead lab up`.
    """
    lab = Lab(
        name, count, docker=docker or DockerVersion(os.environ.get("FAIRLEAD_LAB_DOCKER") or DockerVersion.DEBIAN)
    )
    down.remove_lab(lab)
    settings.save_addons(lab, AddonSet.BASIC)
    settings.save_runtime(lab, runtime)
    if is_dual_stack:
        settings.enable_dual_stack(lab)
    try:
        _create_missing_servers(lab)
        assert {str(servers.get_engine_version(node)).partition(".")[0] for node in lab.nodes} == {lab.docker}
        yield BareServers(lab)
    finally:
        down.remove_lab(lab)
