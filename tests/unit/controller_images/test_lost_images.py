"""Pushes and deletions while the registry has lost images, and the disk reserve."""

from __future__ import annotations

import shutil
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path

import pytest

from fairlead_controller.fleet_state.disk_reserve import DiskReserve
from fairlead_controller.image_recovery.batches import MAX_BATCH_BYTES, split_into_batches
from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.images.lost_images import select_lost
from fairlead_controller.model.fleet_image import ImageDeletion
from fairlead_controller.plan.desired.eviction import DEFAULT_THRESHOLDS
from fairlead_testing.images.fake_fleet_images import build_fleet_image
from fairlead_testing.images.fleet_images import StoreHarness, build_small_image, upload_image
from fairlead_wire.errors import Refused
from fairlead_wire.images.build_tags import add_build_tag
from fairlead_wire.images.platforms import AMD64, ARM64

SHOP = "docker.io/library/shop:1"
INTEL, ARM = build_small_image(b"intel"), build_small_image(b"arm", architecture="arm64")


@pytest.fixture
async def images(tmp_path: Path) -> AsyncIterator[StoredImages]:
    """A registry that has lost both platforms of one tag."""
    images = StoreHarness(tmp_path / "registry").images
    await upload_image(images, SHOP, INTEL)
    await upload_image(images, SHOP, ARM)
    shutil.rmtree(images.directory)
    await images.open(images.expected.stored)
    yield images
    await images.close()


async def test_build_tag_is_served_only_with_all_of_its_platforms(images: StoredImages) -> None:
    both = add_build_tag(SHOP, [INTEL.image_id, ARM.image_id])
    await upload_image(images, SHOP, INTEL)
    assert ([*images.all()[SHOP]], [*images.lost[SHOP]], images.get_platform_images(both)) == ([AMD64], [ARM64], {})
    await upload_image(images, SHOP, ARM)
    assert (images.lost, both in images.inventory.stored) == ({}, True)


async def test_download_from_s3_completes_a_tag_that_nodes_have_partly_refilled(images: StoredImages) -> None:
    await upload_image(images, SHOP, INTEL)
    for content in ARM.blobs.values():
        await images.publish_blob(SHOP, content, 0.0)
    await images.change_links(lambda: None)
    assert ([*images.all()[SHOP]], images.lost) == ([AMD64, ARM64], {})


async def test_recovery_does_not_undo_a_push(images: StoredImages) -> None:
    newer = build_small_image(b"newer")
    await upload_image(images, SHOP, newer)
    await upload_image(images, "copy:1", INTEL)
    assert images.all()[SHOP][AMD64].digest == newer.digest
    assert images.get_platform_images(add_build_tag(SHOP, [INTEL.image_id]))


async def test_deleted_image_does_not_return_with_an_older_database(images: StoredImages) -> None:
    recorded = images.expected.stored
    await images.delete(ImageDeletion(SHOP))
    assert not images.expected.stored
    await images.open(recorded)
    assert not images.lost


def test_later_push_wins_between_database_and_disk() -> None:
    old = {SHOP: {AMD64: build_fleet_image(SHOP)}}
    new = {SHOP: {AMD64: replace(build_fleet_image(SHOP, build="2"), put_at=1.0)}}
    assert (select_lost(new, old), select_lost(old, new)) == (new, {})


def test_batches_count_a_shared_base_once() -> None:
    size = MAX_BATCH_BYTES * 2 // 3
    images = [build_fleet_image("a", one=size), build_fleet_image("b", two=size), build_fleet_image("c", one=size)]
    assert sorted(map(len, split_into_batches(images))) == [1, 2]


@pytest.mark.parametrize(("total_gib", "reserve_gib"), [(50, 8.5), (2048, 17)])
async def test_upload_stops_above_the_eviction_threshold(tmp_path: Path, monkeypatch, total_gib, reserve_gib) -> None:
    reserve = DiskReserve(DEFAULT_THRESHOLDS)
    usage = shutil.disk_usage(tmp_path)._replace(total=total_gib << 30, free=int(reserve_gib * 2**30) + 50_000)
    monkeypatch.setattr(shutil, "disk_usage", lambda path: usage)

    async def read_reserve() -> DiskReserve:
        return reserve

    images = StoredImages(tmp_path, lambda: 1.0, read_reserve=read_reserve)
    await upload_image(images, SHOP, INTEL)
    with pytest.raises(Refused):
        await upload_image(images, "large:1", build_small_image(bytes(60_000)))
    await images.close()
