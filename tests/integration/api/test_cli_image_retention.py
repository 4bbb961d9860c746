"""`plan`, `status` and `images` after the registry has lost images, and the pruning of old releases."""

from __future__ import annotations

import json
import shutil
from dataclasses import replace
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead.api.v1 import nodes_pb2
from fairlead_cli.install import nodes
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.refill import wait_for_refill
from fairlead_cli.local_state import contexts
from fairlead_controller.api.actions.prune_images import prune_expired_images
from fairlead_controller.image_recovery.holder_images import AGENT_IMAGE, CONTROLLER_IMAGE, list_spare_images
from fairlead_controller.images import fleet_images
from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.plan.rollout import superseded_images
from fairlead_controller.process.image_tasks import list_image_tasks
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.controller.fake_agent import FakeAgent
from fairlead_testing.images.fleet_images import build_small_image, upload_image
from fairlead_wire.images.build_tags import add_build_tag, strip_build_tag
from fairlead_wire.images.platforms import AMD64

pytestmark = pytest.mark.slow

OLD, KUBELET, NEXT = (f"docker.io/fairlead/kubelet:v1.37.{patch}" for patch in (1, 2, 3))
ETCD = "registry.k8s.io/etcd:3.7.3-0"


def push(beside: ThreadedServer, *names: str) -> None:
    for name in names:
        beside.do(upload_image(beside.server.images, name, build_small_image(name.encode())))


@pytest.fixture
def images(beside: ThreadedServer) -> StoredImages:
    async def enable_registry() -> None:
        beside.server.images.set_registry_endpoint("192.0.2.10:7072")

    beside.do(enable_registry())
    push(beside, OLD, KUBELET, NEXT, ETCD)
    return beside.server.images


async def end_refill(images: StoredImages) -> None:
    images.set_recovering(set())


def read_json(fairlead: Run, *arguments: str):
    return json.loads(fairlead(*arguments, "-o", "json").out)


def test_lost_images_change_no_plan_and_are_named(beside, fairlead: Run, images: StoredImages, cluster: str) -> None:
    shutil.rmtree(images.directory)
    beside.do(images.open(images.expected.stored))
    push(beside, KUBELET)
    assert fairlead("plan", "-f", "cluster.yaml").code == 0
    assert wait_for_refill(FleetAccess("", context=contexts.find("test")), lambda _: beside.do(end_refill(images)))
    assert not images.recovering
    assert fairlead("plan", "-f", "cluster.yaml").code == 0
    concerns = {item["subject"]: item["reason"] for item in read_json(fairlead, "status")["concerns"]}
    assert (ETCD in concerns["lost-images"], "missing-images" in concerns) == (True, True)
    assert fairlead("images", "rm", OLD, NEXT).code == 0
    assert [item["reference"] for item in read_json(fairlead, "images", "ls")["lost_images"]] == [ETCD]


@pytest.mark.parametrize("architecture", ["amd64", "arm64"])
def test_plan_pins_no_lost_build(beside, fairlead: Run, images: StoredImages, cluster: str, architecture) -> None:
    beside.do(upload_image(images, ETCD, build_small_image(b"on no node", architecture=architecture)))
    shutil.rmtree(images.directory)
    beside.do(images.open(images.expected.stored))
    assert fairlead("apply", "-f", "cluster.yaml", "--yes").code == 0
    assert [item.revision for item in beside.store(lambda stored: stored.clusters.all())] == [1]


def test_lost_image_without_a_build_tag_stays_pinned(beside, fairlead: Run, images: StoredImages, cluster) -> None:
    shutil.rmtree(images.directory)
    beside.do(images.open(images.expected.tags))  # older controllers stored no build tags
    push(beside, KUBELET)
    beside.do(end_refill(images))
    assert fairlead("plan", "-f", "cluster.yaml").code == 0


@pytest.mark.parametrize(("has_agent", "survivors", "waits"), [(True, "", False), (False, "", True), (True, "a", True)])
def test_first_server_after_a_total_loss_awaits_no_refill(
    beside, fairlead: Run, images: StoredImages, monkeypatch, has_agent: bool, survivors: str, waits: bool
) -> None:
    shutil.rmtree(images.directory)
    beside.do(images.open(images.expected.stored))
    push(beside, AGENT_IMAGE if has_agent else KUBELET)
    reachable = [nodes_pb2.Node(name=name, state=nodes_pb2.NODE_STATE_REACHABLE) for name in survivors]
    monkeypatch.setattr(nodes, "list_nodes", AsyncMock(return_value=reachable))
    access = FleetAccess("", context=contexts.find("test"))
    nodes.wait_for_images(AMD64, access, lambda _: beside.do(end_refill(images)))
    assert bool(images.recovering) is not waits


def test_holders_keep_the_builds_of_a_cluster(beside, images: StoredImages, cluster: str) -> None:
    clusters = beside.do(beside.server.store.read(lambda repositories: repositories.clusters.all()))
    assert not list_spare_images(images.expected, clusters, AMD64)
    push(beside, CONTROLLER_IMAGE)
    beside.do(upload_image(images, KUBELET, build_small_image(b"for the next apply")))
    first, *builds = list_spare_images(images.expected, clusters, AMD64)
    assert (first, sorted(map(strip_build_tag, builds))) == (CONTROLLER_IMAGE, [KUBELET, KUBELET, ETCD])


def test_prune_deletes_what_it_previews(
    beside, fairlead: Run, images: StoredImages, cluster, spec, monkeypatch
) -> None:
    spec.write_text(spec.read_text().replace("v1.37.2", "v1.37.3"))
    assert fairlead("apply", "-f", "cluster.yaml", "--yes").code == 0
    beside.do(prune_expired_images(beside.server.deps))
    preview = read_json(fairlead, "images", "prune", "--dry-run")
    assert ([item["reference"] for item in preview["images"]], OLD in images.all()) == ([OLD], True)
    assert read_json(fairlead, "images", "prune")["images"] == preview["images"]
    assert {*map(strip_build_tag, images.inventory.stored)} == {KUBELET, NEXT, ETCD}

    push(beside, OLD)
    monkeypatch.setattr(superseded_images, "MIN_AGE_SECONDS", 0)
    beside.do(prune_expired_images(beside.server.deps))
    assert OLD not in images.all()

    push(beside, OLD)
    beside.do(beside.server.store.write(lambda stored: stored.fleets.put(replace(stored.fleets.get(), restored_at=1))))
    beside.do(prune_expired_images(beside.server.deps))
    assert (fairlead("images", "prune").code != 0, OLD in images.all()) == (True, True)


def use_image(agent: FakeAgent, image: str) -> None:
    pods = [{"metadata": {"name": "job"}, "spec": {"containers": [{"image": name}]}} for name in ("nginx", image)]
    agent.objects["pods"] = pods


def test_prune_keeps_what_a_workload_may_use(beside, fairlead: Run, images: StoredImages, spec, monkeypatch) -> None:
    agent = beside.agent("lab-1")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    monkeypatch.setattr(superseded_images, "MIN_AGE_SECONDS", 0)
    use_image(agent, "fairlead/kubelet:v1.37.1")
    beside.do(prune_expired_images(beside.server.deps))
    assert (fairlead("images", "prune", "--yes").code, OLD in images.all()) == (0, True)

    agent.failing_pages = {("pods", 1)}
    beside.do(prune_expired_images(beside.server.deps))
    result = fairlead("images", "prune", "--yes")
    assert (result.code, "cluster lab" in result.err, OLD in images.all()) == (0, True, True)


def test_garbage_collection_keeps_a_superseded_build_that_a_workload_may_use(
    beside, fairlead: Run, images: StoredImages, spec, monkeypatch
) -> None:
    agent = beside.agent("lab-1")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    first = build_small_image(b"first")
    build = add_build_tag("docker.io/library/shop:1", [first.image_id])
    for image in (first, build_small_image(b"second")):
        beside.do(upload_image(images, "shop:1", image))
    monkeypatch.setattr(fleet_images, "BUILD_GRACE_SECONDS", -1)
    monkeypatch.setattr(fleet_images, "delay_first_round", AsyncMock())
    monkeypatch.setattr(fleet_images, "GC_INTERVAL_SECONDS", None)  # The task fails after its first round.
    subsystems = Mock(deps=beside.server.deps)
    collect = dict(list_image_tasks(images, subsystems, has_standbys=False))["delete unused image blobs"]

    def is_kept() -> bool:
        with pytest.raises(TypeError):
            beside.do(collect())
        return build in images.inventory.builds

    use_image(agent, f"192.0.2.10:7072/docker.io/library/shop@{first.digest}")
    assert is_kept()
    use_image(agent, "shop:1")
    agent.failing_pages = {("pods", 1)}
    assert is_kept()
    agent.failing_pages = set()
    assert not is_kept()
