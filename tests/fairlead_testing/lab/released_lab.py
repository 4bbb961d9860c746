"""A lab that a released commit has created, for tests of upgrades and migrations."""

from __future__ import annotations

import json
import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from fairlead_cli.bringup.processes import start_detached
from fairlead_cli.lab import install, network, product_cli, settings
from fairlead_cli.lab.controller import process
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.images.image_source import ImageSource
from fairlead_cli.lab.names import AddonSet, Lab, PodRuntime
from fairlead_cli.lab.spec import prepare_spec
from fairlead_cli.system.shipped_files import ROOT
from fairlead_controller.api.dependencies import get_agent_image
from fairlead_testing.lab.cluster import COMPONENTS, LabCluster, get_container_ids
from fairlead_testing.lab.labs import UP_TIMEOUT_SECONDS, lab_command, run_bare_servers
from fairlead_testing.lab.workloads import eventually

RELEASED_AGENT = "fairlead/agent:0.1.0"
COMPONENTS_BY_RUNTIME = {"docker": "cri-dockerd", "containerd": "containerd"}
RELEASED_RUNTIME_TAGS = {"cri-dockerd": ("0.4.0", "0.4.0-1"), "containerd": ("2.4.3", "2.4.3-1")}
BUILD_TIMEOUT_SECONDS = 900.0


class MixedLab(LabCluster):
    """A lab created by a release. Its node has both the released and the current agent image."""

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab)
        self.expected_components = COMPONENTS - {"network-policies"}
        self.older_agent, self.newer_agent = RELEASED_AGENT, get_agent_image()
        built = json.loads(
            _run_command(product_cli.find_executable("fairlead"), "images", "build", "agent", "-o", "json")
        )
        docker.load_archive(self.node, Path(built[0]["archive"]), BUILD_TIMEOUT_SECONDS)
        assert self.older_agent != self.newer_agent

    def is_node_ready(self) -> bool:
        """Return True: the kubelet's health check already requires the node to be Ready."""
        return True

    def run_agent(self, image: str) -> None:
        """Replace the agent's container as in docs/reference/upgrade-fairlead.md, and wait until the agent connects."""
        run_command = (self.lab.directory / "servers" / f"{self.node}.agent").read_text("utf-8")
        assert self.older_agent in run_command
        before = self.newest_event()
        self.shell(self.node, f"docker rm -f fairlead-agent && {run_command.replace(self.older_agent, image)}")
        self.wait_for_event("node-connected", before)

    def recreate_cluster(self) -> dict[str, str]:
        """Delete the cluster with its data, create it again, and return the container ID of each component."""
        self.run("cluster", "delete", self.lab.name, "--yes", self.lab.name, "--destroy-data")
        since = self.server_time()
        self.run("apply", "-f", str(self.lab.directory / "spec/cluster.yaml"))
        containers = get_container_ids(self.wait_for_health())
        assert sorted(self.created_since(since)) == sorted(self.expected_components)
        return containers


def _run_command(*command: str | Path, cwd: Path = ROOT, timeout: float = BUILD_TIMEOUT_SECONDS) -> str:
    result = subprocess.run(command, cwd=cwd, capture_output=True, text=True, timeout=timeout, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


def install_release(commit: str, checkout: Path) -> Path:
    """Install a commit with its own virtual environment in `checkout`, and return the directory of its commands."""
    lookup = subprocess.run(
        ["git", "cat-file", "-e", f"{commit}^{{commit}}"], cwd=ROOT, capture_output=True, check=False
    )
    assert lookup.returncode == 0, f"This test runs the code of {commit}, and {ROOT} has no git history with it."
    _run_command("git", "archive", "--output", checkout / "code.tar", commit)
    _run_command("tar", "-xf", "code.tar", cwd=checkout)
    _run_command("deploy/environment.sh", ".venv", cwd=checkout)
    return checkout / ".venv/bin"


@contextmanager
def run_released_lab(name: str, programs: Path) -> Iterator[MixedLab]:
    """Run a lab that a release's `lab up` creates. The first run compiles that release's images."""
    try:
        _run_command(programs / "fairlead", "lab", "up", "--name", name, "--servers", "1", timeout=UP_TIMEOUT_SECONDS)
        yield MixedLab(Lab(name, 1))
    finally:
        lab_command("down", "--name", name)


@contextmanager
def run_released_fleet(
    name: str, programs: Path, count: int = 1, runtime: PodRuntime = PodRuntime.DOCKER
) -> Iterator[MixedLab]:
    """Run a cluster without add-ons that a release's controller, agent and CLI create.

    The servers have the current component images, so nothing is compiled.
    """
    with run_bare_servers(Lab(name, count), runtime=runtime) as servers:
        lab, host = servers.lab, network.require_addresses(servers.lab).host
        # Building the current agent deletes other agent images from the cache, so the release's is built afterward.
        [agent] = json.loads(_run_command(programs / "fairlead", "images", "build", "agent", "-o", "json"))
        component = COMPONENTS_BY_RUNTIME[runtime]
        [built] = ImageSource().build([component], print)
        for node in lab.nodes:
            docker.load_archive(node, Path(agent["archive"]), BUILD_TIMEOUT_SECONDS)
            for tag in RELEASED_RUNTIME_TAGS[component]:
                servers.shell(node, f"docker tag {built.images[0]} fairlead/{component}:{tag}")

        process.stop_controller(lab)
        shutil.rmtree(lab.controller_data)
        lab.context.unlink()
        controller, data = programs / "fairlead-controller", ("--data", lab.controller_data)
        _run_command(controller, "init", *data, "--address", str(host), "--context-file", lab.context)
        start_detached([controller, "serve", *data, "--listen", str(host)], process.get_log_path(lab))
        eventually(lambda: process.is_listening(host, process.FLEET_PORT), "the released controller is listening")

        for node in lab.nodes:
            install.ensure_agent(lab, node, agent["images"][0], set())
        settings.save_addons(lab, AddonSet.NONE)
        fairlead = (programs / "fairlead", "--context", name)
        _run_command(*fairlead, "apply", "-f", prepare_spec(lab))
        _run_command(*fairlead, "kubeconfig", name, "--static", "--out", lab.kubeconfig)
        mixed = MixedLab(lab)
        mixed.expected_components = mixed.expected_components - {"cri-dockerd"} | {component}
        yield mixed
