"""Follows the manual installation and removal on a bare server that runs both the controller and a cluster."""

from __future__ import annotations

import asyncio
import json
import os
import re
import subprocess
import textwrap
from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from rich.console import Console

from fairlead_cli.bringup.progress import create_display
from fairlead_cli.bringup.steps import run_steps
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.lab import bringup, down, network, product_cli
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab
from fairlead_cli.lab.spec import prepare_spec
from fairlead_controller.api.dependencies import get_agent_image
from fairlead_controller.web.pages import PATHS
from fairlead_testing.controller.browser import open_dashboard, run_web_command, wait_until_live
from fairlead_testing.lab.workloads import eventually

GUIDE = Path(__file__).parents[2] / "docs/reference/manual-installation.md"
UNINSTALL_BLOCKS = (
    "docker rm --force fairlead-agent",
    "rm -rf /etc/docker/certs.d",
    "rm -rf /opt/local-path-provisioner",
    "docker rm --force fairlead-controller",
    "rm -rf /var/lib/fairlead-controller",
    "docker images -q",
    "docker image prune",
)
"""The start of each server-side block of the manual removal, in order. Lab servers have no systemd units."""
DATA_DIRECTORIES = (
    "/etc/docker/certs.d",
    "/etc/kubernetes",
    "/opt/local-path-provisioner",
    "/root/.config/fairlead/contexts",
    "/run/fairlead",
    "/var/lib/etcd",
    "/var/lib/fairlead",
    "/var/lib/fairlead-controller",
    "/var/lib/kubelet",
)
LAB = Lab("own", servers=1)
NODE = LAB.nodes[0]
SKIPPED_STEPS = {
    "controller",
    f"agent image {NODE}",
    f"agent {NODE}",
    "kubectl",
    "cluster",
    "components",
    "pod",
}
AGENT_IMAGE = get_agent_image()
CONTROLLER = "fairlead-controller"


def read_guide_block(start: str, address: str) -> str:
    """Return the guide's shell block that begins with `start`, with the example IP address replaced by `address`."""
    text = GUIDE.read_text(encoding="utf-8").replace("192.0.2.10", address)
    blocks = map(textwrap.dedent, re.findall(r"```sh\n(.*?)```", text, re.DOTALL))
    [block] = [block for block in blocks if block.startswith(start)]
    return block


class GuideServer:
    """A bare server, and a user on this machine who has the context that `init` wrote on that server."""

    def __init__(self, config_dir: Path) -> None:
        self.address = str(network.require_addresses(LAB).get_server_address(0))
        self.config = config_dir

    def shell(self, script: str, timeout: float = 120) -> str:
        """Run a script as root on the server and return its output. The script goes to stdin, like pasted text."""
        result = docker.try_run("exec", "-i", NODE, "sh", "-e", timeout=timeout, stdin=script)
        assert result.ok, result.errors
        return result.output

    def fairlead(self, *args: str, timeout: float = 300) -> str:
        command, env = (
            [str(product_cli.find_executable("fairlead")), *args],
            {**os.environ, "FAIRLEAD_CONFIG": str(self.config)},
        )
        result = subprocess.run(command, capture_output=True, text=True, timeout=timeout, check=False, env=env)
        assert result.returncode == 0, result.stdout + result.stderr
        return result.stdout

    def is_controller_reachable(self) -> bool:
        """Return whether the controller responds to the user."""
        env = {**os.environ, "FAIRLEAD_CONFIG": str(self.config)}
        command = [str(product_cli.find_executable("fairlead")), "fleet", "show"]
        return subprocess.run(command, capture_output=True, timeout=60, check=False, env=env).returncode == 0

    def json(self, *args: str) -> Any:
        return json.loads(self.fairlead(*args, "-o", "json"))

    def copy_context(self) -> None:
        """Copy the context from the server's root account to the user, and select it."""
        context_file = self.config / "contexts" / "own.json"
        context_file.parent.mkdir(parents=True)
        context_file.write_text(self.shell("cat ~/.config/fairlead/contexts/*.json"))
        context_file.chmod(0o600)
        self.fairlead("context", "use", "own")

    def containers(self) -> dict[str, tuple[str, str]]:
        """Return the ID and start time of each running container, by name."""
        container_ids = self.shell("docker ps -q").split()
        containers = json.loads(self.shell(f"docker inspect {' '.join(container_ids)}")) if container_ids else []
        return {
            container["Name"].lstrip("/"): (container["Id"], container["State"]["StartedAt"])
            for container in containers
        }


@pytest.fixture
def server(tmp_path: Path) -> Iterator[GuideServer]:
    """A server with only Docker and images. The agent's image is not among them."""
    down.remove_lab(LAB)
    steps = [step for step in bringup.build_steps(LAB) if step.name not in SKIPPED_STEPS]
    with create_display(Console(quiet=True), steps) as display:
        run_steps(steps, display)
    docker.try_run("exec", NODE, "docker", "rmi", AGENT_IMAGE)  # a server can start with shared, unpacked images
    [controller] = ImageBuilder().build(["controller"]).values()
    docker.load_archive(NODE, controller.archive, 300.0)
    yield GuideServer(tmp_path / "config")
    down.remove_lab(LAB)


async def visit_dashboard_pages() -> None:
    """Load each dashboard page.

    The controller's image must serve everything, because the server has no default route.
    """
    async with run_web_command("own") as link, open_dashboard(link) as page:
        for path in PATHS:
            assert (await page.goto(path.format(name=NODE if "nodes" in path else LAB.name))).status == 200
            await wait_until_live(page)


def uninstall(server: GuideServer) -> None:
    """Run the server-side commands of the manual removal.

    Some data directories of a lab server are mount points. As the guide says, `rm` empties them and reports an error.
    """
    for start in UNINSTALL_BLOCKS:
        script = read_guide_block(start, server.address)
        result = docker.try_run("exec", "-i", NODE, "sh", timeout=300, stdin=script)
        errors = [line for line in result.errors.splitlines() if not re.fullmatch(r"rm: .* resource busy", line)]
        assert errors == [], script


def test_a_controller_in_a_container_manages_the_server_that_it_runs_on(server: GuideServer, monkeypatch) -> None:
    server.shell(read_guide_block("mkdir -p ~/.config/fairlead\ndocker run --rm", server.address))
    server.shell(read_guide_block("docker run -d --name fairlead-controller", server.address))
    server.copy_context()
    eventually(server.is_controller_reachable, "the controller responds")
    ImageBuilder().load(["agent"])
    server.fairlead("images", "push", AGENT_IMAGE)
    docker.try_run("rmi", AGENT_IMAGE)
    assert AGENT_IMAGE not in server.shell("docker images --format '{{.Repository}}:{{.Tag}}'")
    server.shell(server.json("token", "create", "--cluster", LAB.name)["command"])
    eventually(lambda: [node["state"] for node in server.json("node", "ls")] == ["reachable"], "the server has joined")
    before = server.containers()
    assert set(before) == {CONTROLLER, "fairlead-agent"}

    server.fairlead("apply", "-f", str(prepare_spec(LAB)), timeout=600)
    running = server.containers()
    assert {"fairlead-etcd", "fairlead-kubelet", CONTROLLER} <= set(running)
    [node] = server.json("node", "ls")
    assert node["orphans"] == [], "the controller is not an orphaned container"

    monkeypatch.setenv("FAIRLEAD_CONFIG", str(server.config))
    default_route = server.shell("ip route show default").splitlines()[0]
    server.shell(f"ip route del {default_route}")
    asyncio.run(visit_dashboard_pages())
    assert "fairlead_agent_memory_bytes{" in server.fairlead("metrics", "show")
    server.shell(f"ip route add {default_route}")
    [request] = {
        line["request"]
        for line in map(json.loads, server.fairlead("audit", "ls", "-o", "json").splitlines())
        if line["method"] == "ApplyCluster"
    }
    assert request in server.shell(f"docker logs {CONTROLLER} 2>&1")
    assert "etcd" in server.shell(f"docker logs fairlead-agent 2>&1 | grep request={request}")

    server.fairlead("cluster", "delete", LAB.name, "--yes", LAB.name, "--destroy-data", timeout=600)
    assert server.containers() == before
    assert server.json("cluster", "ls") == []
    assert server.json("fleet", "show")["connected_nodes"] == 1
    assert "fairlead.db" in server.shell("ls /var/lib/fairlead-controller")

    server.fairlead("node", "remove", NODE, "--yes", NODE)
    assert server.json("node", "ls") == []
    uninstall(server)
    assert server.shell("docker ps -aq; docker images -q; docker volume ls -q --filter name=fairlead").split() == []
    assert server.shell(f"find {' '.join(DATA_DIRECTORIES)} -type f 2>/dev/null || true").split() == []
