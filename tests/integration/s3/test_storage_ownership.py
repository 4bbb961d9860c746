"""A controller deletes only what it wrote, in a bucket, a shared directory and its data directory."""

from __future__ import annotations

import asyncio
import os
import shutil
import subprocess
import sys
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager, nullcontext
from dataclasses import replace
from functools import partial
from pathlib import Path
from unittest.mock import AsyncMock, Mock

import pytest

from fairlead_controller.app import main
from fairlead_controller.backups import controller_backup_names, storages
from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.backups.records import SnapshotRecords
from fairlead_controller.dispatch.image_sources import build_image_sources
from fairlead_controller.image_recovery.records import record_images
from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_controller.model.backups.snapshot import CopyLocation, SnapshotCopy
from fairlead_controller.model.fleet_image import ImageDeletion
from fairlead_controller.model.node import Node
from fairlead_controller.process import s3_restore, setup
from fairlead_controller.process.backup_restore import create_backup, restore_backup
from fairlead_controller.process.controller_files import ControllerFiles, open_controller_files
from fairlead_controller.process.shared_dir import open_shared_dir
from fairlead_controller.store.sqlite.backup import backup_if_due
from fairlead_controller.store.sqlite_store import SqliteStore
from fairlead_controller.wiring.ports import Clock
from fairlead_testing.controller.stored_backups import DirectoryBucket, build_record, join_chunks
from fairlead_testing.images.fleet_images import build_small_image, iter_chunks, upload_image
from fairlead_testing.planner.concerns import (
    list_fleet_concerns,
)
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.reasons import Reason
from fairlead_wire.util.atomic_files import write_private

CLOCK = Clock(lambda: 4e9, os.urandom)
SETTINGS = S3Settings("bucket", "id", "secret", include_images=True)
APP, OTHER, IMAGE = "example.com/app:1", "example.com/other:1", build_small_image(b"layer")
SNAPSHOT = build_record(b"etcd")
STORAGE = "registry/docker/registry/v2"


@pytest.fixture
async def root(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Path:
    """The parent of `data` and `bucket`, which have one image and one snapshot. Each backup expires the third last."""
    for module in (storages, s3_restore):
        monkeypatch.setattr(module, "S3Store", partial(DirectoryBucket, tmp_path / "bucket"))
    monkeypatch.setattr(controller_backup_names, "RETAINED_NEWEST", 2)
    data = tmp_path / "data"
    admin = setup.ContextRequest(setup.make_user_principal("admin", "admin"), tmp_path / "admin.json")
    await setup.init_fleet(
        data, setup.FleetEndpoints("old.test", 1, 2), setup.get_default_key_source(data), admin, CLOCK
    )
    store = SqliteStore.open_exclusive(data)
    await store.write(lambda repositories: repositories.s3_settings.put(SETTINGS))
    await store.close()
    async with lead(data) as files:
        await upload_image(files.images, APP, IMAGE)
        for storage in (await files.storages.get_all()).values():
            await storage.write(SNAPSHOT, iter_chunks(b"etcd"))
        await files.s3_backups.create()
    return tmp_path


@asynccontextmanager
async def lead(data: Path, shared_dir: Path | None = None) -> AsyncIterator[ControllerFiles]:
    """Start as a controller does, and confirm any restore."""
    async with AsyncExitStack() as stack:
        shared, store = open_shared_dir(data, shared_dir, False), SqliteStore.open_exclusive(data)
        stack.push_async_callback(store.close)
        fleet = await store.read(lambda repositories: repositories.fleets.get())
        await store.write(lambda repositories: repositories.fleets.put(replace(fleet, restored_at=0.0)))
        files = await open_controller_files(stack, store, data, shared, fleet.id, CLOCK, lambda: None)
        await files.images.collect_garbage()
        yield files


async def list_images(data: Path, shared_dir: Path | None = None) -> list[str]:
    async with lead(data, shared_dir) as files:
        return sorted(files.images.all())


async def restore(root: Path, name: str, url: str = "") -> Path:
    settings = replace(SETTINGS, prefix=url.removeprefix(f"{root}/bucket/"))
    await s3_restore.restore_from_s3(
        root / name, settings, setup.get_default_key_source(root / "data"), "", CLOCK, print
    )
    return root / name


async def expire_backups(files: ControllerFiles) -> None:
    for _ in range(3):
        await files.s3_backups.create()


def read_files(directory: Path) -> set[tuple[Path, bytes]]:
    return {(path, path.read_bytes()) for path in directory.rglob("*") if path.is_file()}


def write_files(directory: Path, *names: str) -> set[tuple[Path, bytes]]:
    for name in names:
        write_private(directory / name, b"foreign")
    return {(directory / name, b"foreign") for name in names}


def write_other_registry(directory: Path) -> set[tuple[Path, bytes]]:
    names = f"blobs/sha256/aa/{'a' * 64}/data", "repositories/shop/_manifests/tags/1.0/current/link"
    return write_files(directory / STORAGE, *names)


async def test_original_and_copy_expire_only_their_own_backups(root: Path) -> None:
    before = read_files(root / "bucket")
    async with lead(await restore(root, "copy")) as copy, lead(root / "data") as original:
        await copy.images.delete(ImageDeletion(APP))
        await upload_image(copy.images, OTHER, build_small_image(b"other"))
        await expire_backups(copy)
        assert read_files(root / "bucket") > before
        written = read_files(root / "bucket") - before
        await expire_backups(original)
        assert read_files(root / "bucket") > written
    assert len(list((root / "bucket").glob("*/controller/*"))) == 4


async def test_overlapping_lineages_cause_a_warning_and_require_a_choice(root: Path) -> None:
    async with lead(await restore(root, "copy")) as copy, lead(root / "data") as original:
        await upload_image(copy.images, OTHER, build_small_image(b"other"))
        await copy.s3_backups.create()
        assert not list_fleet_concerns(
            "controller-backup-conflict", "controller-s3-backup-failing", s3_backups=copy.s3_backups.get_status()
        )
        assert await list_images(await restore(root, "second")) == [APP, OTHER]
        backup = await original.s3_backups.create()
        assert list_fleet_concerns(
            "controller-backup-conflict", "controller-s3-backup-failing", s3_backups=original.s3_backups.get_status()
        )
    with pytest.raises(Refused) as caught:
        await restore(root, "third")
    assert (caught.value.reason, backup.url in caught.value.next_step) == (Reason.BACKUP_AMBIGUOUS, True)
    assert await list_images(await restore(root, "third", backup.url)) == [APP]


async def test_drill_has_the_data_but_cannot_write_to_the_bucket(root: Path) -> None:
    async def run_drill(name: str, *options: str) -> int:
        source = ("--from", "s3://bucket", "--s3-credentials-file", f"{root}/credentials")
        target = ("--data", str(root / name), "--key-file", f"{root}/data/seal.key")
        return await asyncio.to_thread(main, ["restore", "--drill", *source, *target, *options])

    write_private(root / "credentials", b"[default]\naws_access_key_id = reader\naws_secret_access_key = secret\n")
    before = read_files(root)
    assert await run_drill("data") != 0
    assert await run_drill("drill", "--address", "old.test") != 0
    assert await run_drill("drill") == 0
    async with lead(root / "drill") as drill:
        [(location, storage)] = (await drill.storages.get_all()).items()
        assert (location, await join_chunks(storage.read(SNAPSHOT))) == (CopyLocation.CONTROLLER, b"etcd")
        assert APP in drill.images.all()
        await drill.s3_backups.back_up_if_due()
        source = (await drill.storages.get_volume_bucket()).settings
        assert (source.is_read_only, source.access_key_id, source.prefix) == (True, "reader", SETTINGS.prefix)
        with pytest.raises(Refused) as caught:
            await drill.s3_backups.check_storage(SETTINGS)
        assert caught.value.reason == Reason.DRILL_READ_ONLY
    assert read_files(root) - read_files(root / "drill") == before


@pytest.mark.parametrize("is_running", [False, True])
@pytest.mark.parametrize("lost", ["registry", f"{STORAGE}/repositories", f"{STORAGE}/blobs/*/*/{IMAGE.image_id[7:]}"])
async def test_lost_images_stay_in_the_backup(root: Path, lost: str, is_running: bool) -> None:
    [directory] = (root / "data").glob(lost)
    if not is_running:
        shutil.rmtree(directory)
    async with lead(root / "data") as files:
        shutil.rmtree(directory, ignore_errors=True)
        await expire_backups(files)
    assert await list_images(await restore(root, "copy")) == await list_images(root / "data") == [APP]


async def test_deleted_image_leaves_the_backup_after_a_restart(root: Path) -> None:
    [blobs] = (root / "bucket").glob("*/images/blobs")
    foreign = write_files(blobs, "notes.txt")
    async with lead(root / "data") as files:
        await files.images.delete(ImageDeletion(APP))
    async with lead(root / "data") as files:
        await expire_backups(files)
        assert (files.images.all(), read_files(blobs)) == ({}, foreign)


async def test_unmounted_shared_directory_is_refused(root: Path) -> None:
    await list_images(root / "data", root / "share")
    (root / "share").rename(root / "unmounted")
    (root / "share").mkdir()
    for option in (None, root / "share"):
        with pytest.raises(Refused) as caught:
            await list_images(root / "data", option)
        assert (caught.value.reason, read_files(root / "share")) == (Reason.STORAGE_FAILED, set())


async def test_share_with_another_registry_is_refused(root: Path) -> None:
    foreign = write_other_registry(root / "share")
    with pytest.raises(Refused) as caught:
        await list_images(root / "data", root / "share")
    assert (caught.value.reason, read_files(root / "share")) == (Reason.STORAGE_NOT_OWNED, foreign)
    assert "deletes" in caught.value.next_step
    assert await list_images(root / "data") == [APP]


async def test_other_registry_in_the_own_directory_is_neither_collected_nor_moved(root: Path) -> None:
    foreign = write_other_registry(root / "data")
    assert await list_images(root / "data") == [APP]
    with pytest.raises(Refused):
        await list_images(root / "data", root / "share")
    assert read_files(root / "data") > foreign


async def test_image_that_another_controller_pushed_is_not_collected(root: Path) -> None:
    async with lead(root / "data") as files:
        other = StoredImages(files.images.directory, lambda: 1.0)
        await upload_image(other, OTHER, build_small_image(b"other"))
        await other.close()
        await files.images.collect_garbage()
    assert await list_images(root / "data") == [APP, OTHER]


async def test_restored_copy_needs_a_release_of_the_shared_directory(root: Path) -> None:
    async with lead(root / "data", root / "share") as original:
        await original.images.delete(ImageDeletion(APP))
    before = read_files(root / "share")
    shutil.copytree(root / "data", root / "copy")
    with pytest.raises(Refused) as caught:
        await list_images(await restore(root, "copy"))
    assert (caught.value.reason, read_files(root / "share")) == (Reason.STORAGE_NOT_OWNED, before)
    (root / "share/fleet.id").write_text("")
    assert await list_images(root / "copy") == [APP]
    with pytest.raises(Refused):
        await list_images(root / "data")


async def test_share_inside_a_linked_directory_is_refused(root: Path) -> None:
    (root / "data/snapshots").rename(root / "nas")
    (root / "data/snapshots").symlink_to(root / "nas")
    with pytest.raises(Invalid):
        await list_images(root / "data", root / "nas/fairlead")


@pytest.mark.parametrize("is_into_share", [False, True])
@pytest.mark.parametrize("linked", ["snapshots", "registry/docker", f"{STORAGE}/repositories/example.com"])
async def test_move_follows_links_and_leaves_other_files(root: Path, linked: str, is_into_share: bool) -> None:
    target = root / "share" / linked if is_into_share else root / "nas"
    write_private(root / "share/fleet.id", b"")
    target.parent.mkdir(parents=True, exist_ok=True)
    (root / "data" / linked).rename(target)
    (root / "data" / linked).symlink_to(target)
    foreign = write_files(target, "photos/cat.jpg", "lab-20200101-120000.db.enc")
    async with lead(root / "data", root / "share") as files:
        assert APP in files.images.all()
        assert await (await files.storages.get_all())[CopyLocation.CONTROLLER].list_records() == (SNAPSHOT,)
    assert read_files(target) > foreign if is_into_share else read_files(target) == foreign


async def test_move_keeps_a_file_whose_copy_differs(root: Path) -> None:
    write_private(root / "share/fleet.id", b"")
    write_files(root / "share", name := f"snapshots/{SNAPSHOT.name}.db.gz.enc")
    await list_images(root / "data", root / "share")
    assert (root / "data" / name).exists()


@pytest.mark.root
@pytest.mark.parametrize("mounted", ["registry/docker", f"snapshots/{SNAPSHOT.name}.db.gz.enc"])
def test_move_keeps_storage_that_is_mounted_twice(root: Path, mounted: str) -> None:
    source, target = root / "data" / mounted, root / "share" / mounted
    write_private(root / "share/fleet.id", b"")
    write_private(target / "hidden" if source.is_dir() else target, b"")
    before = {file for file in read_files(root / "data") if file[0].is_relative_to(source)}
    move = (
        "from pathlib import Path; from fairlead_controller.process.shared_dir import claim_shared_dir; "
        "claim_shared_dir(Path('data'), Path('share'), 'fleet', lambda: None)"
    )
    script = 'mount --bind "$0" "$1" && "$2" -c "$3"'
    command = ["unshare", "--mount", "sh", "-c", script, source, target, sys.executable, move]
    subprocess.run(command, cwd=root, check=True, timeout=100)
    assert read_files(root / "data") > before


async def test_cleanups_keep_other_files_in_the_data_directory(root: Path) -> None:
    data = root / "data"
    foreign = write_files(
        data,
        *("backups/fairlead-2020-keep.db", "backups/upload.db", "out.part", "restoring/a.db", "snapshots/.video.part"),
        *("registry/incoming/a.tar", f"{STORAGE}/repositories/example.com/app/_manifests/tags/notes.txt"),
    )
    for day in range(8):
        backup_if_due(data, CLOCK.now() + day * 86_400)
    await restore_backup(data, create_backup(data, data / "out.db", CLOCK), None, CLOCK)
    async with lead(data) as files:
        await files.images.delete(ImageDeletion(APP))
        await files.s3_backups.create()
    assert foreign - read_files(data) == set()


async def test_copy_cannot_start_with_a_link_to_the_images_of_a_running_controller(root: Path) -> None:
    copy = await restore(root, "copy")
    shutil.rmtree(copy / "registry")
    (copy / "registry").symlink_to(root / "data" / "registry")
    async with lead(root / "data"):
        with pytest.raises(Refused) as caught:
            await list_images(copy)
    assert (caught.value.reason, await list_images(root / "data")) == (Reason.STORAGE_NOT_OWNED, [APP])


@pytest.mark.parametrize(
    ("is_own", "old_ids", "node_ids", "deletes"),
    [
        (True, "abc", "", True),
        (False, "", "", False),
        (False, "", "x", True),
        (False, "a", "xy", False),
        (False, "ab", "a", False),
        (False, "abc", "ab", True),
    ],
)
async def test_copy_without_the_nodes_deletes_only_its_own_snapshots(root, is_own, old_ids, node_ids, deletes) -> None:
    async with AsyncExitStack() as stack:
        store = SqliteStore.open_exclusive(await restore(root, "copy"))
        stack.push_async_callback(store.close)
        fleet = await store.read(lambda repositories: repositories.fleets.get())
        record = replace(SNAPSHOT, copies=(SnapshotCopy(CopyLocation.S3),), lineage=fleet.lineage if is_own else "")
        await store.write(lambda repositories: repositories.snapshots.put(record))
        for name in {*old_ids, *node_ids}:
            node = Node(name, name, Facts(name), enrolled_at=record.created_at + (-1 if name in old_ids else 1))
            await store.write(lambda repositories, node=node: repositories.nodes.put(node))
        deps = Mock(store=store, clock=CLOCK, get_storages=AsyncMock(return_value={}))
        deps.read_other_writer_time = AsyncMock(return_value=0.0)
        deps.sessions.get_reachable_ids.return_value = frozenset(node_ids)
        deps.sessions.get_connected_ids.return_value = frozenset(node_ids)
        records = SnapshotRecords(deps)
        if deletes:
            await records.delete(record.name, "admin")
            assert await records.get(record.name) is None
        else:
            with pytest.raises(Refused) as caught:
                await records.delete(record.name, "admin")
            assert (caught.value.reason, await records.get(record.name)) == (Reason.STORAGE_NOT_OWNED, record)


@pytest.mark.parametrize(("days", "deletes"), [(1, False), (3, True)])
async def test_copy_with_only_new_nodes_deletes_no_snapshot_while_the_original_writes(root, days, deletes) -> None:
    async with lead(await restore(root, "copy")) as files:
        store = files.storages._store
        record = replace(SNAPSHOT, copies=(SnapshotCopy(CopyLocation.S3),))
        node = Node("new", "new", Facts("new"), enrolled_at=record.created_at + 1)
        await store.write(lambda repositories: repositories.snapshots.put(record))
        await store.write(lambda repositories: repositories.nodes.put(node))
        sessions = Mock(get_reachable_ids=lambda: frozenset({"new"}), get_connected_ids=lambda: frozenset({"new"}))
        clock = Clock(lambda: CLOCK.now() + days * 86_400, os.urandom)  # after the original's last backup
        records = SnapshotRecords(
            BackupDependencies(store, Mock(), clock, sessions, Mock(), Mock(), Mock(), files.storages)
        )
        with nullcontext() if deletes else pytest.raises(Refused):
            await records.delete(record.name, "admin")
        assert (await records.get(record.name) is None) is deletes


@pytest.mark.parametrize(("recorded_at", "is_deleted"), [(4e9 + 1, True), (4e9 - 1, False)], ids=["deleted", "pushed"])
async def test_deleted_tag_survives_a_takeover_unless_s3_has_a_later_push(
    root: Path, recorded_at: float, is_deleted: bool
) -> None:
    data = root / "data"
    first, second = (f"lab.fairlead.internal/shop/web:{tag}" for tag in "ba")
    async with lead(data) as files:
        for name in (first, second):
            await upload_image(files.images, name, IMAGE)
        await files.s3_backups.create()
        for name in (first, second):
            await files.images.delete(ImageDeletion(name))
    store = SqliteStore.open_exclusive(data)
    await record_images(files.images, store, Clock(lambda: recorded_at, os.urandom))
    await store.close()
    shutil.rmtree(files.images.directory)  # A takeover has only the database.

    async with lead(data) as files:
        await files.s3_backups.create()
        sources = build_image_sources(files.images, "linux/amd64", ())
        blocked = [image.reference for image in sources.unavailable_images if image.is_deleted]
        assert (blocked, first in files.images.all()) == (([first, second], False) if is_deleted else ([], True))
        await upload_image(files.images, first, IMAGE)
        assert first not in files.images.list_deleted_tags()
