"""The image store holds only complete images, deletes unused blobs, and has the same content after a restart."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from fairlead_controller.images.fleet_images import BLOB_GRACE_SECONDS
from fairlead_controller.model.fleet_image import ImageDeletion
from fairlead_testing.images.fleet_images import (
    StoreHarness,
    build_small_image,
    compute_digest,
    iter_chunks,
    upload_image,
)
from fairlead_testing.small_disk import mount_small_disk
from fairlead_wire.errors import FairleadError, Invalid, Missing, Refused
from fairlead_wire.images.layout import StorageLayout
from fairlead_wire.images.names import parse_image_name
from fairlead_wire.images.platforms import AMD64

ETCD, SHOP = "registry.k8s.io/etcd:1", "docker.io/library/shop:1"


@pytest.fixture
async def bench(tmp_path: Path) -> AsyncIterator[StoreHarness]:
    harness = StoreHarness(tmp_path / "registry")
    await harness.images.open()
    yield harness
    await harness.images.close()


async def test_empty_store_creates_no_files(bench: StoreHarness) -> None:
    assert dict(bench.images.all()) == {}
    assert bench.images.find_missing_blobs([compute_digest(b"x")]) == (compute_digest(b"x"),)
    assert (bench.images.size, bench.images.registry) == (0, "")
    assert await bench.collect_garbage() == 0
    assert not bench.directory.exists()


async def test_stored_images_survive_restart(bench: StoreHarness) -> None:
    first, second = build_small_image(b"both", b"one"), build_small_image(b"both", b"two")
    await upload_image(bench.images, "registry.k8s.io/etcd:1", first)
    await upload_image(bench.images, "shop", second)
    before = dict(bench.images.all())
    assert {name: image[AMD64].digest for name, image in before.items()} == {
        ETCD: first.digest,
        "docker.io/library/shop:latest": second.digest,
    }
    assert bench.images.size == sum(map(len, {**first.blobs, **second.blobs}.values())) + len(
        first.manifest + second.manifest
    )
    size = bench.images.size
    after = await bench.reopen()
    assert (dict(after.all()), after.size) == (before, size)


async def test_listeners_are_notified_only_of_real_changes(bench: StoreHarness) -> None:
    notifications: list[tuple[str, list[str]]] = []
    bench.images.on_change(lambda: notifications.append((bench.images.registry, sorted(bench.images.all()))))
    await upload_image(bench.images, SHOP, build_small_image(b"one"))
    await upload_image(bench.images, SHOP, build_small_image(b"one"))
    bench.images.set_registry_endpoint("192.0.2.10:7072")
    bench.images.set_registry_endpoint("192.0.2.10:7072")
    await bench.images.delete(ImageDeletion("shop:1"))
    assert notifications == [("", [SHOP]), ("192.0.2.10:7072", [SHOP]), ("192.0.2.10:7072", [])]


@pytest.mark.parametrize(
    ("digest", "size", "content", "expected"),
    [
        (compute_digest(b"right"), 5, b"wrong", "corrupted"),
        (compute_digest(b"right"), 5, b"righ", "4 of 5 bytes"),
        (compute_digest(b"right"), 5, b"right!", "larger .* 5 bytes"),
        (compute_digest(b"right"), -1, b"right", "-1 bytes"),
        (compute_digest(b"right"), 2**63, b"right", "bytes"),
        ("sha256:right", 5, b"right", "not a valid digest"),
    ],
)
async def test_blob_with_wrong_digest_or_size_leaves_no_files(
    bench: StoreHarness, digest: str, size: int, content: bytes, expected: str
) -> None:
    with pytest.raises(Invalid, match=expected):
        await bench.images.add_blob(digest, size, iter_chunks(content, 2))
    assert bench.list_files() == []


async def test_interrupted_upload_leaves_no_files_and_can_be_retried(bench: StoreHarness) -> None:
    content, started = b"x" * 1000, asyncio.Event()

    async def send_half_and_hang() -> AsyncIterator[bytes]:
        yield content[:500]
        started.set()
        await asyncio.Event().wait()

    upload = asyncio.create_task(bench.images.add_blob(compute_digest(content), 1000, send_half_and_hang()))
    await started.wait()
    assert len(bench.list_files()) == 1
    upload.cancel()
    await asyncio.wait([upload])
    assert bench.list_files() == []
    await bench.images.add_blob(compute_digest(content), 1000, iter_chunks(content))
    assert bench.images.find_missing_blobs([compute_digest(content)]) == ()


async def test_partial_uploads_are_deleted_at_start(bench: StoreHarness) -> None:
    await upload_image(bench.images, SHOP, build_small_image(b"one"))
    complete_files = bench.list_files()
    (bench.directory / "incoming" / "tmpab_12345").write_bytes(b"half")
    await bench.reopen()
    assert bench.list_files() == complete_files


async def test_an_image_needs_all_its_blobs(bench: StoreHarness) -> None:
    image = build_small_image(b"one", b"two")
    first, *rest = image.blobs
    await bench.images.add_blob(first, len(image.blobs[first]), iter_chunks(image.blobs[first]))
    with pytest.raises(Missing, match=f"missing 2 .* 3 blobs.*{rest[0]}"):
        await bench.images.put(SHOP, image.manifest)
    assert dict(bench.images.all()) == {}


async def test_a_manifest_with_wrong_sizes_is_refused(bench: StoreHarness) -> None:
    image = build_small_image(b"one")
    await upload_image(bench.images, SHOP, image)
    size = len(image.blobs[list(image.blobs)[1]])
    wrong = image.manifest.replace(f'"size": {size}'.encode(), f'"size": {size + 1}'.encode())
    with pytest.raises(Invalid, match="blob sizes"):
        await bench.images.put("other", wrong)


@pytest.mark.parametrize("reference", ["", "a@b", "../x", "registry.example.com:5000/shop"])
async def test_a_bad_name_is_refused_before_anything_is_written(bench: StoreHarness, reference: str) -> None:
    with pytest.raises(Invalid):
        await bench.images.put(reference, build_small_image(b"one").manifest)
    with pytest.raises(Invalid):
        await bench.images.delete(ImageDeletion(reference))
    assert bench.list_files() == []


async def test_deleting_last_name_removes_only_unshared_blobs(bench: StoreHarness) -> None:
    first, second = build_small_image(b"both", b"one"), build_small_image(b"both", b"two")
    await upload_image(bench.images, ETCD, first)
    await upload_image(bench.images, SHOP, second)
    bench.now += BLOB_GRACE_SECONDS + 1
    unshared = {digest: content for digest, content in first.blobs.items() if digest not in second.blobs}
    assert (await bench.images.delete(ImageDeletion(ETCD))).freed_bytes == sum(map(len, unshared.values())) + len(
        first.manifest
    )
    assert set(bench.images.find_missing_blobs([*first.blobs, *second.blobs])) == set(unshared)
    bench.now += BLOB_GRACE_SECONDS + 1
    assert (await bench.images.delete(ImageDeletion(SHOP))).freed_bytes > 0
    assert bench.list_files() == ["deleted-tags"]
    assert list(StorageLayout(bench.directory).repositories_dir.iterdir()) == []


async def test_blobs_checked_by_upload_are_kept_for_an_hour(bench: StoreHarness) -> None:
    image = build_small_image(b"one")
    await upload_image(bench.images, SHOP, image)
    bench.now += BLOB_GRACE_SECONDS + 1
    # An upload checks for these blobs and then skips them.
    assert bench.images.find_missing_blobs(image.blobs) == ()
    await bench.images.delete(ImageDeletion(SHOP))
    bench.now += BLOB_GRACE_SECONDS - 1
    assert await bench.collect_garbage() == 0
    await bench.images.put(SHOP, image.manifest)
    await bench.images.delete(ImageDeletion(SHOP))
    bench.now += BLOB_GRACE_SECONDS * 2
    assert await bench.collect_garbage() == image.size + len(image.manifest)


async def test_published_blob_is_kept_until_its_latest_expiry(bench: StoreHarness) -> None:
    await upload_image(bench.images, SHOP, build_small_image(b"one"))
    files, expiry = bench.list_files(), bench.now + 10 * BLOB_GRACE_SECONDS
    await bench.images.publish_blob(SHOP, b"script", bench.now + 1)
    digest = await bench.images.publish_blob(SHOP, b"script", expiry)
    images, layout = await bench.reopen(), StorageLayout(bench.directory)
    bench.now = expiry - 1
    assert await images.collect_garbage() == 0
    assert layout.get_blob_path(digest).read_bytes() == b"script"
    assert layout.get_layer_link(parse_image_name(SHOP).repository, digest).read_text() == compute_digest(b"script")
    bench.now = expiry + 1
    assert await images.collect_garbage() == len(b"script")
    assert bench.list_files() == files


async def test_deleting_unknown_name_fails(bench: StoreHarness) -> None:
    with pytest.raises(Missing, match=r"docker\.io/library/shop:1"):
        await bench.images.delete(ImageDeletion("shop:1"))


async def test_retagged_image_is_removed_by_sweep(bench: StoreHarness) -> None:
    old, new = build_small_image(b"old"), build_small_image(b"new")
    await upload_image(bench.images, SHOP, old)
    await upload_image(bench.images, SHOP, new)
    layout, name = StorageLayout(bench.directory), parse_image_name(SHOP)
    assert layout.get_revision_link(name.repository, old.digest).exists()  # Pulls in progress can finish.
    bench.now += BLOB_GRACE_SECONDS + 1
    assert await bench.collect_garbage() == old.size + len(old.manifest)
    assert not layout.get_revision_link(name.repository, old.digest).exists()
    assert [path.name for path in layout.get_index_dir(name).iterdir()] == [new.digest.removeprefix("sha256:")]
    assert (await bench.reopen()).all()[SHOP][AMD64].digest == new.digest


async def test_nested_repository_survives_deletion_of_parent(bench: StoreHarness) -> None:
    image = build_small_image(b"one")
    await upload_image(bench.images, "example.com/shop:1", image)
    await upload_image(bench.images, "example.com/shop/till:1", image)
    await bench.images.delete(ImageDeletion("example.com/shop:1"))
    assert list((await bench.reopen()).all()) == ["example.com/shop/till:1"]
    await bench.images.delete(ImageDeletion("example.com/shop/till:1"))
    assert list(StorageLayout(bench.directory).repositories_dir.iterdir()) == []


@pytest.mark.parametrize("harm", ["a blob is gone", "a blob is cut", "the manifest is changed", "the link is garbage"])
async def test_incomplete_image_is_not_listed(bench: StoreHarness, harm: str) -> None:
    image = build_small_image(b"one" * 100)
    await upload_image(bench.images, SHOP, image)
    await upload_image(bench.images, ETCD, build_small_image(b"other"))
    layout, layer = StorageLayout(bench.directory), list(image.blobs)[1]
    if harm == "a blob is gone":
        layout.get_blob_path(layer).unlink()
    elif harm == "a blob is cut":
        layout.get_blob_path(layer).write_bytes(image.blobs[layer][:-1])
    elif harm == "the manifest is changed":
        layout.get_blob_path(image.digest).write_bytes(image.manifest + b" ")
    else:
        layout.get_current_link(parse_image_name(SHOP)).write_bytes(b"\0garbage")
    images = await bench.reopen()
    assert list(images.all()) == [ETCD]
    await upload_image(images, SHOP, image)  # A second push repairs the image.
    assert sorted((await bench.reopen()).all()) == [SHOP, ETCD]


async def test_links_lost_in_power_failure_are_recreated(bench: StoreHarness) -> None:
    image = build_small_image(b"one")
    await upload_image(bench.images, SHOP, image)
    files = bench.list_files()
    layout, name = StorageLayout(bench.directory), parse_image_name(SHOP)
    layout.get_layer_link(name.repository, list(image.blobs)[1]).unlink()
    layout.get_revision_link(name.repository, image.digest).write_bytes(b"")
    await bench.reopen()
    assert bench.list_files() == files


@pytest.mark.root
async def test_full_disk_is_reported_and_leaves_no_files(tmp_path: Path) -> None:
    with mount_small_disk(tmp_path / "disk", kibibytes=256) as disk:
        bench = StoreHarness(disk / "registry")
        await bench.images.open()
        await upload_image(bench.images, SHOP, build_small_image(b"one"))
        before = bench.list_files()
        content = b"x" * 400_000
        with pytest.raises(Refused, match=f"{bench.directory} is full") as caught:
            await bench.images.add_blob(compute_digest(content), len(content), iter_chunks(content))
        assert "fairlead images rm" in caught.value.next_step
        assert bench.list_files() == before
        await bench.images.close()


@pytest.mark.root
async def test_full_disk_while_linking_leaves_no_name(tmp_path: Path) -> None:
    with mount_small_disk(tmp_path / "disk", kibibytes=256) as disk:
        bench = StoreHarness(disk / "registry")
        await bench.images.open()
        image = build_small_image(b"one")
        for digest, content in image.blobs.items():
            await bench.images.add_blob(digest, len(content), iter_chunks(content))
        with pytest.raises(OSError, match="No space left"):
            (disk / "filler").write_bytes(bytes(256 * 1024))
        with pytest.raises(Refused, match="is full"):
            await bench.images.put(SHOP, image.manifest)
        assert dict((await bench.reopen()).all()) == {}
        (disk / "filler").unlink()
        await bench.images.put(SHOP, image.manifest)
        assert list((await bench.reopen()).all()) == [SHOP]
        await bench.images.close()


@pytest.mark.root
async def test_disk_space_is_reserved_for_database(tmp_path: Path) -> None:
    with mount_small_disk(tmp_path / "disk", kibibytes=1024) as disk:
        bench = StoreHarness(disk / "registry", reserve=512 * 1024)
        content = b"x" * 600_000
        with pytest.raises(Refused, match="is full"):
            await bench.images.add_blob(compute_digest(content), len(content), iter_chunks(content))
        await bench.images.close()


async def test_concurrent_uploads_and_deletions_do_not_conflict(bench: StoreHarness) -> None:
    images = {f"example.com/shop:{number}": build_small_image(b"both", b"%d" % number) for number in range(8)}
    await asyncio.gather(*(upload_image(bench.images, name, image) for name, image in images.items()))
    assert {name: image[AMD64].digest for name, image in bench.images.all().items()} == {
        name: image.digest for name, image in images.items()
    }
    bench.now += BLOB_GRACE_SECONDS + 1
    await asyncio.gather(*(bench.images.delete(ImageDeletion(name)) for name in images), bench.collect_garbage())
    assert bench.list_files() == ["deleted-tags"]


async def test_only_one_of_two_concurrent_deletions_succeeds(bench: StoreHarness) -> None:
    await upload_image(bench.images, SHOP, build_small_image(b"one"))
    results = await asyncio.gather(
        bench.images.delete(ImageDeletion(SHOP)), bench.images.delete(ImageDeletion(SHOP)), return_exceptions=True
    )
    assert sum(isinstance(result, FairleadError) for result in results) == 1
