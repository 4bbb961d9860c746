"""The directory that controllers share, and the changes that a former leader must not make to it."""

from __future__ import annotations

import errno
import shutil
from pathlib import Path

import pytest

from fairlead_controller.backups.objects.directory import DirectoryStore
from fairlead_controller.backups.objects.leased import LeasedStore
from fairlead_controller.backups.objects.store import read_bytes, write_bytes
from fairlead_controller.images.fleet_images import BLOB_GRACE_SECONDS, StoredImages
from fairlead_controller.images.tag_merge import TagMerge, TagVersion, merge_tags
from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_controller.plan.status.controllers import describe_unshared_storage
from fairlead_controller.process.shared_dir import (
    SharedDir,
    claim_shared_dir,
    find_shared_dir,
    lock_images,
    open_shared_dir,
)
from fairlead_testing.images.fleet_images import build_small_image, iter_chunks, upload_image
from fairlead_wire.errors import Invalid, Refused, Unreachable
from fairlead_wire.reasons import Reason
from fairlead_wire.util.atomic_files import write_private

FLEET_ID = "0123456789ab"


def keep_lease() -> None:
    pass


def lose_lease() -> None:
    raise Unreachable("This controller is no longer the leader.")


def read_files(directory: Path) -> dict[str, tuple[bytes, float]]:
    paths = (path for path in directory.rglob("*") if path.is_file())
    return {str(path.relative_to(directory)): (path.read_bytes(), path.stat().st_mtime) for path in paths}


def test_only_controllers_with_the_same_directory_get_the_same_id(tmp_path: Path) -> None:
    first, second = (open_shared_dir(tmp_path / name, tmp_path / "shared", True) for name in "ab")
    assert first.id
    assert first.id == second.id != open_shared_dir(tmp_path / "c", tmp_path / "other", True).id


def test_copied_data_directory_does_not_count_as_shared(tmp_path: Path) -> None:
    (tmp_path / "a").mkdir()
    first = open_shared_dir(tmp_path / "a", None, True)
    shutil.copytree(tmp_path / "a", tmp_path / "b")
    assert open_shared_dir(tmp_path / "b", None, True).id not in ("", first.id)


def test_default_on_sqlite_writes_no_file(tmp_path: Path) -> None:
    shared = open_shared_dir(tmp_path, None, False)
    claim_shared_dir(tmp_path, shared.path, FLEET_ID, keep_lease)
    assert (shared.path, shared.id, list(tmp_path.iterdir())) == (tmp_path, "", [])


def test_data_directory_remembers_the_option(tmp_path: Path) -> None:
    data = tmp_path / "data"
    shared = open_shared_dir(data, tmp_path / "shared", True)
    assert open_shared_dir(data, None, True) == shared
    open_shared_dir(data, data, True)
    assert find_shared_dir(data) == data


def test_unusable_directory_is_refused_and_not_remembered(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    with pytest.raises(Refused) as raised:
        open_shared_dir(tmp_path, tmp_path / "file" / "shared", True)
    with pytest.raises(Invalid):
        open_shared_dir(tmp_path, tmp_path / "registry", True)
    assert (raised.value.reason, find_shared_dir(tmp_path)) == (Reason.STORAGE_FAILED, tmp_path)


def test_directory_of_another_fleet_is_refused(tmp_path: Path) -> None:
    claim_shared_dir(tmp_path / "a", tmp_path, FLEET_ID, keep_lease)
    claim_shared_dir(tmp_path / "b", tmp_path, FLEET_ID, keep_lease)
    with pytest.raises(Refused, match=FLEET_ID):
        claim_shared_dir(tmp_path / "c", tmp_path, "ba9876543210", keep_lease)


@pytest.mark.parametrize("is_other_disk", [False, True])
def test_leader_moves_its_files_and_keeps_existing_ones(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_other_disk: bool
) -> None:
    def fail_to_link(*_: object) -> None:
        raise OSError(errno.EXDEV, "Invalid cross-device link")

    if is_other_disk:
        monkeypatch.setattr(Path, "hardlink_to", fail_to_link)
    data, shared = tmp_path / "data", tmp_path / "shared"
    claim_shared_dir(data, shared, FLEET_ID, keep_lease)
    first, second = (f"registry/docker/registry/v2/repositories/a.io/b/_manifests/tags/{n}/current/link" for n in "12")
    for path in (data / first, data / second, data / "snapshots/lab-20260101-120000.db.enc", shared / second):
        write_private(path, f"FAIRLEAD {path}".encode())
    expected = {**read_files(data), **read_files(shared)}
    with pytest.raises(Unreachable):
        claim_shared_dir(data, shared, FLEET_ID, lose_lease)
    claim_shared_dir(data, shared, FLEET_ID, keep_lease)
    assert read_files(shared) == expected
    assert list(data.iterdir()) == []


def test_link_to_the_shared_directory_is_left_alone(tmp_path: Path) -> None:
    write_private(tmp_path / "shared/registry/blob", b"content")
    (tmp_path / "registry").symlink_to(tmp_path / "shared/registry")
    claim_shared_dir(tmp_path, tmp_path / "shared", FLEET_ID, keep_lease)
    assert (tmp_path / "shared/registry/blob").read_bytes() == b"content"


@pytest.mark.parametrize("is_tagged", [False, True])
async def test_former_leader_deletes_no_image_of_the_new_leader(tmp_path: Path, is_tagged: bool) -> None:
    former = StoredImages(tmp_path, lambda: 10 * BLOB_GRACE_SECONDS, 0, check_lease=lose_lease)
    leader, image = StoredImages(tmp_path, lambda: 1.0, 0), build_small_image(b"layer")
    await former.open()
    if is_tagged:
        await upload_image(leader, "example.com/app:1", image)
    else:
        await leader.add_blob(image.image_id, len(config := image.blobs[image.image_id]), iter_chunks(config))
    files = read_files(tmp_path)
    with pytest.raises(Unreachable):
        await former.collect_garbage()
    assert read_files(tmp_path) == files
    await former.close()
    await leader.close()


async def test_former_leader_neither_replaces_nor_deletes_an_object(tmp_path: Path) -> None:
    directory = DirectoryStore(tmp_path, lambda total_bytes: 0)
    await write_bytes(LeasedStore(directory, keep_lease), "name", b"new leader")
    former = LeasedStore(directory, lose_lease)
    with pytest.raises(Unreachable):
        await write_bytes(former, "name", b"former leader")
    with pytest.raises(Unreachable):
        await former.delete("name")
    assert await read_bytes(former, "name") == b"new leader"


@pytest.mark.parametrize(
    ("ids", "include_images", "has_warning"),
    [
        ({"a": "1", "b": "1", "c": ""}, None, False),
        ({"a": "1", "b": "2"}, None, True),
        ({"a": "1", "b": "2"}, False, True),
        ({"a": "1", "b": "2"}, True, False),
    ],
)
def test_warning_about_unshared_storage(ids: dict[str, str], include_images: bool | None, has_warning: bool) -> None:
    s3 = None if include_images is None else S3Settings("bucket", "id", "secret", include_images=include_images)
    assert (describe_unshared_storage(ids, s3) is not None) is has_warning


@pytest.mark.parametrize(
    ("base", "local", "remote", "expected"),
    [
        pytest.param(None, None, ("a", 1), "copy", id="added remotely"),
        pytest.param(None, ("a", 1), None, "keep", id="added locally"),
        pytest.param("a", ("a", 1), None, "delete", id="deleted remotely"),
        pytest.param("a", None, ("a", 1), "keep", id="deleted locally"),
        pytest.param("a", ("a", 5), ("b", 2), "copy", id="changed remotely with a slow clock"),
        pytest.param("a", ("b", 1), ("a", 2), "keep", id="changed locally with a slow clock"),
        pytest.param("a", ("b", 2), None, "keep", id="changed locally and deleted remotely"),
        pytest.param("a", ("b", 2), ("c", 3), "copy", id="changed later remotely"),
        pytest.param("a", ("b", 3), ("c", 2), "keep", id="changed later locally"),
    ],
)
def test_tag_merge(
    base: str | None, local: tuple[str, int] | None, remote: tuple[str, int] | None, expected: str
) -> None:
    ours, theirs = ({"tag": TagVersion(*tag)} if tag else {} for tag in (local, remote))
    merge = merge_tags({"tag": base} if base else {}, ours, theirs)
    assert merge == TagMerge(("tag",) * (expected == "copy"), ("tag",) * (expected == "delete"))


def test_image_lock_of_a_frozen_leader_blocks_a_copy_but_no_standby(tmp_path: Path) -> None:
    member, copy = SharedDir(tmp_path, "id"), SharedDir(tmp_path, "")
    with lock_images(member), lock_images(member), pytest.raises(Refused), lock_images(copy):
        pass
    with lock_images(copy):
        pass
