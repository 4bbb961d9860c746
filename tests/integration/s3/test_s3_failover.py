"""Controllers on PostgreSQL that share no directory, with a real S3 server."""

from __future__ import annotations

import asyncio
import os
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import replace
from pathlib import Path

import pytest

from fairlead_controller.model.backups.snapshot import CopyLocation
from fairlead_controller.model.fleet_image import ImageDeletion
from fairlead_controller.process import setup
from fairlead_controller.process.controller_files import ControllerFiles, open_controller_files
from fairlead_controller.process.s3_restore import restore_from_s3
from fairlead_controller.process.shared_dir import open_shared_dir
from fairlead_controller.store import opening
from fairlead_controller.store.opening import DatabaseLocation
from fairlead_controller.wiring.config import create_system_clock
from fairlead_testing.controller.stored_backups import build_record, join_chunks
from fairlead_testing.images.fleet_images import build_small_image, iter_chunks, upload_image
from fairlead_testing.postgres import PostgresServer, postgres_server, url_file
from fairlead_testing.s3_server import S3Server

__all__ = ["postgres_server", "url_file"]
pytestmark = [pytest.mark.external, pytest.mark.timeout(600)]

CLOCK = create_system_clock()
KEPT, CHANGED, DELETED, UNSENT = (f"example.com/{name}:1" for name in ("kept", "changed", "deleted", "unsent"))


@pytest.fixture
async def root(s3: S3Server, prefix: str, tmp_path: Path, url_file: Path) -> Path:
    """The parent of the data directories of a fleet whose S3 backups include images."""
    admin = setup.ContextRequest(setup.make_user_principal("admin", "admin"), tmp_path / "admin.json")
    key = setup.get_default_key_source(tmp_path / "a")
    await setup.init_fleet(tmp_path / "a", setup.FleetEndpoints("fleet.test", 1, 2), key, admin, CLOCK, url_file)
    store = opening.open_exclusive(DatabaseLocation(tmp_path / "a"))
    settings = replace(s3.build_settings(prefix), include_images=True)
    await store.write(lambda repositories: repositories.s3_settings.put(settings))
    await store.close()
    return tmp_path


@asynccontextmanager
async def lead(data: Path, url_file: Path, shared_dir: Path | None = None) -> AsyncIterator[ControllerFiles]:
    """Take over as a controller does, and run its first S3 backup."""
    async with AsyncExitStack() as stack:
        shared = open_shared_dir(data, shared_dir, True)
        store = await asyncio.to_thread(opening.open_exclusive, DatabaseLocation(data, url_file))
        stack.push_async_callback(store.close)
        fleet = await store.read(lambda repositories: repositories.fleets.get())
        assert fleet is not None
        files = await open_controller_files(stack, store, data, shared, fleet.id, CLOCK, lambda: None)
        await files.s3_backups.back_up_if_due()
        assert files.s3_backups.get_status().failure == ""
        yield files


def list_digests(files: ControllerFiles) -> dict[str, list[str]]:
    return {name: [image.digest for image in tag.values()] for name, tag in files.images.all().items()}


async def test_images_and_snapshots_follow_the_leader(root: Path, url_file: Path) -> None:
    old, new, content = build_small_image(b"old"), build_small_image(b"new"), os.urandom(100)
    async with lead(root / "a", url_file) as first:
        for reference in (KEPT, CHANGED, DELETED):
            await upload_image(first.images, reference, old)
        await (await first.storages.get_all())[CopyLocation.S3].write(build_record(content), iter_chunks(content, 50))
        await first.s3_backups.back_up_if_due()
        uploaded = dict(first.images.all())
        await upload_image(first.images, UNSENT, old)
    async with lead(root / "b", url_file) as second:
        assert second.images.all() == uploaded
        storage = (await second.storages.get_all())[CopyLocation.S3]
        assert [await join_chunks(storage.read(record)) for record in await storage.list_records()] == [content]
        await upload_image(second.images, CHANGED, new)
        await second.images.delete(ImageDeletion(DELETED))
        await second.s3_backups.back_up_if_due()
    expected = {KEPT: [old.digest], CHANGED: [new.digest], UNSENT: [old.digest]}
    for name in "ab":
        async with lead(root / name, url_file) as files:
            assert list_digests(files) == expected


@pytest.mark.data_guard
async def test_shared_directory_keeps_changes_that_were_not_uploaded(root: Path, url_file: Path) -> None:
    image = build_small_image(b"layer")
    async with lead(root / "a", url_file) as first:
        await upload_image(first.images, DELETED, image)
        await first.s3_backups.back_up_if_due()
    async with lead(root / "a", url_file, root / "shared") as first:
        await first.images.delete(ImageDeletion(DELETED))
        await upload_image(first.images, UNSENT, image)
    async with lead(root / "b", url_file, root / "shared") as second:
        assert list_digests(second) == {UNSENT: [image.digest]}


async def test_restore_into_the_same_database_keeps_the_shared_directory(
    s3: S3Server, prefix: str, root: Path, url_file: Path
) -> None:
    async with lead(root / "a", url_file, root / "shared") as first:
        await upload_image(first.images, UNSENT, build_small_image(b"layer"))
    for _ in range(2):
        await restore_from_s3(root / "a", s3.build_settings(prefix), None, "", CLOCK, print)
        async with lead(root / "b", url_file, root / "shared") as restored:
            assert UNSENT in restored.images.all()


async def test_backup_in_s3_restores_into_another_postgres_database(
    s3: S3Server, prefix: str, root: Path, url_file: Path, postgres_server: PostgresServer
) -> None:
    image = build_small_image(b"layer")
    async with lead(root / "a", url_file) as first:
        await upload_image(first.images, KEPT, image)
        await first.s3_backups.back_up_if_due()
    new_url_file, key = postgres_server.write_url_file(root / "new.url"), setup.get_default_key_source(root / "a")
    result = await restore_from_s3(root / "b", s3.build_settings(prefix), key, "", CLOCK, print, new_url_file)
    assert result.database.fleet.restored_at
    async with lead(root / "b", new_url_file, root / "shared") as restored:
        assert list_digests(restored) == {KEPT: [image.digest]}
