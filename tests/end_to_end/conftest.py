"""The labs that the end-to-end tests share. `fairlead lab up` reuses a lab that is already running."""

from __future__ import annotations

import json
import re
import subprocess
from collections.abc import Iterator, Mapping
from typing import Any

import pytest

from fairlead_cli.bringup.processes import CommandResult, run_checked
from fairlead_cli.lab import product_cli
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab
from fairlead_cli.lab.walkthrough import Kubectl
from fairlead_testing.images.engine_image import get_docker_socket
from fairlead_testing.lab.installed_cluster import InstalledCluster, install_from_bundle
from fairlead_testing.lab.pod_runtime import RUNTIME_COMPONENT

UP_TIMEOUT_SECONDS = 2400.0  # with an empty cache, most of this time compiles Kubernetes
CONTROL_PLANE_COMPONENTS = ("etcd", "kube-apiserver", "kube-controller-manager", "kube-scheduler")
NODE_COMPONENTS = ("api-proxy", "coredns", RUNTIME_COMPONENT, "flannel", "kube-proxy", "kubelet", "network-policies")


def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Extend short timeouts, because any test can be the one that waits for a lab to start."""
    minimum = UP_TIMEOUT_SECONDS + 300
    for item in items:
        marker = item.get_closest_marker("timeout")
        if "end_to_end" in item.path.parts and (marker is None or marker.args[0] < minimum):
            item.add_marker(pytest.mark.timeout(minimum), append=False)


def push_images(lab: RunningLab, images: Mapping[str, str]) -> None:
    """Build images on this machine and push them to the lab's fleet. `images` maps recipe names to references."""
    for recipe, image in images.items():
        args = ["images", "build", recipe, "--engine", f"unix://{get_docker_socket()}"]
        run_checked([str(product_cli.find_executable("fairlead")), *args], timeout=600, advice="See the output above")
        result = lab.fairlead("images", "push", image, timeout=120)
        assert result.ok, result.errors


def list_pull_sources(agent_log: str, image: str) -> list[str]:
    """Return the address of the fleet registry or seed for each pull of an image or its builds in an agent's log."""
    return re.findall(rf"pulled {re.escape(image)}(?:-build\.\w+)? from fleet registry (\S+)", agent_log)


def lab_command(*args: str, timeout: float = UP_TIMEOUT_SECONDS) -> subprocess.CompletedProcess[str]:
    """Run a `fairlead lab` command in a subprocess."""
    return subprocess.run(
        [product_cli.find_executable("fairlead"), "lab", *args],
        capture_output=True,
        text=True,
        timeout=timeout,
        check=False,
    )


class RunningLab:
    """Runs commands against a lab. `node` is the name of its control plane node."""

    def __init__(self, lab: Lab) -> None:
        self.lab = lab
        self.node = lab.nodes[0]
        self.kubectl = Kubectl(lab)

    def get(self, *args: str) -> Any:
        """Return the parsed output of `kubectl get ARGS -o json`."""
        return json.loads(self.kubectl("get", *args, "-o", "json"))

    def on_server(self, script: str, timeout: float = 60, node: str = "") -> str:
        """Run a shell script on a node, assert that it succeeds, and return its output."""
        result = docker.run_on_node(node or self.node, script, timeout=timeout)
        assert result.ok, result.errors
        return result.output

    def containers(self, node: str = "") -> list[dict[str, Any]]:
        """Return `docker inspect` for every container on a node, ignoring any that is removed during the call."""
        script = "docker inspect $(docker ps -aq) 2>/dev/null; true"
        containers: list[dict[str, Any]] = json.loads(self.on_server(script, node=node))
        return containers

    def find_pod_process(self, name: str, namespace: str = "default") -> int:
        """Return the lowest PID in a pod's first container, as its node sees it. This works with either runtime."""
        pod = self.get("pod", name, f"--namespace={namespace}")
        container_id = pod["status"]["containerStatuses"][0]["containerID"].partition("://")[2]
        paths = self.on_server(f"grep -ls {container_id} /proc/[0-9]*/cgroup; true", node=pod["spec"]["nodeName"])
        assert paths, f"pod {name} has no process"
        return min(int(path.split("/")[2]) for path in paths.split())

    def components(self, node: str) -> list[str]:
        """Return the component name of each running component container on a node, sorted."""
        running = [container for container in self.containers(node) if container["State"]["Running"]]
        label_sets = [container["Config"]["Labels"] for container in running]
        return sorted(labels["fairlead.component"] for labels in label_sets if "fairlead.component" in labels)

    def fairlead(self, *args: str, timeout: float = 60) -> CommandResult:
        """Run a `fairlead` command against the lab and return its result, even if it fails."""
        return product_cli.try_fairlead(self.lab, *args, timeout=timeout)

    def component(self, name: str) -> dict[str, Any]:
        """Return the only running container of a component on the control plane node."""
        [match] = [
            container
            for container in self.containers()
            if container["Config"]["Labels"].get("fairlead.component") == name and container["State"]["Running"]
        ]
        return match


@pytest.fixture(scope="session")
def lab() -> RunningLab:
    """The default three-node lab. It keeps running after the session, so that the next run can reuse it."""
    result = lab_command("up")
    assert result.returncode == 0, result.stdout + result.stderr
    return RunningLab(Lab())


@pytest.fixture(scope="session")
def docker_lab() -> Iterator[RunningLab]:
    """A two-node lab for the `fairlead docker` tests, removed at the end of the session."""
    running_lab = RunningLab(Lab("docker", 2))
    result = lab_command("up", "--name", "docker", "--servers", "2", "--addons", "none")
    assert result.returncode == 0, result.stdout + result.stderr
    yield running_lab
    lab_command("down", "--name", "docker")


@pytest.fixture(scope="session")
def installed() -> Iterator[InstalledCluster]:
    """One server with systemd and ufw after `fairlead install`, removed at the end of the session."""
    with install_from_bundle(Lab("installed", 1)) as cluster:
        yield cluster


@pytest.fixture
def pod(lab: RunningLab) -> Iterator[str]:
    """The name of a running nginx pod, deleted after the test."""
    name = "tested"
    lab.kubectl("delete", "pod", name, "--ignore-not-found", "--timeout=60s", timeout=70)
    lab.kubectl("run", name, "--image=nginx", "--port=80", f"--labels=app={name}")
    lab.kubectl("wait", "--for=condition=Ready", f"pod/{name}", "--timeout=60s", timeout=70)
    yield name
    lab.kubectl("delete", "pod", name, "--timeout=60s", timeout=70)


@pytest.fixture
def failure_report(request: pytest.FixtureRequest, lab: RunningLab) -> Iterator[None]:
    """Print the cluster's state after a failed test, for a module whose own `lab` is removed afterward."""
    failures = request.session.testsfailed
    yield
    if request.session.testsfailed > failures:
        print(lab.fairlead("status").output)
        for command in ("get nodes,pods,services -A -o wide", "events -A --types=Warning"):
            print(lab.kubectl.try_run(*command.split()).output)
        for node in lab.lab.nodes:
            script = "hostname; ip route; ip -6 route; docker logs --tail 20 fairlead-agent 2>&1"
            print(docker.run_on_node(node, f"{script}; tail -n 20 /var/log/containers/*_kube-system_*").output)
