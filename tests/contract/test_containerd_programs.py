"""containerd's image tests a new runc with a real container, before it replaces the host's copy."""

import subprocess

import pytest

from fairlead_agent.machine.exit_reason import extract_exit_reason, is_same_reason, is_transient
from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.lab.host import docker
from fairlead_wire.protocol.pod_runtimes import CONTAINERD_HOME

pytestmark = [pytest.mark.engine, pytest.mark.root]

PATCH = "echo >>/programs/bin/runc"
BREAK = """printf '#!/bin/sh\\n[ "$1" = --version ]\\n' >/programs/bin/runc"""


@pytest.fixture(scope="module")
def image():
    built = ImageBuilder(source="source").build(["containerd"])["containerd"]
    docker.run("load", "--input", str(built.archive))
    return built.images[0]


@pytest.mark.parametrize(
    ("old", "new", "is_replaced"),
    [
        pytest.param("true", PATCH, True, id="working-patch"),
        pytest.param("true", BREAK, False, id="only-prints-its-version"),
        pytest.param(BREAK, f"{BREAK}; {PATCH}", True, id="host-cannot-run-the-test"),
    ],
)
def test_runc_is_replaced_unless_only_the_installed_one_works(image, tmp_path, old, new, is_replaced):
    def install_programs(change):
        script = f"{change}; sed '/^install_programs$/q' /usr/local/bin/run-containerd >/install; sh /install"
        options = ["--rm", "--privileged", "--cgroupns=host", "--network=none", f"-v={tmp_path}:{CONTAINERD_HOME}"]
        command = ["docker", "run", *options, "--entrypoint=sh", image, "-c", script]
        return subprocess.run(command, capture_output=True, text=True, timeout=120, check=False)

    assert install_programs(old).returncode == 0
    installed = (tmp_path / "bin/runc").read_bytes()
    has_succeeded = install_programs(new).returncode == 0
    assert (has_succeeded, (tmp_path / "bin/runc").read_bytes() != installed) == (is_replaced, is_replaced)
    if not is_replaced:  # Otherwise, the agent would wait for the start timeout, and the node would become NotReady.
        first, second = (extract_exit_reason(install_programs(new).stderr) for _ in range(2))
        assert (bool(first), is_same_reason(first, second), is_transient(first)) == (True, True, False)
