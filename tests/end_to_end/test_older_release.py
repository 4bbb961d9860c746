"""Runs released commits together with the current code on one node.

Clusters come up with either side upgraded, and upgrading either side replaces no container.
"""

from __future__ import annotations

import json
import subprocess
from collections.abc import Iterator
from pathlib import Path

import pytest

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.lab import product_cli
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab
from fairlead_cli.shipped_files import ROOT
from fairlead_controller.api.dependencies import get_agent_image
from fairlead_testing.lab.fault_lab import COMPONENTS, FaultLab, get_container_ids, run_lab_command
from fairlead_testing.lab.workloads import KubectlUser, apply_spec, build_pod, get_addon_states

NAME = "older"
RELEASED_AGENT = "fairlead/agent:0.1.0"
UP_TIMEOUT_SECONDS, DOWN_TIMEOUT_SECONDS, BUILD_TIMEOUT_SECONDS = 2400.0, 300.0, 900.0


class MixedLab(FaultLab):
    """A lab created by a release. Its node has both the released and the current agent image."""

    components = COMPONENTS - {"network-policies"}

    def __init__(self, lab: Lab) -> None:
        super().__init__(lab)
        self.older_agent, self.newer_agent = RELEASED_AGENT, get_agent_image()
        built = json.loads(
            _run_command(product_cli.find_executable("fairlead"), "images", "build", "agent", "-o", "json")
        )
        docker.load_archive(self.node, Path(built[0]["archive"]), BUILD_TIMEOUT_SECONDS)
        assert self.older_agent != self.newer_agent

    def is_ready(self) -> bool:
        """Return True: the kubelet's health check already requires the node to be Ready."""
        return True

    def run_agent(self, image: str) -> None:
        """Replace the agent's container as docs/guides/upgrades.md describes, and wait until the agent connects."""
        run_command = (self.lab.directory / "servers" / f"{self.node}.agent").read_text("utf-8")
        assert RELEASED_AGENT in run_command
        before = self.newest_event()
        self.on_server(f"docker rm -f fairlead-agent && {run_command.replace(RELEASED_AGENT, image)}")
        self.wait_for_event("node-connected", before)

    def recreate_cluster(self) -> dict[str, str]:
        """Delete the cluster with its data, create it again, and return the container ID of each component."""
        self.fairlead("cluster", "delete", NAME, "--yes", NAME, "--destroy-data", timeout=300)
        since = self.server_time()
        self.fairlead("apply", "-f", str(self.lab.directory / "spec/cluster.yaml"), timeout=600)
        containers = get_container_ids(self.wait_for_health())
        assert sorted(self.created_since(since)) == sorted(self.components)
        return containers


def _run_command(*command: str | Path, cwd: Path = ROOT, timeout: float = BUILD_TIMEOUT_SECONDS) -> str:
    result = subprocess.run(command, cwd=cwd, capture_output=True, text=True, timeout=timeout, check=False)
    assert result.returncode == 0, result.stdout + result.stderr
    return result.stdout


@pytest.fixture
def released(request: pytest.FixtureRequest, tmp_path: Path) -> Path:
    """A checkout of the commit in the parameter, with its own virtual environment."""
    commit = request.param
    lookup = subprocess.run(
        ["git", "cat-file", "-e", f"{commit}^{{commit}}"], cwd=ROOT, capture_output=True, check=False
    )
    assert lookup.returncode == 0, f"This test runs the code of {commit}, and {ROOT} has no git history with it."
    _run_command("git", "archive", "--output", tmp_path / "code.tar", commit)
    _run_command("tar", "-xf", "code.tar", cwd=tmp_path)
    _run_command("deploy/environment.sh", ".venv", cwd=tmp_path)
    return tmp_path


@pytest.fixture
def lab(released: Path) -> Iterator[MixedLab]:
    """Create a lab with the released code, and remove it after the test."""
    try:
        _run_command(
            released / ".venv/bin/fairlead", "lab", "up", "--name", NAME, "--servers", "1", timeout=UP_TIMEOUT_SECONDS
        )
        yield MixedLab(Lab(NAME, 1))
    finally:
        run_lab_command("down", "--name", NAME, timeout=DOWN_TIMEOUT_SECONDS)


@pytest.mark.parametrize("released", ["2d612c0"], indirect=True)
def test_no_container_is_replaced_while_one_side_is_newer(lab: MixedLab) -> None:
    containers, since = get_container_ids(lab.wait_for_health()), lab.server_time()
    lab.run_agent(lab.newer_agent)
    assert (get_container_ids(lab.wait_for_health()), lab.created_since(since)) == (containers, [])
    containers, since = lab.recreate_cluster(), lab.server_time()
    lab.fairlead("kubeconfig", NAME, "--out", str(lab.lab.kubeconfig))
    user = KubectlUser(lab.lab, "default")
    user.apply_objects(build_pod("stays"))
    pod_container_id = user.read("pod/stays", ".status.containerStatuses[0].containerID")
    lab.stop_controller()
    lab.start_controller()  # the current code, on the same database
    assert get_container_ids(lab.wait_for_health()) == containers
    lab.run_agent(lab.older_agent)
    assert (get_container_ids(lab.wait_for_health()), lab.created_since(since)) == (containers, [])

    lab.run_agent(lab.newer_agent)
    docker.load_archive(lab.node, ImageBuilder().build(["cri-dockerd"])["cri-dockerd"].archive, BUILD_TIMEOUT_SECONDS)
    apply_spec(lab.lab)  # the current edition replaces components, and no pod
    assert lab.script_succeeds(f"docker ps -q --no-trunc | grep {pod_container_id.removeprefix('docker://')}")
    assert (get_addon_states(lab.lab), user("get", "pods,storageclasses", "-A", "-o=name")) == ({}, "pod/stays")

    # A cluster that the current controller creates gets the default add-ons once its agents support them.
    lab.run_agent(lab.older_agent)
    containers, since = lab.recreate_cluster(), lab.server_time()
    for image in ImageBuilder().build(["network-policies"]).values():
        docker.load_archive(lab.node, image.archive, BUILD_TIMEOUT_SECONDS)
    lab.components = COMPONENTS
    lab.run_agent(lab.newer_agent)
    assert get_container_ids(lab.wait_for_health()).items() > containers.items()
    assert lab.created_since(since) == ["network-policies"]


MANIFESTS = """
{apiVersion: v1, kind: Namespace, metadata: {name: app}}
---
{apiVersion: v1, kind: Secret, metadata: {name: login, namespace: app}, stringData: {user: a, password: b}}
---
apiVersion: batch/v1
kind: Job
metadata: {name: migrate, namespace: app}
spec: {template: {spec: {restartPolicy: Never, containers: [{name: main, image: nginx, command: ["true"]}]}}}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: rows, namespace: app, annotations: {fairlead.dev/prune: keep}}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Mi}}}
"""


@pytest.mark.parametrize("released", ["19ac166"], indirect=True)
def test_an_upgrade_keeps_containers_and_the_objects_of_manifests(lab: MixedLab, tmp_path: Path) -> None:
    lab.components, user, file = COMPONENTS, KubectlUser(lab.lab, "app"), tmp_path / "own.yaml"
    overrides = {"manifests": [str(file)], "tenants": {"shop": {"admins": ["alice"]}}}

    def list_uids() -> str:
        return user("get", "secrets,jobs,pods,persistentvolumeclaims", "-o=jsonpath={.items[*].metadata.uid}")

    file.write_text(f"# own{MANIFESTS}")
    apply_spec(lab.lab, **overrides)
    user("wait", "--for=condition=Complete", "--timeout=120s", "job/migrate")
    containers, uids, since = get_container_ids(lab.wait_for_health()), list_uids(), lab.server_time()

    lab.stop_controller()
    lab.start_controller()
    lab.wait_for_health()
    lab.run_agent(lab.newer_agent)
    assert (get_container_ids(lab.wait_for_health()), list_uids()) == (containers, uids)

    # The older release would have deleted this claim, because its prune annotation is not exactly "false".
    file.write_text("# own" + MANIFESTS.rpartition("---")[0].replace(", password: b", ""))
    apply_spec(lab.lab, **overrides)
    assert (get_container_ids(lab.wait_for_health()), lab.created_since(since), list_uids()) == (containers, [], uids)
    assert json.loads(user.read("secret/login", ".data")).keys() == {"user"}
    user("get", "validatingadmissionpolicy", "fairlead-tenant-role-bindings")
