"""The controller sends image sources to agents when they connect and after every change."""

from __future__ import annotations

from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest

from fairlead.agent.v1 import images_pb2
from fairlead_controller.dispatch.image_sources import build_image_sources
from fairlead_controller.model.fleet_image import ImageDeletion, ImageInventory
from fairlead_controller.model.registry import UpstreamRegistry
from fairlead_testing.agent.connected_agent import run_connected_agent
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_testing.controller.fake_agent import FakeAgent
from fairlead_testing.controller.fleet_server import FleetServer, run_fleet_server
from fairlead_testing.images.fake_fleet_images import FakeFleetImages, build_fleet_image
from fairlead_wire.images.build_tags import add_build_tag, has_build_tag
from fairlead_wire.images.platforms import AMD64, ARM64
from fairlead_wire.protocol.assignment import Assignment, Subject
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.task import TaskState

FACTS = Facts("node-1", address="127.0.0.1")
ETCD, API = build_fleet_image("registry.k8s.io/etcd:3", etcd=10), build_fleet_image("registry.k8s.io/api:1", api=10)
REGISTRY = "192.0.2.1:7072"


def make_agent(server: FleetServer) -> FakeAgent:
    _, credentials = server.node("node-1")
    return FakeAgent(server.fleet_endpoint, credentials, FACTS)


def get_fleet_images(server: FleetServer) -> FakeFleetImages:
    assert server.fake_images is not None
    return server.fake_images


def summarize_sources(message: images_pb2.ImageSources) -> tuple[list[str], list[tuple[str, str, str]]]:
    """Return the registries, and the images without their build tags."""
    images = (image for image in message.images if not has_build_tag(image.reference))
    return list(message.registries), [(image.reference, image.digest, image.image_id) for image in images]


async def test_image_sources_are_sent_before_the_first_assignment() -> None:
    async with run_fleet_server(FleetServer(fake_images=FakeFleetImages())) as server:
        get_fleet_images(server).open(REGISTRY)
        get_fleet_images(server).add_images(ETCD, API)
        agent = make_agent(server)
        server.assign("id-node-1", Assignment("lab", "node-1", 1))
        async with agent.session() as session:
            await session.hello(FACTS)
            registries, entries = summarize_sources(await session.image_sources())
            assert (await session.assignment()).results_in == 1
    assert registries == [REGISTRY]
    assert entries == [(image.reference, image.digest, image.image_id) for image in (API, ETCD)]


async def test_each_agent_receives_only_the_images_of_its_platform() -> None:
    arm_etcd = build_fleet_image(ETCD.reference, platform=ARM64)
    received = {}
    async with run_fleet_server(FleetServer(fake_images=FakeFleetImages())) as server:
        get_fleet_images(server).open(REGISTRY)
        get_fleet_images(server).add_images(ETCD, API, arm_etcd)
        for architecture in ("amd64", "arm64", "riscv64"):
            facts = replace(FACTS, hostname=architecture, architecture=architecture)
            async with FakeAgent(server.fleet_endpoint, server.node(architecture)[1], facts).session() as session:
                await session.hello(facts)
                received[architecture] = {
                    image.reference: image.digest for image in (await session.image_sources()).images
                }
    combined = add_build_tag(ETCD.reference, [ETCD.image_id, arm_etcd.image_id])
    arm_build = add_build_tag(ETCD.reference, [arm_etcd.image_id])
    assert received["arm64"] == dict.fromkeys((ETCD.reference, arm_build, combined), arm_etcd.digest)
    assert (received["amd64"][combined], arm_build in received["amd64"]) == (ETCD.digest, False)
    assert received["riscv64"] == {}


async def test_image_sources_are_resent_when_images_or_registry_change() -> None:
    async with (
        run_fleet_server(FleetServer(fake_images=FakeFleetImages())) as server,
        make_agent(server).session() as session,
    ):
        await session.hello(FACTS)
        assert summarize_sources(await session.image_sources()) == ([], [])
        get_fleet_images(server).open(REGISTRY)
        assert summarize_sources(await session.image_sources()) == ([REGISTRY], [])
        get_fleet_images(server).add_images(ETCD)
        assert [name for name, _, _ in summarize_sources(await session.image_sources())[1]] == [ETCD.reference]
        await get_fleet_images(server).delete(ImageDeletion(ETCD.reference))
        assert summarize_sources(await session.image_sources()) == ([REGISTRY], [])
        get_fleet_images(server).open("")
        assert summarize_sources(await session.image_sources()) == ([], [])


async def test_image_sources_include_external_mirrors_and_credentials() -> None:
    upstream = UpstreamRegistry("registry.k8s.io", ("m.example.com",), "robot", "secret")
    async with (
        run_fleet_server(FleetServer(fake_images=FakeFleetImages())) as server,
        make_agent(server).session() as session,
    ):
        await session.hello(FACTS)
        assert not (await session.image_sources()).accesses
        await server.store.write(lambda repositories: repositories.registries.put(upstream))
        server.dispatch.sessions.push_image_sources()
        [access] = (await session.image_sources()).accesses
    assert (access.registry, list(access.mirrors)) == ("registry.k8s.io", ["m.example.com"])
    assert (access.username, access.password) == ("robot", "secret")


async def test_observe_only_agent_also_receives_image_sources() -> None:
    async with run_fleet_server(FleetServer(fake_images=FakeFleetImages())) as server:
        get_fleet_images(server).open(REGISTRY)
        agent = make_agent(server)
        agent.assigned = Assignment("lab", "node-1", 7)
        async with agent.session() as session:
            await session.hello(FACTS)
            assert summarize_sources(await session.image_sources())[0] == [REGISTRY]
            assert (await session.receive()).instruction.HasField("show_assignment")
            assert "id-node-1" in server.dispatch.sessions.get_ahead_agents()
            get_fleet_images(server).add_images(ETCD)
            assert len(summarize_sources(await session.image_sources())[1]) == 1


async def test_burst_of_changes_is_sent_as_one_message() -> None:
    async with (
        run_fleet_server(FleetServer(fake_images=FakeFleetImages())) as server,
        make_agent(server).session() as session,
    ):
        await session.hello(FACTS)
        await session.image_sources()
        get_fleet_images(server).open(REGISTRY)
        for number in range(20):
            get_fleet_images(server).add_images(replace(ETCD, reference=f"a.b/c:{number}"))
        assert len(summarize_sources(await session.image_sources())[1]) == 20
        await session.heartbeat()


async def test_real_agent_pulls_a_component_from_the_fleet_registry(tmp_path: Path) -> None:
    fleet_reference = f"{REGISTRY}/registry.k8s.io/etcd@{ETCD.digest}"
    async with (
        run_fleet_server(FleetServer(fake_images=FakeFleetImages())) as server,
        run_connected_agent(server.enrollment_endpoint, tmp_path, token=server.token()) as agent,
    ):
        agent.runtime.registry.add(fleet_reference)
        agent.runtime.ids[fleet_reference] = ETCD.image_id
        get_fleet_images(server).open(REGISTRY)
        get_fleet_images(server).add_images(ETCD)
        await server.event("node-connected")
        (node,) = server.store.now(lambda repositories: repositories.nodes.all())
        server.assign(node.id, build_assignment(build_service("etcd", ETCD.reference, port=2379)))
        while True:
            version = server.feed.get_version("events")
            observation = server.dispatch.observations.get_for_node(node.id).get((Subject.TASK, "etcd"))
            if observation is not None and observation.state is TaskState.HEALTHY:
                break
            await server.feed.wait_for_change("events", version)
        assert agent.runtime.images == {ETCD.reference}


async def test_real_agent_starts_no_container_from_an_image_of_another_platform(tmp_path: Path) -> None:
    async with (
        run_fleet_server(FleetServer(fake_images=FakeFleetImages())) as server,
        run_connected_agent(server.enrollment_endpoint, tmp_path, token=server.token()) as agent,
    ):
        agent.runtime.images.add(ETCD.reference)
        agent.runtime.platforms[ETCD.reference] = "linux/s390x"
        await server.event("node-connected")
        (node,) = server.store.now(lambda repositories: repositories.nodes.all())
        server.assign(node.id, build_assignment(build_service("etcd", ETCD.reference, port=2379)))
        while True:
            version = server.feed.get_version("events")
            observation = server.dispatch.observations.get_for_node(node.id).get((Subject.TASK, "etcd"))
            if observation and ("linux/s390x" in observation.message or observation.state is TaskState.HEALTHY):
                break
            await server.feed.wait_for_change("events", version)
        assert await agent.runtime.containers() == ()


@pytest.mark.parametrize(
    ("reference", "is_public"),
    [
        ("docker.io/library/traefik:v3.8.0", True),
        ("docker.io/library/traefik:v3.7.13", True),
        ("docker.io/library/nginx:latest", True),
        ("registry.k8s.io/kube-proxy:v1.37.99", True),
        ("docker.io/library/traefik:patched", False),
        ("docker.io/library/shop:v1.37.2", False),
        ("docker.io/fairlead/kubelet:v1.37.2", False),
    ],
)
def test_only_the_upstream_tags_of_bundles_are_public(reference: str, is_public: bool) -> None:
    fleet = FakeFleetImages()
    fleet.open(REGISTRY)
    fleet.add_images(build_fleet_image(reference))
    public = [image.reference for image in build_image_sources(fleet, AMD64, ()).images if image.is_public]
    assert public == ([reference] if is_public else [])


@pytest.mark.parametrize("registry", [REGISTRY, ""])
def test_node_learns_the_images_that_it_cannot_pull(registry: str) -> None:
    foreign = build_fleet_image("shop:1", platform=ARM64)
    stored = {ETCD.reference: {AMD64: ETCD}, foreign.reference: {ARM64: foreign}}
    expected = ImageInventory(stored | {API.reference: {AMD64: API}})
    fleet = SimpleNamespace(registry=registry, inventory=ImageInventory(stored), expected=expected, recovering=())
    fleet.list_deleted_tags = lambda: ()
    images = build_image_sources(fleet, AMD64, ()).unavailable_images
    ids = {image.reference: image.image_id for image in images if not has_build_tag(image.reference)}
    unserved = {} if registry else {ETCD.reference: ETCD.image_id}
    assert ids == {API.reference: API.image_id, foreign.reference: ""} | unserved
