"""The image store keeps one image per platform, and keeps superseded builds while a cluster needs them."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from fairlead_controller.images.fleet_images import BUILD_GRACE_SECONDS
from fairlead_controller.images.image_config import UNKNOWN_PLATFORM, ImageConfig, parse_image_config
from fairlead_controller.model.fleet_image import ImageDeletion
from fairlead_testing.images.fleet_images import SmallImage, StoreHarness, build_small_image, upload_image
from fairlead_wire.errors import Missing, Refused
from fairlead_wire.images.build_tags import add_build_tag
from fairlead_wire.images.labels import KEY_LABEL, NEEDS_GLIBC_LABEL
from fairlead_wire.images.layout import StorageLayout
from fairlead_wire.images.names import parse_image_name
from fairlead_wire.images.platforms import AMD64, ARM64
from fairlead_wire.reasons import Reason

PROXY = "docker.io/fairlead/api-proxy:3.0"
OLD, NEW = build_small_image(b"old"), build_small_image(b"new")
ARM = build_small_image(b"arm", architecture="arm64", labels={KEY_LABEL: "test"})


@pytest.fixture
async def bench(tmp_path: Path) -> AsyncIterator[StoreHarness]:
    harness = StoreHarness(tmp_path / "registry")
    await harness.images.open()
    yield harness
    await harness.images.close()


def format_build(*images: SmallImage) -> str:
    return add_build_tag(PROXY, [image.image_id for image in images])


def get_digests(bench: StoreHarness, reference: str) -> dict[str, str]:
    return {platform: image.digest for platform, image in bench.images.get_platform_images(reference).items()}


async def push(bench: StoreHarness, *images: SmallImage) -> None:
    for image in images:
        bench.now += 1
        await upload_image(bench.images, PROXY, image)


async def expire_builds(bench: StoreHarness) -> None:
    bench.now += BUILD_GRACE_SECONDS + 1
    await bench.collect_garbage()
    await bench.reopen()


def write_released_layout(bench: StoreHarness, image: SmallImage) -> None:
    """Store an image as version 0.1.0 did: under its tag only."""
    layout, name = StorageLayout(bench.directory), parse_image_name(PROXY)
    links = {layout.get_layer_link(name.repository, digest): digest for digest in image.blobs} | dict.fromkeys(
        (
            layout.get_revision_link(name.repository, image.digest),
            layout.get_index_link(name, image.digest),
            layout.get_current_link(name),
        ),
        image.digest,
    )
    blobs = {**image.blobs, image.digest: image.manifest}
    files = {path: digest.encode() for path, digest in links.items()}
    for path, content in (files | {layout.get_blob_path(digest): blob for digest, blob in blobs.items()}).items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_bytes(content)


async def test_an_image_replaces_only_its_own_platform(bench: StoreHarness) -> None:
    await push(bench, OLD, ARM, NEW)
    before = bench.images.inventory
    await bench.reopen()
    assert bench.images.inventory.stored == before.stored
    assert list(bench.images.all()) == [PROXY]
    assert get_digests(bench, "fairlead/api-proxy:3.0") == {AMD64: NEW.digest, ARM64: ARM.digest}
    assert bench.images.all()[PROXY][ARM64].labels == {KEY_LABEL: "test"}
    assert get_digests(bench, format_build(OLD)) == {AMD64: OLD.digest}
    assert get_digests(bench, format_build(OLD, ARM)) == {AMD64: OLD.digest, ARM64: ARM.digest}
    assert get_digests(bench, format_build(NEW, ARM)) == {AMD64: NEW.digest, ARM64: ARM.digest}


async def test_released_directory_opens_unchanged_and_its_build_survives_an_import(bench: StoreHarness) -> None:
    write_released_layout(bench, OLD)
    files = bench.list_files()
    await bench.reopen()
    await expire_builds(bench)
    assert bench.list_files() == files
    assert get_digests(bench, PROXY) == get_digests(bench, format_build(OLD)) == {AMD64: OLD.digest}
    bench.pinned = {format_build(OLD)}
    await push(bench, NEW)
    await expire_builds(bench)
    assert get_digests(bench, format_build(OLD)) == {AMD64: OLD.digest}


async def test_grace_period_starts_when_a_build_is_superseded(bench: StoreHarness) -> None:
    await push(bench, OLD)
    bench.now += BUILD_GRACE_SECONDS * 100
    await push(bench, NEW)
    bench.now += BUILD_GRACE_SECONDS - 1
    await bench.reopen()
    assert await bench.collect_garbage() == 0
    assert get_digests(bench, format_build(OLD))
    await expire_builds(bench)
    assert list(bench.images.inventory.builds) == [format_build(NEW)]


async def test_pinned_build_keeps_its_blobs_until_no_cluster_needs_it(bench: StoreHarness) -> None:
    await push(bench, OLD, ARM, NEW)
    bench.pinned = {format_build(OLD, ARM)}
    await expire_builds(bench)
    assert get_digests(bench, format_build(OLD, ARM)) == {AMD64: OLD.digest, ARM64: ARM.digest}
    bench.pinned = set()
    await expire_builds(bench)
    assert bench.images.find_missing_blobs([*OLD.blobs, *NEW.blobs, *ARM.blobs]) == tuple(OLD.blobs)


@pytest.mark.parametrize("is_released_layout", [False, True])
async def test_deletion_keeps_pinned_builds_unless_forced(bench: StoreHarness, is_released_layout: bool) -> None:
    if is_released_layout:
        write_released_layout(bench, OLD)
        await bench.reopen()
    else:
        await push(bench, OLD, NEW)
    bench.pinned = {format_build(OLD)}
    assert (await bench.images.delete(ImageDeletion(PROXY))).kept_builds == (format_build(OLD),)
    await expire_builds(bench)
    assert list(bench.images.inventory.stored) == [format_build(OLD)]
    with pytest.raises(Refused) as caught:
        await bench.images.delete(ImageDeletion(format_build(OLD)))
    assert caught.value.reason == Reason.IMAGE_PINNED
    await bench.images.delete(ImageDeletion(format_build(OLD), force=True))
    assert (await bench.reopen()).inventory.stored == {}


async def test_deleting_one_platform_keeps_the_other(bench: StoreHarness) -> None:
    await push(bench, OLD, ARM)
    await bench.images.delete(ImageDeletion(PROXY, ARM64))
    assert list((await bench.reopen()).inventory.stored) == [PROXY, format_build(OLD)]
    assert get_digests(bench, PROXY) == {AMD64: OLD.digest}
    with pytest.raises(Missing):
        await bench.images.delete(ImageDeletion(PROXY, ARM64))


async def test_a_current_build_tag_cannot_be_replaced_or_deleted(bench: StoreHarness) -> None:
    await push(bench, OLD)
    with pytest.raises(Refused):
        await upload_image(bench.images, format_build(OLD), NEW)
    with pytest.raises(Refused):
        await bench.images.delete(ImageDeletion(format_build(OLD), force=True))
    assert get_digests(bench, format_build(OLD)) == {AMD64: OLD.digest}


@pytest.mark.parametrize("tag", ["1-build.0123456789ab", "x" * 128])
async def test_a_tag_that_cannot_get_a_build_id_is_an_ordinary_tag(bench: StoreHarness, tag: str) -> None:
    await upload_image(bench.images, f"example.com/shop:{tag}", OLD)
    await expire_builds(bench)
    assert (list(bench.images.all()), bench.images.inventory.builds) == ([f"example.com/shop:{tag}"], {})


async def test_a_damaged_platform_does_not_hide_the_other(bench: StoreHarness) -> None:
    await push(bench, OLD, ARM)
    StorageLayout(bench.directory).get_blob_path(ARM.image_id).unlink()
    assert list((await bench.reopen()).all()) == [PROXY]
    assert get_digests(bench, PROXY) == {AMD64: OLD.digest}
    await push(bench, ARM)
    await bench.reopen()
    assert get_digests(bench, format_build(OLD, ARM)) == {AMD64: OLD.digest, ARM64: ARM.digest}


@pytest.mark.parametrize(
    ("document", "expected"),
    [
        ({"os": "linux", "architecture": "arm64", "variant": "v8"}, ImageConfig(ARM64)),
        (
            {"config": {"Labels": {KEY_LABEL: "b", NEEDS_GLIBC_LABEL: 1, "c": "d"}}},
            ImageConfig(AMD64, {KEY_LABEL: "b"}),
        ),
        ({"config": {"Labels": None}}, ImageConfig()),
        ([], ImageConfig()),
        ({"architecture": "arm64; reboot"}, ImageConfig(UNKNOWN_PLATFORM)),
    ],
)
def test_image_configuration_is_read_leniently(document: object, expected: ImageConfig) -> None:
    assert parse_image_config(json.dumps(document).encode()) == expected
