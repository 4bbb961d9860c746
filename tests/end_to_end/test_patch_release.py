"""Upgrade to a newer Kubernetes patch release and downgrade again, on four nodes, while clients write and a pod
serves.
"""

from __future__ import annotations

import json
import threading
from collections.abc import Iterator
from dataclasses import dataclass, field

import pytest
from pin_tools.option_schemas import generate_kubernetes_release_schemas

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab
from fairlead_controller.plan import catalog
from fairlead_controller.plan.validation.component_options import OptionSchema
from fairlead_controller.spec.option_schemas import load_option_schemas
from fairlead_testing.lab.cluster import LabCluster, get_container_ids
from fairlead_testing.lab.fleet_images import push_images
from fairlead_testing.lab.labs import run_lab
from fairlead_testing.lab.pod_runtime import DOCKER_LABEL, DOCKER_POOLS
from fairlead_testing.lab.workloads import eventually

# These tests compile all releases.

OLD, NEW = "v1.37.2", "v1.37.3"
NEW_KUBELET_IMAGE = f"fairlead/kubelet:{NEW}"
NEW_IMAGES = sorted(
    set(catalog.get_kubernetes_release(NEW).images.values()) - set(catalog.get_kubernetes_release(OLD).images.values())
)


@pytest.fixture(scope="module")
def fleet() -> Iterator[LabCluster]:
    """A lab with one control plane node and three workers at the older release. Only the last worker uses Docker."""
    with run_lab(Lab("patches", 4, kubernetes=OLD), "--runtime=containerd") as cluster:
        cluster.run("node", "label", cluster.nodes[-1], DOCKER_LABEL)
        cluster.spec_fields = {"pools": DOCKER_POOLS}
        cluster.apply()
        yield cluster
    docker.try_run("rmi", *NEW_IMAGES)


def get_kubelet_versions(lab: LabCluster) -> dict[str, str]:
    """Return the kubelet version that Kubernetes reports for each node."""
    nodes = lab.get("nodes")["items"]
    return {node["metadata"]["name"]: node["status"]["nodeInfo"]["kubeletVersion"] for node in nodes}


def get_pod_start_times(lab: LabCluster) -> dict[str, str]:
    """Return the start time of every running pod container on all nodes, by container ID."""
    pods = lab.get("pods", "--all-namespaces")["items"]
    statuses = (status for pod in pods for status in pod["status"].get("containerStatuses", ()))
    return {
        item["containerID"]: item["state"]["running"]["startedAt"] for item in statuses if "running" in item["state"]
    }


@dataclass
class LoadClient:
    """Continuously creates and lists ConfigMaps without retries, and requests a pod's page from a node."""

    lab: LabCluster
    address: str
    written: list[str] = field(default_factory=list)
    failed: int = 0
    unserved: int = 0
    served: int = 0
    _stop: threading.Event = field(default_factory=threading.Event)
    _threads: list[threading.Thread] = field(default_factory=list)

    def __enter__(self) -> LoadClient:
        self._threads = [threading.Thread(target=work) for work in (self._write_config_maps, self._request_pages)]
        for thread in self._threads:
            thread.start()
        return self

    def __exit__(self, *_: object) -> None:
        self._stop.set()
        for thread in self._threads:
            thread.join()

    def _write_config_maps(self) -> None:
        number = 0
        while not self._stop.is_set():
            number += 1
            name = f"written-{number}"
            created = self.lab.kubectl.try_run("create", "configmap", name, "--request-timeout=5s")
            self.written += [name] if created.ok else []
            listed = self.lab.kubectl.try_run("get", "configmaps", "-o", "name", "--request-timeout=5s")
            self.failed += [created.ok, listed.ok].count(False)

    def _request_pages(self) -> None:
        request = f"exec 3<>/dev/tcp/{self.address}/80; printf 'GET / HTTP/1.0\\r\\n\\r\\n' >&3; timeout 3 cat <&3"
        while not self._stop.is_set():
            page = docker.run_on_node(self.lab.node, f"timeout 4 bash -c {json.dumps(request)}", timeout=30)
            if "nginx" in page.output:
                self.served += 1
            else:
                self.unserved += 1


@pytest.fixture
def address(fleet: LabCluster) -> Iterator[str]:
    """The IP address of an nginx pod on a containerd worker. The other workers also get a pod."""
    workers = fleet.nodes[1:]
    for worker in workers:
        override = json.dumps({"spec": {"nodeName": worker}})
        fleet.kubectl("run", worker, "--image=nginx", f"--overrides={override}")
    fleet.kubectl("wait", "--for=condition=Ready", "pod", *workers, "--timeout=90s")
    yield str(fleet.get("pod", workers[0])["status"]["podIP"])
    fleet.kubectl("delete", "pod", *workers, "--timeout=60s")


@pytest.mark.parametrize("release", catalog.RELEASES)
def test_shipped_option_schemas_match_the_binaries(release: str) -> None:
    shipped = load_option_schemas(release)
    generated = generate_kubernetes_release_schemas(ImageBuilder(), release)
    assert {
        name: OptionSchema(**schema | {"image": shipped[name].image}) for name, schema in generated.items()
    } == shipped


def test_upgrade_without_images_replaces_nothing(fleet: LabCluster) -> None:
    """This test must run before the newer images are pushed."""
    before = {node: fleet.components(node) for node in fleet.nodes}, get_component_ids(fleet)
    refused = fleet.try_apply(kubernetes=NEW)
    assert refused.code == 1
    assert "cannot pull image" in refused.errors
    assert any(image in refused.errors for image in NEW_IMAGES), refused.errors
    assert (({node: fleet.components(node) for node in fleet.nodes}), get_component_ids(fleet)) == before
    fleet.apply(kubernetes=OLD)


def test_upgrade_and_downgrade_lose_no_writes_or_requests(fleet: LabCluster, address: str) -> None:
    push_images(fleet, {f"{image.partition(':')[0].rpartition('/')[2]}@{NEW}": image for image in NEW_IMAGES})
    planned = fleet.fairlead("plan", "-f", str(fleet.write_spec(kubernetes=NEW)), "-o", "json")
    missing = json.loads(planned.output)["missing_images"]["images"]
    assert {image["node"] for image in missing if NEW in image["reference"]} == set(fleet.nodes)
    for release in (NEW, OLD):
        before = get_pod_start_times(fleet)
        with LoadClient(fleet, address) as client:
            result = fleet.try_apply(kubernetes=release)
        assert result.ok, result.errors
        assert get_kubelet_versions(fleet) == dict.fromkeys(fleet.nodes, release)
        assert json.loads(fleet.kubectl("version", "-o", "json"))["serverVersion"]["gitVersion"] == release
        assert get_pod_start_times(fleet) == before, "pod containers must not restart"
        assert (client.served > 0, client.unserved) == (True, 0)
        config_maps = set(fleet.kubectl("get", "configmaps", "-o", "name").split())
        assert {f"configmap/{name}" for name in client.written} <= config_maps
        print(f"{release}: {len(client.written)} written, {client.failed} calls failed, {client.served} pages")
        fleet.kubectl("delete", "configmap", *client.written)


def test_broken_kubelet_stops_the_rollout_and_is_rolled_back(fleet: LabCluster) -> None:
    """On the first worker, the new kubelet tag points to an image without a kubelet."""
    _, worker, next_in_pool, _ = fleet.nodes  # The Docker worker has its own pool, so it is in the first wave.
    plan = json.loads(fleet.fairlead("plan", "-f", str(fleet.write_spec(kubernetes=NEW)), "-o", "json").output)
    new_images = (change["new_image"] for change in plan["image_changes"])
    [kubelet] = (image for image in new_images if image.startswith(NEW_KUBELET_IMAGE))
    fleet.shell(worker, f"docker tag {kubelet} kept:1; docker tag fairlead/cri-dockerd:0.4.0-2 {kubelet}")
    before = get_component_ids(fleet)
    try:
        failed = fleet.try_apply(kubernetes=NEW)
        assert failed.code == 1
        assert f"kubelet on {worker}" in failed.errors
        eventually(
            lambda: get_kubelet_versions(fleet)[worker] == OLD and "kubelet" in fleet.components(worker),
            "the kubelet is rolled back",
        )
        after = get_component_ids(fleet)
        assert after[worker]["kubelet"] == before[worker]["kubelet"]
        assert after[next_in_pool] == before[next_in_pool], "the rollout must stop before the next node"
    finally:
        fleet.shell(worker, f"docker tag kept:1 {kubelet} && docker rmi kept:1")
    fleet.apply(kubernetes=NEW)
    assert set(get_kubelet_versions(fleet).values()) == {NEW}


def get_component_ids(lab: LabCluster) -> dict[str, dict[str, str]]:
    """Return the container ID of each component, by node and component name."""
    return {node: get_container_ids(lab.runs(node)) for node in lab.nodes}
