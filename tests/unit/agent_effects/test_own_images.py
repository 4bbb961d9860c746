"""An agent never pulls Fairlead's own images from a public registry, and explains pulls that fail on a private CA."""

from __future__ import annotations

import pytest

from fairlead.agent.v1 import images_pb2
from fairlead.api.v1 import docker_pb2
from fairlead_agent.images.fetching import ImageFetcher
from fairlead_agent.images.sources import ImageSourcesCache
from fairlead_agent.runtime.errors import build_api_failure
from fairlead_agent.runtime.port import NoSuchImage
from fairlead_testing.agent.fake_runtime import FakeRuntime
from fairlead_testing.docker_cli.fake_engine import ScriptedEngine, call_docker_handler
from fairlead_wire.images.own_images import is_own_image
from fairlead_wire.reasons import Reason

KUBELET, FLEET_REGISTRY, DIGEST = "fairlead/kubelet:v1.37.3", "192.0.2.1:7072", f"sha256:{'a' * 64}"
HOSTS = ("docker.io", "index.docker.io", "registry-1.docker.io:443", "registry.hub.docker.com", "Docker.IO")
SPELLINGS = [KUBELET, "fairlead/agent", f"fairlead/agent@{DIGEST}", *(f"{host}/{KUBELET}" for host in HOSTS)]
MIRRORS = [images_pb2.RegistryAccess(registry=host, mirrors=["mirror.test"]) for host in ("docker.io", "private.test")]
X509_ERROR = (
    'Get "https://private.test/v2/": tls: failed to verify certificate: x509: certificate signed by unknown authority'
)


async def fail_to_fetch(
    runtime: FakeRuntime, reference: str, sources: images_pb2.ImageSources, fleet_images: bool = True
) -> str:
    """Return the error of a fetch that must fail."""
    fetcher = ImageFetcher(runtime=runtime, sources=ImageSourcesCache(fleet_images))
    fetcher.update_sources(sources)
    with pytest.raises(NoSuchImage) as caught:
        await fetcher.fetch_if_allowed(reference)
    return str(caught.value)


def list_pulls(runtime: FakeRuntime) -> list[str]:
    return [call.removeprefix("pull ") for call in runtime.calls if call.startswith("pull ")]


@pytest.mark.parametrize("reference", SPELLINGS)
async def test_an_own_image_that_the_fleet_is_missing_is_not_pulled(reference: str) -> None:
    runtime = FakeRuntime()
    error = await fail_to_fetch(
        runtime, reference, images_pb2.ImageSources(registries=[FLEET_REGISTRY], accesses=MIRRORS)
    )
    assert list_pulls(runtime) == []
    assert "fairlead images bundle import" in error


async def test_an_unreachable_fleet_registry_has_no_public_fallback() -> None:
    runtime = FakeRuntime()
    offered = images_pb2.FleetImage(reference=KUBELET, digest=DIGEST, image_id=DIGEST)
    sources = images_pb2.ImageSources(registries=[FLEET_REGISTRY], images=[offered], accesses=MIRRORS)
    assert FLEET_REGISTRY in await fail_to_fetch(runtime, KUBELET, sources)
    assert list_pulls(runtime) == [f"{FLEET_REGISTRY}/docker.io/fairlead/kubelet@{DIGEST}"]


@pytest.mark.parametrize("fleet_images", [True, False])
async def test_a_node_without_a_fleet_registry_needs_bundle_load(fleet_images: bool) -> None:
    runtime = FakeRuntime()
    error = await fail_to_fetch(runtime, KUBELET, images_pb2.ImageSources(), fleet_images)
    assert list_pulls(runtime) == []
    assert "fairlead images bundle load" in error
    assert ("fleet_images" in error) is not fleet_images


@pytest.mark.parametrize("reference", SPELLINGS)
async def test_docker_pull_refuses_own_images(reference: str) -> None:
    engine = ScriptedEngine()
    result = await call_docker_handler(engine, "PullImage", docker_pb2.PullImageRequest(reference=reference))
    assert result.failure is not None
    assert (result.failure.reason, engine.requests) == (Reason.IMAGE_NOT_PULLED, [])


@pytest.mark.parametrize(
    "reference",
    ["fairlead", "fairleader/a", "a/fairlead/b", f"{FLEET_REGISTRY}/docker.io/{KUBELET}", f"mydocker.io/{KUBELET}"],
)
def test_similar_names_are_not_own_images(reference: str) -> None:
    assert not is_own_image(reference)


@pytest.mark.parametrize(
    ("failing", "sources"),
    [
        ("private.test/shop:1", images_pb2.ImageSources()),
        ("private.test/shop:1", images_pb2.ImageSources(registries=[FLEET_REGISTRY])),
        ("mirror.test/shop:1", images_pb2.ImageSources(accesses=MIRRORS)),
    ],
)
async def test_a_fetch_that_fails_on_a_private_ca_names_certs_d(failing: str, sources: images_pb2.ImageSources) -> None:
    runtime = FakeRuntime()
    runtime.unpullable = {failing: X509_ERROR}
    assert "/etc/docker/certs.d" in await fail_to_fetch(runtime, "private.test/shop:1", sources)


async def test_a_docker_pull_that_fails_on_a_private_ca_names_certs_d() -> None:
    engine = ScriptedEngine(streams={"POST /images/create": build_api_failure(500, X509_ERROR)})  # type: ignore[dict-item]
    result = await call_docker_handler(
        engine, "PullImage", docker_pb2.PullImageRequest(reference="private.test/shop:1")
    )
    assert result.failure is not None
    assert result.failure.reason == Reason.IMAGE_NOT_PULLED
    assert "/etc/docker/certs.d" in result.failure.next_step
