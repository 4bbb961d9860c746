"""A new user's first steps on the lab: the sample pod and everyday Docker commands."""

from __future__ import annotations

import json
from collections.abc import Iterator

import pytest

from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.labs import lab_command

CONTAINER = "quick-start"
IMAGE = "fairlead/kubelet:v1.37.2"  # every node has this image, and it contains a shell
SCRIPT = "trap 'exit 0' TERM; echo started; while :; do sleep 0.1; done"


@pytest.fixture
def worker(lab: LabCluster) -> Iterator[str]:
    """The name of a worker node. The test's container is removed from it afterward."""
    node = lab.nodes[-1]
    yield node
    lab.shell(node, f"docker rm --force {CONTAINER}")


def test_the_sample_pod_is_created_changed_and_deleted(lab: LabCluster) -> None:
    """`fairlead lab walk` does this with kubectl and nginx-test-pod.yaml."""
    result = lab_command("walk")
    assert result.returncode == 0, result.stdout + result.stderr
    assert "nginx-test" not in lab.kubectl("get", "pods", "--output=name")


def test_everyday_docker_commands_manage_a_container_on_a_node(lab: LabCluster, worker: str) -> None:
    def docker(command: str, *args: str) -> str:
        result = lab.fairlead("docker", command, "--node", worker, *args)
        assert result.ok, result.errors
        return result.output.strip()

    container_id = docker(
        "run", "-d", "--name", CONTAINER, "-e", "WORD=hello", "--entrypoint", "sh", IMAGE, "-c", SCRIPT
    )
    assert lab.shell(worker, f"docker ps -q --no-trunc -f name=^{CONTAINER}$").strip() == container_id
    assert docker("ps", "-f", f"name=^{CONTAINER}$", "--format", "{{.Names}}") == CONTAINER
    assert IMAGE in docker("images", "--format", "{{.Repository}}:{{.Tag}}").splitlines()
    assert docker("exec", CONTAINER, "sh", "-c", "echo $WORD") == "hello"
    assert docker("stop", CONTAINER) == CONTAINER
    assert docker("logs", CONTAINER) == "started"
    assert json.loads(docker("inspect", CONTAINER))[0]["State"]["Status"] == "exited"
    assert docker("rm", CONTAINER) == CONTAINER
    assert lab.shell(worker, f"docker ps -aq -f name=^{CONTAINER}$").strip() == ""
