"""Images for the other architecture are cross-built, and run under QEMU's user-mode emulation."""

from __future__ import annotations

import json
import subprocess

import pytest

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.builder.host_tools import BINFMT_DIRECTORY
from fairlead_cli.builder.variant import detect_architecture
from fairlead_cli.images import archive
from fairlead_cli.lab import install
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.cluster import get_container_ids
from fairlead_testing.lab.labs import run_lab
from fairlead_testing.lab.workloads import eventually
from fairlead_wire.images.platforms import KERNEL_ARCHITECTURES

NAME = "emulated"
PLATFORM = "linux/arm64" if detect_architecture() == "amd64" else "linux/amd64"
TIMEOUT_SECONDS = 1800.0
COMMANDS = {
    "pause": ("/pause -v", "pause.c"),
    "busybox": ("uname -m", KERNEL_ARCHITECTURES[PLATFORM]),
    "api-proxy": ("haproxy -v", KERNEL_ARCHITECTURES[PLATFORM]),
    "keepalived": ("keepalived --version", "Keepalived v"),
    "registry": ("registry --version", "distribution"),
    "agent": ("uname -m", KERNEL_ARCHITECTURES[PLATFORM]),
}
"""A command for each image, and text that it must print."""
pytestmark = pytest.mark.timeout(TIMEOUT_SECONDS)


@pytest.fixture(scope="module")
def images():
    if not (BINFMT_DIRECTORY / f"qemu-{KERNEL_ARCHITECTURES[PLATFORM]}").exists():
        # The fix that the builder's error message gives.
        script = "apt-get install -y -qq qemu-user-static binfmt-support && update-binfmts --enable"
        subprocess.run(["sh", "-c", f"apt-get update -qq && {script}"], check=True, timeout=TIMEOUT_SECONDS)
    return ImageBuilder(platform=PLATFORM).build(COMMANDS)


@pytest.fixture(scope="module")
def lab(images, tmp_path_factory):
    """A one-node lab whose server has the cross-built images as emulated/NAME:1."""
    renamed = [
        archive.Image(image.config, image.layers, (f"emulated/{name}:1",))
        for name, built in images.items()
        for image in archive.read_images_in_place(built.archive)
    ]
    path = tmp_path_factory.mktemp("emulated") / "images.tar"
    archive.write_archive(renamed, path)
    with run_lab(Lab(NAME, 1), "--addons=basic") as cluster:
        docker.load_archive(cluster.node, path, TIMEOUT_SECONDS)
        yield cluster


@pytest.mark.parametrize("name", COMMANDS)
def test_image_has_the_platform_and_its_program_runs(lab, name):
    command, expected = COMMANDS[name]
    program, argument = command.split()
    image = f"emulated/{name}:1"
    assert (
        lab.shell(lab.node, f"docker inspect --format '{{{{.Os}}}}/{{{{.Architecture}}}}' {image}").strip() == PLATFORM
    )
    assert expected in lab.shell(
        lab.node, f"docker run --rm --network none --entrypoint {program} {image} {argument} 2>&1"
    )


def test_emulated_agent_manages_the_node_and_rejects_images_of_another_platform(lab):
    """The emulated agent regards its node as the other architecture, so it cannot restart a native component."""
    before = get_container_ids(lab.wait_for_health())
    lab.shell(lab.node, f"docker rm --force {install.AGENT_CONTAINER} fairlead-coredns")
    eventually(lambda: not lab.is_agent_connected(lab.node), "the controller notices that the agent is gone")
    install.start_agent(lab.lab, lab.node, "emulated/agent:1", set())
    eventually(lambda: lab.list_unhealthy() == ["coredns"], "the agent reports the missing component", 300)
    eventually(lambda: PLATFORM in json.dumps(lab.get_cluster()["concerns"]), "a concern names the node's platform")
    del before["coredns"]
    assert get_container_ids(lab.runs()) == before
    machine = lab.run("docker", "run", "--node", lab.node, "--rm", "emulated/busybox:1", "uname", "-m")
    assert machine.strip() == KERNEL_ARCHITECTURES[PLATFORM]
