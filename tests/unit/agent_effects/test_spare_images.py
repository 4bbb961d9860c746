"""The images that a node keeps for a takeover, and pulls while the fleet's registry recovers."""

from __future__ import annotations

import asyncio
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead.agent.v1 import images_pb2
from fairlead_agent.images.fetching import ImageFetcher
from fairlead_agent.images.garbage_collector import ImageGarbageCollector
from fairlead_agent.images.gc_policy import RETENTION_SECONDS
from fairlead_agent.images.seed_storage import SeedStorage
from fairlead_agent.images.sources import ImageSourcesCache
from fairlead_agent.images.spare_images import SpareImageKeeper
from fairlead_agent.machine.view import PersistentState
from fairlead_controller.plan.catalog import RESTIC_IMAGE
from fairlead_testing.agent.fake_runtime import FakeRuntime
from fairlead_wire.images.layout import StorageLayout
from fairlead_wire.protocol.usage import MAX_SPARE_IMAGE_DISK_USAGE

REGISTRY, REPOSITORY = "192.0.2.1:7072", "docker.io/fairlead/controller"
IMAGE = f"{REPOSITORY}:1.0.0"


class Holder:
    """The image handling of one agent."""

    def __init__(self, state: Path) -> None:
        self.runtime, self.sources = FakeRuntime(()), ImageSourcesCache()
        self.now = self.usage = 0.0
        self.collector = ImageGarbageCollector(self.runtime, state, PersistentState, lambda: 0.0, lambda: self.now)
        self.fetcher = ImageFetcher(runtime=self.runtime, sources=self.sources, on_fetched=self.collector.record_fetch)
        self.keeper = SpareImageKeeper(self.sources, state, self.fetcher.fetch_fleet_build, lambda: self.usage)

    def announce(self, *spares: str, build: str = "a") -> str:
        digest = f"sha256:{build * 64}"
        name = f"{REGISTRY}/{REPOSITORY}@{digest}"
        self.runtime.registry.add(name)
        self.runtime.ids[name] = digest
        message = images_pb2.ImageSources(registries=[REGISTRY], spares=images_pb2.SpareImages(references=spares))
        message.images.add(reference=IMAGE, digest=digest, image_id=digest)
        self.sources.update_sources(message)
        return digest

    async def pass_retention(self) -> set[str]:
        await self.keeper.sync()
        self.now += RETENTION_SECONDS + 1
        await self.collector.collect()
        return self.runtime.images


async def test_spare_image_stays_without_a_controller_until_it_is_released(tmp_path: Path) -> None:
    holder = Holder(tmp_path)
    holder.announce(IMAGE)
    await holder.keeper.sync()
    holder.sources.update_sources(images_pb2.ImageSources())  # as after a restart of the agent
    assert await holder.pass_retention() == {IMAGE}
    holder.announce()
    assert not await holder.pass_retention()


async def test_pruned_image_returns_once_the_disk_has_space(tmp_path: Path) -> None:
    holder = Holder(tmp_path)
    holder.announce(IMAGE)
    await holder.keeper.sync()
    await holder.runtime.forget_image(IMAGE)
    holder.announce(IMAGE)  # the fake registry serves an image ID only once
    holder.usage = MAX_SPARE_IMAGE_DISK_USAGE
    assert not await holder.pass_retention()
    holder.usage = 0.5
    assert await holder.pass_retention() == {IMAGE}


async def test_restic_is_pulled_however_full_the_disk_is(tmp_path: Path) -> None:
    holder = Holder(tmp_path)
    restic = f"{RESTIC_IMAGE}-build.0123456789ab"
    holder.announce(IMAGE, restic)
    fetch = AsyncMock()
    await SpareImageKeeper(holder.sources, tmp_path, fetch, lambda: 0.99).sync()
    fetch.assert_awaited_once_with(restic)


@pytest.mark.parametrize(("total", "free", "has_room"), [(200, 36, True), (200, 20, False), (50, 9, False)])
def test_large_disk_keeps_a_bounded_reserve_for_pushed_images(tmp_path, monkeypatch, total, free, has_room) -> None:
    monkeypatch.setattr("shutil.disk_usage", lambda _: Mock(total=total << 30, free=free << 30))
    assert SeedStorage(StorageLayout(tmp_path)).make_room(1 << 30, ()) == has_room


async def test_rebuilt_controller_replaces_the_spare_image(tmp_path: Path) -> None:
    holder = Holder(tmp_path)
    holder.announce(IMAGE)
    await holder.keeper.sync()
    rebuilt = holder.announce(IMAGE, build="b")
    assert await holder.pass_retention() == {IMAGE}
    assert await holder.runtime.image_id(IMAGE) == rebuilt


async def test_pull_waits_for_a_recovering_image(tmp_path: Path) -> None:
    holder = Holder(tmp_path)
    holder.sources.update_sources(images_pb2.ImageSources(registries=[REGISTRY], recovering=[IMAGE]))
    asyncio.get_running_loop().call_later(0.05, holder.announce)
    await holder.fetcher.ensure_image(IMAGE)
    assert holder.runtime.images == {IMAGE}


async def test_a_volume_operation_prefers_the_fleets_newer_build(tmp_path: Path) -> None:
    holder = Holder(tmp_path)
    holder.announce()
    await holder.fetcher.fetch_newest_build(IMAGE)
    rebuilt = holder.announce(build="b")
    await holder.fetcher.fetch_newest_build(IMAGE)
    assert await holder.runtime.image_id(IMAGE) == rebuilt

    holder.announce(build="c")
    holder.runtime.registry.clear()
    await holder.fetcher.fetch_newest_build(IMAGE)
    assert await holder.runtime.image_id(IMAGE) == rebuilt
