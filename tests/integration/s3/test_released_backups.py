"""The encrypted snapshots, controller backups and images that a release stored in S3 can be restored."""

from __future__ import annotations

import asyncio
import hashlib
import json
from dataclasses import asdict
from pathlib import Path

import pytest

from fairlead_controller.app import main
from fairlead_controller.backups.storages import FleetSnapshotStorages
from fairlead_controller.images.fleet_images import StoredImages
from fairlead_controller.model.backups.snapshot import CopyLocation
from fairlead_controller.process import s3_restore
from fairlead_controller.process.image_backups import IMAGES_DIR
from fairlead_controller.store.sqlite_store import SqliteStore
from fairlead_testing.controller.stored_backups import DirectoryBucket, join_chunks
from fairlead_testing.images.fleet_images import build_small_image
from fairlead_testing.released import FairleadRelease, each_release_with, read_records
from fairlead_testing.s3_server import S3Server

pytestmark = each_release_with("s3")


@pytest.fixture
def bucket(release: FairleadRelease, tmp_path: Path) -> Path:
    """A directory with the release's objects."""
    return release.copy_files("s3", tmp_path / "bucket")


def assert_restores(release: FairleadRelease, directory: Path, url: str, endpoint: str, credentials: Path) -> None:
    """Run `fairlead-controller restore`, and compare the result with the release's database and image."""
    key, data, image = release.write_key(directory), directory / "data", build_small_image(b"layer")
    source = ["--from", url, "--s3-endpoint", endpoint, "--s3-credentials-file", str(credentials)]
    assert main(["restore", *source, "--data", str(data), "--key-file", key.path]) == 0

    async def compare() -> None:
        restored, original = SqliteStore.open_exclusive(data), release.open_store()
        images = StoredImages(data / IMAGES_DIR, lambda: 0.0)
        try:
            actual, expected = await restored.read(read_records), original.now(read_records)
            # A restore marks the nodes as unseen, and revokes join tokens and invitations.
            for kind in ("nodes", "tokens", "users"):
                assert len(actual.pop(kind)) == len(expected.pop(kind)) > 0
            assert actual == expected
            await images.open()
            assert images.get_platform_images("fairlead/api-proxy:3.0")["linux/amd64"].digest == image.digest
            assert not images.find_missing_blobs(image.blobs)
            for platforms in original.now(lambda repositories: repositories.image_records.all()).values():
                assert not images.find_missing_blobs(platforms["linux/amd64"].blobs)
        finally:
            await asyncio.gather(restored.close(), original.close(), images.close())

    asyncio.run(compare())


def test_controller_and_images_are_restored(
    release: FairleadRelease, bucket: Path, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(s3_restore, "S3Store", lambda settings: DirectoryBucket(bucket, settings))
    credentials = tmp_path / "credentials"
    credentials.write_text("[default]\naws_access_key_id = unused\naws_secret_access_key = unused\n")
    assert_restores(release, tmp_path, "s3://backups", "https://s3.invalid", credentials)


@pytest.mark.external
@pytest.mark.timeout(600)
def test_controller_and_images_are_restored_from_a_real_server(
    release: FairleadRelease, bucket: Path, tmp_path: Path, s3: S3Server, prefix: str
) -> None:
    with s3.open_client() as client:
        for path in bucket.rglob("*.enc"):
            key = f"{prefix}/{path.relative_to(bucket)}"
            client.put_object(Bucket=s3.settings.bucket, Key=key, Body=path.read_bytes())
    assert_restores(release, tmp_path, s3.build_url(prefix), s3.endpoint, s3.credentials_file)


def test_snapshot_is_listed_and_decrypted(release: FairleadRelease, bucket: Path, tmp_path: Path) -> None:
    """The controller's own snapshot directory has the same layout as the fleet's directory in S3."""
    [fleet], [metadata] = bucket.iterdir(), (release.directory / "snapshot").iterdir()
    expected, key = json.loads(metadata.read_text()), release.write_database(tmp_path, "DELETE FROM s3_settings;")

    async def compare() -> None:
        store = SqliteStore.open_exclusive(tmp_path, key)
        try:
            storages = FleetSnapshotStorages(store, fleet, fleet.name, await store.read_backup_key())
            storage = (await storages.get_all())[CopyLocation.CONTROLLER]
            [record] = [record for record in await storage.list_records() if record.name == expected["name"]]
            assert asdict(record.snapshot).items() >= expected.items()
            assert hashlib.sha256(await join_chunks(storage.read(record))).hexdigest() == expected["sha256"]
            stored = await store.read(lambda repositories: repositories.snapshots.get(record.name))
            assert asdict(record) | {"copies": ()} == asdict(stored) | {"copies": ()}
        finally:
            await store.close()

    asyncio.run(compare())
