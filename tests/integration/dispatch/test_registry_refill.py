"""A controller with an empty registry recovers its images from agents, over real relays."""

from __future__ import annotations

import asyncio
import io
import json
import os
import secrets
import shutil
import tarfile
from collections.abc import AsyncIterator, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, closing, nullcontext
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

import pytest
from docker.api.client import APIClient

from fairlead.api.v1 import nodes_pb2, nodes_pb2_grpc
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.images.export import CONTAINERD_BLOBS, ImageExporter
from fairlead_agent.policy import NodePolicy
from fairlead_agent.runtime.user_engine import DockerUserEngine
from fairlead_agent.runtime.user_port import EngineRequest
from fairlead_controller.api.views.image_messages import build_image_list
from fairlead_controller.image_recovery.holder_images import AGENT_IMAGE, CONTROLLER_IMAGE, PULL_GRACE_SECONDS
from fairlead_controller.image_recovery.records import record_images
from fairlead_controller.image_recovery.refill import (
    FIRST_NODE_SECONDS,
    FIRST_RETRY_SECONDS,
    NEXT_NODE_SECONDS,
    RegistryRefill,
)
from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.images.manifests import OCI_MANIFEST_TYPE
from fairlead_controller.plan.catalog import RESTIC_IMAGE
from fairlead_controller.process.image_backups import IMAGES_DIR
from fairlead_controller.store.sqlite_store import SqliteStore
from fairlead_testing.agent.connected_agent import ConnectedAgent, run_connected_agent
from fairlead_testing.agent.fake_host import FakeHost
from fairlead_testing.controller.fleet_server import FleetServer, run_fleet_server
from fairlead_testing.controller.process import ControllerProcess
from fairlead_testing.images.engine_image import get_docker_socket
from fairlead_testing.images.fleet_images import SmallImage, build_small_image, upload_image
from fairlead_testing.planner.concerns import (
    list_fleet_concerns,
)
from fairlead_testing.planner.world import build_cluster
from fairlead_wire.images.build_tags import add_build_tag, strip_build_tag
from fairlead_wire.images.exports import IMAGES_RELAY_TARGET
from fairlead_wire.images.saved_archives import OMISSION_CAUSE
from fairlead_wire.protocol.facts import Capability, Facts

ETCD, SHOP = "registry.k8s.io/etcd:3.7.3-0", "docker.io/library/shop:1"
BASE = b"base" * 200_000
IMAGES = {name: build_small_image(BASE, name.encode()) for name in (SHOP, ETCD, AGENT_IMAGE)}
ON_NODE = {f"192.0.2.1:7072/{name}" if name == SHOP else name: image for name, image in IMAGES.items()}


def build_archive(images: Mapping[str, SmallImage], omits_blobs: bool = False) -> bytes:
    """Build the output of `docker save` from Docker 25 or later."""
    files, entries, manifests = {"oci-layout": b'{"imageLayoutVersion":"1.0.0"}'}, [], []
    for name, image in images.items():
        blobs = {f"blobs/{digest.replace(':', '/')}": content for digest, content in image.blobs.items()}
        config, *layers = blobs
        entries.append({"Config": config, "Layers": layers, "RepoTags": [name]})
        files |= {} if omits_blobs else blobs
        files[f"blobs/{image.digest.replace(':', '/')}"] = image.manifest
        descriptor = {"mediaType": OCI_MANIFEST_TYPE, "digest": image.digest, "size": len(image.manifest)}
        manifests.append({**descriptor, "annotations": {"io.containerd.image.name": name}})
    files["index.json"] = json.dumps({"schemaVersion": 2, "manifests": manifests}).encode()
    buffer = io.BytesIO()
    with tarfile.open(fileobj=buffer, mode="w") as archive:
        for name, content in {**files, "manifest.json": json.dumps(entries).encode()}.items():
            member = tarfile.TarInfo(name)
            member.size, member.pax_headers = len(content), {"size": str(len(content))}
            archive.addfile(member, io.BytesIO(content))
    return buffer.getvalue()


@dataclass
class FakeDocker:
    """An Engine with the containerd image store, whose image IDs are manifest digests."""

    images: Mapping[str, SmallImage]
    cut_at: int | None = None
    omits_blobs: bool = False
    exports: list[list[str]] = field(default_factory=list)

    async def send(self, request: EngineRequest) -> Any:
        return [{"Id": image.digest, "RepoTags": [name]} for name, image in self.images.items()]

    async def open(self, request: EngineRequest) -> Any:
        self.exports.append(list(request.query["names"]))
        reader = asyncio.StreamReader()
        images = {name: self.images[name] for name in self.exports[-1]}
        reader.feed_data(build_archive(images, self.omits_blobs)[: self.cut_at])
        reader.feed_eof()
        return nullcontext(reader)


@dataclass
class Fleet:
    """A controller that has lost its images. `now` is the refill's clock."""

    server: FleetServer
    stack: AsyncExitStack
    directory: Path
    now: float = 0.0
    pods: list[Any] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.images, self.sessions = self.server.images, self.server.dispatch.sessions
        relays = self.server.dispatch.relays
        self.refill = RegistryRefill(
            self.images, relays, self.sessions.get_connected_ids, self.read_names, lambda: self.now, self.list_pods
        )

    async def list_pods(self) -> list[Any]:
        return self.pods

    async def read_names(self) -> dict[str, str]:
        return {node.id: node.name for node in await self.server.store.read(lambda stored: stored.nodes.all())}

    async def join(self, docker: Any, is_allowed: bool = True) -> ConnectedAgent:
        server, number = self.server, len(self.sessions.get_connected_ids()) + 1
        exporter = ImageExporter(docker, HostPaths(str(self.directory)), is_allowed, NodePolicy().find_image_refusal)

        class Host(FakeHost):
            async def read_facts(self, runtime: Any) -> Facts:
                return Facts(f"node-{number}", address=f"198.51.100.{number}", capabilities=(Capability.COPIES,))

        options = {"token": server.token(), "host": Host(), "conversations": {IMAGES_RELAY_TARGET: exporter}}
        agent = await self.stack.enter_async_context(
            run_connected_agent(server.enrollment_endpoint, self.directory / str(number), **options)
        )
        while len(self.sessions.get_connected_ids()) < number:
            await server.feed.wait_for_change("events", server.feed.get_version("events"))
        return agent


@asynccontextmanager
async def lose_images(directory: Path, images: Mapping[str, SmallImage] = IMAGES) -> AsyncIterator[Fleet]:
    async with run_fleet_server() as server, AsyncExitStack() as stack:
        for name, image in images.items():
            await upload_image(server.images, name, image)
        await record_images(server.images, server.store, server.clock)
        shutil.rmtree(server.images.directory)
        await server.images.open(server.store.now(lambda repositories: repositories.image_records.all()))
        assert not server.images.all()
        yield Fleet(server, stack, directory)


async def test_images_return_with_their_digests_and_each_blob_is_sent_once(tmp_path: Path, monkeypatch) -> None:
    async with lose_images(tmp_path) as fleet:
        expected, sizes, add_blob = fleet.images.expected.stored, [], fleet.images.add_lost_blob

        async def count_blob(digests: set[str], size: int, data: Any) -> None:
            sizes.append(size)
            await add_blob(digests, size, data)

        monkeypatch.setattr(fleet.images, "add_lost_blob", count_blob)
        docker = FakeDocker(ON_NODE)
        await fleet.join(docker)
        await fleet.join(docker)
        await fleet.refill.advance()
        assert docker.exports == [[name] for name in reversed(ON_NODE)]
        assert len(sizes) == len({digest for image in IMAGES.values() for digest in image.blobs})
        assert not fleet.images.recovering
        await fleet.images.open()
        assert fleet.images.inventory.stored == expected


def build_pod(image: str, ready: str = "False", owner: str = "ReplicaSet") -> dict[str, Any]:
    return {
        "metadata": {"ownerReferences": [{"kind": owner}]},
        "spec": {"containers": [{"image": image}]},
        "status": {"conditions": [{"type": "Ready", "status": ready}]},
    }


@pytest.mark.parametrize("form", ["tag", "build tag", "digest"])
async def test_restic_and_the_images_of_waiting_pods_return_first(tmp_path: Path, form: str) -> None:
    blog = "docker.io/library/blog:1"
    images = IMAGES | {name: build_small_image(name.encode()) for name in (blog, RESTIC_IMAGE)}
    async with lose_images(tmp_path, images) as fleet:
        digest = images[SHOP].digest
        name = {"tag": "shop:1", "build tag": add_build_tag(SHOP, [digest]), "digest": f"shop@{digest}"}[form]
        fleet.pods = [build_pod(name), build_pod(blog, ready="True"), build_pod(ETCD, owner="DaemonSet")]
        docker = FakeDocker({f"192.0.2.1:7072/{name}": image for name, image in images.items()})
        await fleet.join(docker)
        await fleet.refill.advance()
        assert docker.exports == [[f"192.0.2.1:7072/{name}"] for name in (RESTIC_IMAGE, SHOP, AGENT_IMAGE, ETCD, blog)]


@pytest.mark.parametrize("has_restic", [True, False])
async def test_restic_does_not_wait_for_the_exports_of_an_earlier_node(tmp_path: Path, monkeypatch, has_restic) -> None:
    restic = {RESTIC_IMAGE: build_small_image(b"restic")}
    async with lose_images(tmp_path, IMAGES | restic) as fleet:
        await fleet.join(FakeDocker(ON_NODE))
        restore = fleet.images.restore_complete_images
        states = []

        async def finish_export() -> None:
            await restore()
            if not states:
                await fleet.join(FakeDocker(restic if has_restic else {}))
                fleet.now += FIRST_NODE_SECONDS
            states.append((RESTIC_IMAGE in fleet.images.recovering, SHOP in fleet.images.recovering))

        monkeypatch.setattr(fleet.images, "restore_complete_images", finish_export)
        await fleet.refill.advance()
        assert states[:2] == [(True, True), (False, True)]
        assert (RESTIC_IMAGE in fleet.images.all()) == has_restic


async def test_every_holder_of_volume_copies_keeps_restic(tmp_path: Path, monkeypatch) -> None:
    async with lose_images(tmp_path, {RESTIC_IMAGE: build_small_image(b"restic")}) as fleet:
        await upload_image(fleet.images, CONTROLLER_IMAGE, build_small_image(b"controller"))
        for _ in range(4):
            await fleet.join(FakeDocker({}))
        nodes = sorted(fleet.server.store.now(lambda stored: stored.nodes.all()), key=lambda node: node.name)
        holders = fleet.server.deps.holder_images
        seeds = fleet.sessions.seeds
        read = holders._read
        monkeypatch.setattr(holders, "_read", lambda *arguments: (read(*arguments)[0], [build_cluster()]))
        monkeypatch.setattr(holders, "_list_copy_holders", lambda: nodes[1:3])
        await holders.refresh(lambda spares, others: seeds.set_spare_images(spares, (), others))
        lists = [[*map(strip_build_tag, (await seeds.get_image_sources(node)).spares.references)] for node in nodes]
        assert lists == [[CONTROLLER_IMAGE, RESTIC_IMAGE]] * 2 + [[RESTIC_IMAGE], []]


async def test_altered_layer_is_not_stored_and_a_later_node_provides_the_image(tmp_path: Path) -> None:
    image = IMAGES[ETCD]
    altered = SmallImage(image.manifest, {key: blob.replace(b"base", b"evil") for key, blob in image.blobs.items()})
    async with lose_images(tmp_path) as fleet:
        await fleet.join(FakeDocker({ETCD: altered}))
        await fleet.refill.advance()
        fleet.now += NEXT_NODE_SECONDS
        await fleet.refill.advance()
        assert (fleet.images.all(), fleet.images.recovering) == ({}, set())
        assert not any(b"evil" in path.read_bytes() for path in fleet.images.directory.rglob("data"))
        await fleet.join(FakeDocker({ETCD: image}))
        await fleet.refill.advance()
        assert list(fleet.images.all()) == [ETCD]


async def test_image_that_docker_exports_without_layers_comes_from_a_later_node(tmp_path: Path, caplog) -> None:
    image = IMAGES[ETCD]
    async with lose_images(tmp_path) as fleet:
        await fleet.join(FakeDocker({ETCD: image}, omits_blobs=True))
        await fleet.refill.advance()
        assert ETCD in fleet.images.lost
        await fleet.join(FakeDocker({ETCD: image}))
        await fleet.refill.advance()
        assert list(fleet.images.all()) == [ETCD]
    assert caplog.text.count(OMISSION_CAUSE) == 1


async def test_interrupted_export_is_repeated(tmp_path: Path) -> None:
    async with lose_images(tmp_path) as fleet:
        docker = FakeDocker(ON_NODE, cut_at=len(BASE) // 2)
        await fleet.join(docker)
        await fleet.refill.advance()
        assert ETCD in fleet.images.recovering
        assert build_image_list(fleet.images, show_builds=False).refill_error
        docker.cut_at = None
        fleet.now += FIRST_RETRY_SECONDS
        await fleet.refill.advance()
        assert (fleet.images.lost, fleet.images.refill_error) == ({}, "")


async def test_failed_export_counts_while_its_node_is_disconnected_until_it_leaves_the_fleet(tmp_path: Path) -> None:
    async with lose_images(tmp_path) as fleet:
        await fleet.join(FakeDocker(ON_NODE, cut_at=len(BASE) // 2))
        await fleet.refill.advance()
        assert "node-1" in fleet.images.refill_error
        [node_id] = fleet.sessions.get_connected_ids()
        await fleet.stack.aclose()
        fleet.sessions.forget(node_id)
        await fleet.refill.advance()
        assert "fairlead node forget node-1" in fleet.images.refill_error
        await fleet.server.store.write(lambda stored: stored.nodes.remove(node_id))
        await fleet.refill.advance()
        assert not fleet.images.refill_error


async def test_node_exports_neither_its_owners_images_nor_against_its_policy(tmp_path: Path) -> None:
    async with lose_images(tmp_path) as fleet:
        await fleet.join(FakeDocker({"private:1": IMAGES[SHOP]}))
        await fleet.join(FakeDocker(ON_NODE), is_allowed=False)
        await fleet.refill.advance()
        assert not fleet.images.all()


async def test_image_of_a_containerd_pod_is_recovered(tmp_path: Path) -> None:
    blobs = tmp_path / CONTAINERD_BLOBS.lstrip("/")
    blobs.mkdir(parents=True)
    for digest, content in IMAGES[SHOP].blobs.items():
        (blobs / digest.removeprefix("sha256:")).write_bytes(content)
    async with lose_images(tmp_path) as fleet:
        await fleet.join(FakeDocker({}))
        await fleet.refill.advance()
        assert list(fleet.images.all()) == [SHOP]


@pytest.mark.engine
async def test_real_engine_reproduces_the_images(tmp_path: Path) -> None:
    tag, url = secrets.token_hex(4), f"unix://{get_docker_socket()}"
    names = (f"docker.io/fairlead/{name}:contract-{tag}" for name in ("agent", "kubelet", "api-proxy"))
    images = {name: build_small_image(BASE, tag.encode(), name.encode()) for name in names}  # two layers of one size
    with closing(APIClient(url, version="auto")) as client, closing(DockerUserEngine(url)) as docker:
        async with lose_images(tmp_path, images) as fleet:
            list(client.load_image(build_archive(images)))
            for name in images:
                fleet.stack.callback(client.remove_image, name)
            expected = fleet.images.expected.stored
            await fleet.join(docker)
            await fleet.refill.advance()
            assert fleet.images.inventory.stored == expected


async def test_two_holders_get_spare_images_and_one_without_the_controller_is_reported(tmp_path: Path) -> None:
    async with lose_images(tmp_path) as fleet:
        await upload_image(fleet.images, CONTROLLER_IMAGE, build_small_image(b"controller"))
        first, _, _ = [await fleet.join(FakeDocker({})) for _ in range(3)]
        first.runtime.images.add(CONTROLLER_IMAGE)
        holders, seeds = fleet.server.deps.holder_images, fleet.sessions.seeds
        nodes = sorted(
            fleet.server.store.now(lambda repositories: repositories.nodes.all()), key=lambda node: node.name
        )
        assert not (await seeds.get_image_sources(nodes[0])).HasField("spares")
        await holders.refresh(lambda spares, others: seeds.set_spare_images(spares, (), others))
        lists = [(await seeds.get_image_sources(node)).spares.references[:1] for node in nodes]
        assert (lists, list(holders.list_missing_images())) == ([[CONTROLLER_IMAGE], [CONTROLLER_IMAGE], []], [])
        fleet.server.ahead += PULL_GRACE_SECONDS
        await holders.refresh(lambda *_: None)
        assert [
            (item.nodes, item.subject)
            for item in list_fleet_concerns(
                "takeover-image-missing", missing_controller_images=list(holders.list_missing_images())
            )
        ] == [(("node-2",), "takeover-image")]


@pytest.mark.slow
async def test_controller_process_refills_before_a_restore_is_confirmed(tmp_path: Path) -> None:
    controller = await asyncio.to_thread(ControllerProcess, tmp_path, environment={**os.environ, "PATH": str(tmp_path)})
    with closing(controller):
        images = StoredImages(controller.data / IMAGES_DIR, lambda: 1.0)
        await upload_image(images, ETCD, IMAGES[ETCD])
        await images.close()
        controller.start()
        controller.wait_for_log("serving")
        async with controller.channel() as channel:
            token = await nodes_pb2_grpc.TokenServiceStub(channel).CreateToken(nodes_pb2.CreateTokenRequest())
        await asyncio.to_thread(controller.stop)
        shutil.rmtree(images.directory)
        store = SqliteStore.open_exclusive(controller.data, None)
        await store.write(lambda stored: stored.fleets.put(replace(stored.fleets.get(), restored_at=1.0)))
        await store.close()
        controller.start()
        controller.wait_for_log("serving")
        exporter = ImageExporter(FakeDocker(ON_NODE), HostPaths(str(tmp_path)), True, lambda name: "")
        options = {"token": token.secret, "conversations": {IMAGES_RELAY_TARGET: exporter}}
        async with run_connected_agent(token.enrolment_endpoint, tmp_path / "agent", **options):
            assert (await asyncio.to_thread(controller.wait_for_log, "recovered images from a node"))["images"] == 1
