"""Runs released commits together with the current code on one node.

Clusters come up with either side upgraded, and upgrading either side replaces no container.
"""

from __future__ import annotations

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import PodRuntime
from fairlead_controller.model.edition import Edition, list_edition_changes
from fairlead_controller.plan.desired.components.kubelet_shutdown import LOGIND_CONFIG_PATH
from fairlead_testing.lab.cluster import COMPONENTS, get_container_ids
from fairlead_testing.lab.controller_process import start_controller, stop_controller
from fairlead_testing.lab.released_lab import (
    BUILD_TIMEOUT_SECONDS,
    MixedLab,
    install_release,
    run_released_fleet,
    run_released_lab,
)
from fairlead_testing.lab.workloads import build_pod

NAME = "older"


@pytest.fixture
def lab(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[MixedLab]:
    """A lab that the commit in the parameter has created."""
    with run_released_lab(NAME, install_release(request.param, tmp_path)) as released_lab:
        yield released_lab


def load_images(lab: MixedLab, *recipes: str) -> None:
    """Load the current images of recipes on the node, which has only the release's."""
    built = ImageBuilder().build(recipes)
    for recipe in recipes:
        docker.load_archive(lab.node, built[recipe].archive, BUILD_TIMEOUT_SECONDS)


@pytest.mark.parametrize("lab", ["2d612c0"], indirect=True)
def test_no_container_is_replaced_while_one_side_is_newer(lab: MixedLab) -> None:
    containers, since = get_container_ids(lab.wait_for_health()), lab.server_time()
    lab.run_agent(lab.newer_agent)
    assert (get_container_ids(lab.wait_for_health()), lab.created_since(since)) == (containers, [])
    containers, since = lab.recreate_cluster(), lab.server_time()
    lab.refresh_kubeconfig()
    user = lab.kubectl
    user.apply_objects(build_pod("stays"))
    pod_container_id = user.read("pod/stays", ".status.containerStatuses[0].containerID")
    stop_controller(lab.lab)
    start_controller(lab.lab)  # the current code, on the same database
    assert get_container_ids(lab.wait_for_health()) == containers
    lab.run_agent(lab.older_agent)
    assert (get_container_ids(lab.wait_for_health()), lab.created_since(since)) == (containers, [])

    lab.run_agent(lab.newer_agent)
    load_images(lab, "coredns", "cri-dockerd")
    lab.apply()  # the current edition replaces components, and no pod
    assert lab.try_shell(lab.node, f"docker ps -q --no-trunc | grep {pod_container_id.removeprefix('docker://')}").ok
    assert (lab.get_addon_states(), user("get", "pods,storageclasses", "-A", "-o=name")) == ({}, "pod/stays")

    # The default policy of this older agent does not allow it to delete a file that the current kubelet creates.
    policy = {"docker": "full", "paths": {LOGIND_CONFIG_PATH: "remove"}}
    lab.shell(lab.node, f"echo '{json.dumps(policy)}' > /var/lib/fairlead/policy.json")

    # A cluster that the current controller creates gets the default add-ons once its agents support them.
    lab.run_agent(lab.older_agent)
    containers, since = lab.recreate_cluster(), lab.server_time()
    load_images(lab, "network-policies")
    lab.expected_components = COMPONENTS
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


@pytest.mark.parametrize("lab", ["19ac166"], indirect=True)
def test_an_upgrade_keeps_containers_and_the_objects_of_manifests(lab: MixedLab, tmp_path: Path) -> None:
    lab.expected_components = COMPONENTS
    user = lab.kubectl.in_namespace("app")
    file = tmp_path / "own.yaml"
    overrides = {"manifests": [str(file)], "tenants": {"shop": {"admins": ["alice"]}}}

    def list_uids() -> str:
        return user("get", "secrets,jobs,pods,persistentvolumeclaims", "-o=jsonpath={.items[*].metadata.uid}")

    file.write_text(f"# own{MANIFESTS}")
    lab.apply(**overrides)
    user("wait", "--for=condition=Complete", "--timeout=120s", "job/migrate")
    containers, uids, since = get_container_ids(lab.wait_for_health()), list_uids(), lab.server_time()

    stop_controller(lab.lab)
    start_controller(lab.lab)
    lab.wait_for_health()
    lab.run_agent(lab.newer_agent)
    assert (get_container_ids(lab.wait_for_health()), lab.created_since(since), list_uids()) == (containers, [], uids)

    # The older release would have deleted this claim, because its prune annotation is not exactly "false".
    file.write_text("# own" + MANIFESTS.rpartition("---")[0].replace(", password: b", ""))
    load_images(lab, "coredns", "cri-dockerd", "network-policies", "traefik", "gateway-api", "ingress-gate")
    lab.apply(**overrides)
    replaced = {name for name, _ in get_container_ids(lab.wait_for_health()).items() - containers.items()}
    announced = {name for name in COMPONENTS if list_edition_changes(name, Edition.LIGHT_ADDONS)}
    assert {"cri-dockerd", "network-policies"} <= replaced <= announced
    assert list_uids() == uids
    assert json.loads(user.read("secret/login", ".data")).keys() == {"user"}
    user("get", "validatingadmissionpolicy", "fairlead-tenant-role-bindings")


@pytest.mark.parametrize(
    ("commit", "version"),
    [("8c76f9dc", "0.2.0"), ("57e7ee9e", "0.3.0"), ("39f64b80", "0.4.0"), ("640e3a95", "0.5.0"), ("79a821e5", "0.6.0")],
)
def test_upgrades_and_an_agent_rollback_replace_no_container(commit: str, version: str, tmp_path: Path) -> None:
    runtime = PodRuntime.DOCKER if version == "0.2.0" else PodRuntime.CONTAINERD
    with run_released_fleet(NAME, install_release(commit, tmp_path), runtime=runtime) as lab:
        lab.older_agent = f"fairlead/agent:{version}"
        containers, since = get_container_ids(lab.wait_for_health()), lab.server_time()
        lab.run_agent(lab.newer_agent)
        assert get_container_ids(lab.wait_for_health()) == containers
        stop_controller(lab.lab)
        start_controller(lab.lab)
        assert get_container_ids(lab.wait_for_health()) == containers
        lab.run_agent(lab.older_agent)
        assert (get_container_ids(lab.wait_for_health()), lab.created_since(since)) == (containers, [])
