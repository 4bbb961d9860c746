"""The agent fetches, allows, backs up and removes images that have build tags."""

from __future__ import annotations

import pytest

from fairlead.agent.v1 import images_pb2
from fairlead_agent.images.fetching import ImageFetcher
from fairlead_agent.images.local_backups import list_images_to_back_up
from fairlead_agent.images.platform_check import NODE_PLATFORM
from fairlead_agent.images.sources import ImageSourcesCache
from fairlead_agent.policy import NodePolicy
from fairlead_agent.runtime.port import NoSuchImage
from fairlead_controller.plan import catalog
from fairlead_testing.agent.fake_runtime import FakeRuntime
from fairlead_testing.agent.tasks import build_service
from fairlead_wire.images.build_tags import add_build_tag
from fairlead_wire.protocol.assignment import Assignment, FileSpec
from fairlead_wire.protocol.task_images import ADDON_IMAGES_PATH, POD_IMAGE_FLAG

KUBELET, PAUSE, BUSYBOX = "fairlead/kubelet:v1.37.2", "registry.k8s.io/pause:3.10.2", "docker.io/library/busybox:1.37"
IMAGE_ID, MANIFEST_DIGEST, OTHER_ID = (f"sha256:{digit * 64}" for digit in "abc")
KUBELET_BUILD, PAUSE_BUILD, BUSYBOX_BUILD = (add_build_tag(image, [IMAGE_ID]) for image in (KUBELET, PAUSE, BUSYBOX))
CRI_DOCKERD = build_service("cri-dockerd", args=(POD_IMAGE_FLAG + PAUSE_BUILD,))


def create_fetcher(runtime: FakeRuntime, *announced: str, fleet_images: bool = True) -> ImageFetcher:
    """Return a fetcher whose fleet announces these references but does not respond to pulls."""
    fetcher = ImageFetcher(runtime=runtime, sources=ImageSourcesCache(fleet_images))
    images = [images_pb2.FleetImage(reference=name, digest=MANIFEST_DIGEST, image_id=IMAGE_ID) for name in announced]
    fetcher.update_sources(images_pb2.ImageSources(registries=["192.0.2.1:7072"], images=images))
    return fetcher


def create_runtime(loaded: str, image_id: str) -> FakeRuntime:
    runtime = FakeRuntime()
    runtime.images.add(loaded)
    runtime.ids[loaded] = image_id
    return runtime


def list_pulls(runtime: FakeRuntime) -> list[str]:
    return [call.removeprefix("pull ") for call in runtime.calls if call.startswith("pull ")]


@pytest.mark.parametrize("fleet_images", [True, False])
@pytest.mark.parametrize(
    ("docker_id", "announced"), [(IMAGE_ID, ()), (IMAGE_ID, (KUBELET_BUILD,)), (MANIFEST_DIGEST, (KUBELET_BUILD,))]
)
async def test_a_loaded_image_of_the_same_build_is_only_tagged(docker_id, announced, fleet_images: bool) -> None:
    runtime = create_runtime(KUBELET, docker_id)
    await create_fetcher(runtime, *announced, fleet_images=fleet_images).ensure_image(KUBELET_BUILD)
    assert (await runtime.image_id(KUBELET_BUILD), list_pulls(runtime)) == (docker_id, [])


@pytest.mark.parametrize("fleet_images", [True, False])
async def test_a_loaded_image_of_another_build_is_not_used(fleet_images: bool) -> None:
    runtime = create_runtime(KUBELET, OTHER_ID)
    with pytest.raises(NoSuchImage, match="fairlead images bundle load"):
        await create_fetcher(runtime, KUBELET_BUILD, fleet_images=fleet_images).ensure_image(KUBELET_BUILD)
    assert not await runtime.has_image(KUBELET_BUILD)


async def test_a_build_that_the_fleet_is_missing_is_not_pulled_from_upstream() -> None:
    runtime = FakeRuntime()
    runtime.registry.add(PAUSE)
    with pytest.raises(NoSuchImage, match=f"fairlead images bundle import.*{NODE_PLATFORM}"):
        await create_fetcher(runtime).ensure_image(PAUSE_BUILD)
    assert list_pulls(runtime) == []


async def test_a_node_without_fleet_images_gets_the_pause_image_from_upstream() -> None:
    """cri-dockerd cannot pull a build tag itself."""
    runtime = FakeRuntime()
    runtime.registry.add(PAUSE)
    await create_fetcher(runtime, PAUSE_BUILD, fleet_images=False).fetch_auxiliary_images(CRI_DOCKERD)
    assert (list_pulls(runtime), runtime.images) == ([PAUSE], {PAUSE_BUILD})


@pytest.mark.parametrize("reference", catalog.get_kubernetes_release("v1.37.2").images.values())
def test_a_policy_that_allows_a_tag_allows_its_builds(reference: str) -> None:
    for policy in (NodePolicy(), NodePolicy(images=(reference,))):
        assert policy.find_image_refusal(add_build_tag(reference, [IMAGE_ID])) == ""


def test_pause_and_busybox_builds_are_backed_up() -> None:
    assignment = Assignment(tasks=(CRI_DOCKERD,), files=(FileSpec.from_content(ADDON_IMAGES_PATH, BUSYBOX_BUILD),))
    assert list_images_to_back_up(assignment) == (PAUSE_BUILD, BUSYBOX_BUILD)
