"""A pushed image reaches the holders and the nodes' pods before the push returns, and survives the controller."""

from __future__ import annotations

import asyncio
import shutil
import threading
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, closing, suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest.mock import AsyncMock

import pytest

from fairlead.api.v1 import images_pb2
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.images import seed_listings
from fairlead_agent.images.export import ImageExporter
from fairlead_agent.images.pushed_images import UNUSED_RETENTION_SECONDS
from fairlead_agent.images.seed_listings import UNKNOWN_RETENTION_SECONDS
from fairlead_controller.api.actions.verify_image import verify_image
from fairlead_controller.dispatch.session import Session
from fairlead_controller.image_recovery import holder_images
from fairlead_controller.image_recovery.holder_images import CONTROLLER_IMAGE
from fairlead_controller.image_recovery.pushed_copies import GRACE_SECONDS
from fairlead_controller.image_recovery.records import record_images
from fairlead_controller.image_recovery.refill import RegistryRefill
from fairlead_controller.model.fleet_image import ImageDeletion
from fairlead_controller.model.node import Claim, Node, NodeRole
from fairlead_controller.plan.catalog import REGISTRY_IMAGE
from fairlead_testing.agent.connected_agent import ConnectedAgent, run_connected_agent
from fairlead_testing.agent.fake_host import FakeHost
from fairlead_testing.controller.fleet_server import FleetServer, run_fleet_server
from fairlead_testing.controller.lab_cluster import build_lab_spec
from fairlead_testing.images.fake_seed import FakeSeed
from fairlead_testing.images.fleet_images import SmallImage, build_small_image, upload_image
from fairlead_testing.planner.concerns import list_fleet_concerns
from fairlead_wire.errors import Unreachable
from fairlead_wire.images.exports import IMAGES_RELAY_TARGET
from fairlead_wire.images.platforms import AMD64
from fairlead_wire.protocol.facts import Capability, Facts

SHOP, BLOG, REGISTRY = "docker.io/library/shop:1", "docker.io/library/blog:1", "192.0.2.1:7072"
FIRST, SECOND = build_small_image(b"base", b"first"), build_small_image(b"base", b"second")
HOLDERS = ["node-1", "node-2"]


@dataclass
class Fleet:
    """A controller and three members of a cluster, whose Docker has no images. The first two are the holders."""

    server: FleetServer
    agents: list[ConnectedAgent] = field(default_factory=list)
    seeds: list[FakeSeed] = field(default_factory=list)

    async def join(self, stack: AsyncExitStack, directory: Path) -> None:
        server, number = self.server, len(self.agents) + 1
        address = f"198.51.100.{number}"

        class Host(FakeHost):
            async def read_facts(self, runtime: Any) -> Facts:
                return Facts(f"node-{number}", address=address, capabilities=(Capability.COPIES,))

        seed = stack.enter_context(closing(FakeSeed(directory / "seed", server.images.directory, f"{address}:7073")))
        docker: Any = SimpleNamespace(send=AsyncMock(return_value=[]))
        exporter = ImageExporter(docker, HostPaths(str(directory)), True, lambda name: "", seed.find_storage)
        options = {"seed": seed, "pushed_images": seed.keeper, "conversations": {IMAGES_RELAY_TARGET: exporter}}
        agent = run_connected_agent(
            server.enrollment_endpoint, directory / "state", token=server.token(), host=Host(), **options
        )
        self.agents.append(await stack.enter_async_context(agent))
        self.seeds.append(seed)
        while len(server.dispatch.sessions.get_connected_ids()) < number:
            await server.feed.wait_for_change("events", server.feed.get_version("events"))

    def list_nodes(self) -> list[Node]:
        return sorted(self.server.store.now(lambda repositories: repositories.nodes.all()), key=lambda node: node.name)

    async def choose_holders(self) -> None:
        sessions = self.server.dispatch.sessions
        await self.server.deps.holder_images.refresh(
            lambda spares, _: sessions.seeds.set_spare_images(spares, sessions.get_connected_ids())
        )

    async def push(self, reference: str, image: SmallImage) -> images_pb2.VerifyFleetImageResponse:
        await upload_image(self.server.images, reference, image)
        return await verify_image(self.server.deps, reference)

    async def lose_images(self) -> None:
        images = self.server.images
        await record_images(images, self.server.store, self.server.clock)
        shutil.rmtree(images.directory)
        await images.open(self.server.store.now(lambda repositories: repositories.image_records.all()))

    def set_lineage(self, lineage: str) -> None:
        store = self.server.store
        fleet = store.now(lambda repositories: repositories.fleets.get())
        store.now(lambda repositories: repositories.fleets.put(replace(fleet, lineage=lineage)))

    def has_copy(self, reference: str, image: SmallImage) -> bool:
        """Return whether the first holder has all blobs of an image."""
        layout = self.seeds[0].storage.layout
        repository = reference.rpartition(":")[0]
        return all(
            layout.get_blob_path(digest).exists() and layout.get_layer_link(repository, digest).exists()
            for digest in image.blobs
        )

    async def list_warnings(self) -> list[Any]:
        await self.server.deps.pushed_copies.refresh()
        uncopied = self.server.deps.pushed_copies.find_uncopied()
        return list(list_fleet_concerns("image-on-one-server", uncopied_images=uncopied))


@pytest.fixture
async def fleet(tmp_path: Path) -> AsyncIterator[Fleet]:
    async with run_fleet_server() as server, AsyncExitStack() as stack:
        server.images.set_registry_endpoint(REGISTRY)
        for name in (CONTROLLER_IMAGE, REGISTRY_IMAGE):
            await upload_image(server.images, name, build_small_image(name.encode()))
        fleet = Fleet(server)
        for number in range(3):
            await fleet.join(stack, tmp_path / str(number))
        server.store.now(lambda repositories: repositories.clusters.add_revision(build_lab_spec(), "", {}, 0))
        claims = [Claim(node.id, "lab", NodeRole.WORKER, index) for index, node in enumerate(fleet.list_nodes())]
        server.store.now(lambda repositories: repositories.claims.add_many(claims))
        await fleet.choose_holders()
        yield fleet


async def refill_registry(fleet: Fleet) -> None:
    dispatch = fleet.server.dispatch
    get_connected = dispatch.sessions.get_connected_ids
    await RegistryRefill(
        fleet.server.images,
        dispatch.relays,
        get_connected,
        AsyncMock(return_value={}),
        float,
        AsyncMock(return_value=[]),
    ).advance()


async def test_pods_of_every_node_get_each_push_before_it_returns(fleet: Fleet) -> None:
    for image in (FIRST, SECOND):
        result = await fleet.push(SHOP, image)
        assert [agent.pod_sources.images[SHOP].digest for agent in fleet.agents] == [image.digest] * 3
        assert (list(result.unconfirmed_nodes), list(result.node_platforms)) == ([], [AMD64])


async def test_push_during_the_sending_of_older_sources_is_not_confirmed_with_them(fleet: Fleet, monkeypatch) -> None:
    is_sending, is_queued = asyncio.Event(), asyncio.Event()
    node_id, write, send = fleet.list_nodes()[2].id, Session._write_message, Session.send_instruction

    async def write_slowly(session: Session, context: Any, message: Any) -> None:
        if session.node_id == node_id and message.HasField("image_sources"):
            is_sending.set()
            await is_queued.wait()
        await write(session, context, message)
        if session.node_id == node_id and message.HasField("instruction"):
            await asyncio.gather(*session._pending_results.values())

    async def send_and_signal(session: Session, instruction: Any) -> Any:
        if session.node_id == node_id:
            is_queued.set()
        return await send(session, instruction)

    monkeypatch.setattr(Session, "_write_message", write_slowly)
    monkeypatch.setattr(Session, "send_instruction", send_and_signal)
    fleet.server.dispatch.sessions.push_image_sources()
    await is_sending.wait()
    await fleet.push(SHOP, FIRST)
    assert SHOP in fleet.agents[2].pod_sources.images


async def test_pods_try_their_own_seed_then_the_controller_then_the_other_holder(fleet: Fleet) -> None:
    await fleet.push(SHOP, FIRST)
    await fleet.push(SHOP, SECOND)
    first, second = (seed.address for seed in fleet.seeds[:2])
    assert fleet.agents[1].pod_sources.pod_registries == (second, first, REGISTRY)  # the first is the zone's seed
    assert fleet.agents[2].pod_sources.pod_registries == (first, REGISTRY, second)


async def test_node_that_cannot_confirm_is_named(fleet: Fleet) -> None:
    await fleet.agents[2].stop()
    result = await fleet.push(SHOP, FIRST)
    assert [failure.node for failure in result.unconfirmed_nodes] == ["node-3"]


@pytest.mark.parametrize("architecture", ["amd64", "arm64"])
async def test_image_that_no_pod_has_used_survives_the_controller(fleet: Fleet, architecture: str) -> None:
    image = build_small_image(b"base", b"unused", architecture=architecture)
    assert list((await fleet.push(SHOP, image)).copy_nodes) == HOLDERS
    await fleet.lose_images()
    fleet.seeds[0].ahead = fleet.seeds[1].ahead = UNUSED_RETENTION_SECONDS + 1
    await fleet.server.deps.pushed_copies.refresh()

    await refill_registry(fleet)
    assert [stored.digest for stored in fleet.server.images.get_platform_images(SHOP).values()] == [image.digest]


async def test_replaced_image_of_a_namespace_without_a_tenant_survives_the_controller(fleet: Fleet) -> None:
    reference = "lab.fairlead.internal/plain/web:latest"
    await upload_image(fleet.server.images, reference, FIRST)  # as if before these nodes became the holders
    assert list((await fleet.push(reference, SECOND)).copy_nodes) == HOLDERS
    await fleet.server.deps.pushed_copies.refresh()
    await fleet.lose_images()

    await refill_registry(fleet)
    await verify_image(fleet.server.deps, reference)
    assert {FIRST.digest, SECOND.digest} <= {image.digest for image in fleet.agents[2].pod_sources.images.values()}


async def test_former_holder_keeps_its_seed_while_a_pushed_image_is_lost(fleet: Fleet) -> None:
    seeds, node = fleet.server.dispatch.sessions.seeds, fleet.list_nodes()[1]
    assert not (await seeds.get_image_sources(node)).seeding.wanted, "the images of bundles need no holder's seed"
    await fleet.push(SHOP, FIRST)
    assert (await seeds.get_image_sources(node)).seeding.keeps_images
    assert seeds.is_seed(node), "the seed needs a certificate"

    await fleet.lose_images()
    assert (await seeds.get_image_sources(node)).seeding.keeps_images
    seeds.set_spare_images({}, ())
    assert not (await seeds.get_image_sources(node)).HasField("seeding")
    await upload_image(fleet.server.images, SHOP, FIRST)
    message = await seeds.get_image_sources(node)
    assert (message.HasField("seeding"), message.seeding.wanted) == (True, False)


async def test_round_repairs_a_copy_and_deletes_only_the_layers_of_deleted_images(fleet: Fleet) -> None:
    await fleet.push(SHOP, FIRST)
    await fleet.push(BLOG, SECOND)
    await fleet.server.images.delete(ImageDeletion(BLOG))
    seed = fleet.seeds[0]
    layout = seed.storage.layout
    layout.get_blob_path(FIRST.image_id).unlink()
    seed.paths.clear()

    def list_digests(directory: Path) -> set[str]:
        return {f"sha256:{path.parent.name}" for path in directory.rglob("*") if path.is_file()}

    await fleet.server.deps.pushed_copies.refresh()
    assert seed.paths == [f"/v2/docker.io/library/shop/blobs/{FIRST.image_id}"]
    assert list_digests(layout.blobs_dir) == {FIRST.digest, SECOND.digest, *FIRST.blobs, *SECOND.blobs}
    seed.ahead = UNUSED_RETENTION_SECONDS + 1
    await fleet.server.deps.pushed_copies.refresh()
    assert list_digests(layout.blobs_dir) == list_digests(layout.repositories_dir) == {FIRST.digest, *FIRST.blobs}


async def test_status_warns_until_one_holder_has_space_for_a_copy(fleet: Fleet) -> None:
    markers = [seed.storage.layout.root / "full" for seed in fleet.seeds[:2]]
    await asyncio.gather(*(asyncio.to_thread(marker.touch) for marker in markers))
    result = await fleet.push(SHOP, FIRST)
    assert ([failure.node for failure in result.failed_copies], list(result.copy_nodes)) == (HOLDERS, [])
    assert await fleet.list_warnings() == []

    fleet.server.ahead += GRACE_SECONDS
    [warning] = await fleet.list_warnings()
    assert "shop:1" in warning.reason
    assert fleet.server.deps.pushed_copies.find_uncopied().failures == {
        failure.node: failure.message for failure in result.failed_copies
    }
    markers[0].unlink()
    assert await fleet.list_warnings() == []


@pytest.mark.parametrize("is_oldest_lost", [False, True])
async def test_new_image_replaces_the_oldest_copy_on_a_full_disk(fleet: Fleet, is_oldest_lost: bool) -> None:
    images = {f"docker.io/library/shop:{n}": build_small_image(b"base", b"layer %d" % n) for n in range(3)}
    oldest, middle, newest = images.items()
    await fleet.push(*oldest)
    if is_oldest_lost:
        await fleet.lose_images()
    fleet.server.ahead += 1
    await fleet.push(*middle)
    (fleet.seeds[0].storage.layout.root / "full").touch()
    fleet.server.ahead += 1

    assert list((await fleet.push(*newest)).copy_nodes) == HOLDERS
    await fleet.server.deps.pushed_copies.refresh()
    assert [fleet.has_copy(*item) for item in images.items()] == [is_oldest_lost, not is_oldest_lost, True]


async def test_image_that_cannot_fit_replaces_no_copy(fleet: Fleet) -> None:
    await fleet.push(SHOP, FIRST)
    (fleet.seeds[0].storage.layout.root / "full").touch()
    fleet.server.ahead += 1
    result = await fleet.push(BLOG, build_small_image(bytes(100_000)))
    assert (list(result.copy_nodes), fleet.has_copy(SHOP, FIRST)) == (["node-2"], True)


async def test_replaced_build_is_evicted_before_an_older_image_in_use(fleet: Fleet) -> None:
    blog, old_shop, new_shop = (build_small_image(b"base", b"layer %d" % n) for n in range(3))
    for reference, image in ((BLOG, blog), (SHOP, old_shop)):
        await fleet.push(reference, image)
        fleet.server.ahead += 1
    (fleet.seeds[0].storage.layout.root / "full").touch()

    assert list((await fleet.push(SHOP, new_shop)).copy_nodes) == HOLDERS
    assert (fleet.has_copy(BLOG, blog), fleet.has_copy(SHOP, old_shop)) == (True, False)


async def test_copy_that_a_restored_database_does_not_list_is_kept_for_a_month(fleet: Fleet, monkeypatch) -> None:
    copies, seed = fleet.server.deps.pushed_copies, fleet.seeds[0]
    await fleet.push(SHOP, FIRST)
    await fleet.push(BLOG, SECOND)
    await fleet.server.images.delete(ImageDeletion(BLOG))
    fleet.set_lineage("restored")
    seed.ahead = 2 * UNKNOWN_RETENTION_SECONDS  # the controller was down for that long
    (seed.storage.layout.root / "full").touch()
    fleet.server.ahead += 1
    await fleet.push("docker.io/library/wiki:1", build_small_image(b"base", b"wiki"))

    await copies.refresh()
    assert (fleet.has_copy(BLOG, SECOND), await seed.keeper.has_unknown_copies("restored")) == (True, True)
    seed.ahead += UNKNOWN_RETENTION_SECONDS + 1  # the clock jumps
    await copies.refresh()
    assert fleet.has_copy(BLOG, SECOND)

    monkeypatch.setattr(seed_listings, "MAX_STEP_SECONDS", UNKNOWN_RETENTION_SECONDS)
    fleet.set_lineage("restored again")
    seed.ahead += UNKNOWN_RETENTION_SECONDS
    await copies.refresh()
    assert (fleet.has_copy(BLOG, SECOND), await seed.keeper.has_unknown_copies("restored again")) == (False, False)


async def test_request_to_remove_a_seed_names_the_lineage(fleet: Fleet) -> None:
    fleet.set_lineage("restored")
    seeding = (await fleet.server.dispatch.sessions.seeds.get_image_sources(fleet.list_nodes()[1])).seeding
    assert (seeding.wanted, seeding.lineage) == (False, "restored")


async def test_parallel_pushes_do_not_download_a_shared_layer_at_the_same_time(fleet: Fleet) -> None:
    """The registry does not save a layer while it is downloading that layer for another repository."""
    [shared] = set(FIRST.blobs) & set(SECOND.blobs)
    both = threading.Barrier(2)
    overlaps = []

    def wait_for_other_request(path: str) -> None:
        if path.endswith(shared):
            with suppress(threading.BrokenBarrierError):
                overlaps.append(both.wait(1))

    fleet.seeds[0].on_request = wait_for_other_request
    await upload_image(fleet.server.images, SHOP, FIRST)
    await upload_image(fleet.server.images, BLOG, SECOND)
    await asyncio.gather(*(verify_image(fleet.server.deps, name) for name in (SHOP, BLOG)))
    assert (overlaps, fleet.has_copy(SHOP, FIRST), fleet.has_copy(BLOG, SECOND)) == ([], True, True)


async def test_push_right_after_the_start_of_the_controller_is_copied(fleet: Fleet, monkeypatch) -> None:
    monkeypatch.setattr(holder_images, "INTERVAL_SECONDS", 3600)
    worker = fleet.server.deps.holder_images
    worker.holders = ()
    task = asyncio.create_task(worker.run(lambda *_: None))
    try:
        assert list((await fleet.push(SHOP, FIRST)).copy_nodes) == HOLDERS
    finally:
        task.cancel()


async def test_copies_do_not_count_unless_a_backup_lists_the_image(fleet: Fleet) -> None:
    async def fail_backup() -> None:
        assert SHOP in await fleet.server.store.read(lambda repositories: repositories.image_records.all())
        raise Unreachable("The disk is full.")

    deps = replace(fleet.server.deps, back_up_to_nodes=fail_backup)
    await upload_image(fleet.server.images, SHOP, FIRST)
    result = await verify_image(deps, SHOP)
    assert ([failure.node for failure in result.failed_copies], list(result.copy_nodes)) == (HOLDERS, [])
