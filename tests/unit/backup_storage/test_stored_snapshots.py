"""Snapshot copies in a directory are encrypted, complete or absent, and never fill the disk."""

from __future__ import annotations

import asyncio
import base64
import gzip
import re
import sys
from collections.abc import AsyncIterator, Callable
from dataclasses import replace
from pathlib import Path

import pytest

from fairlead_controller.backups.objects.directory import MIB, DirectoryStore, compute_reserved_bytes
from fairlead_controller.backups.objects.encrypted import HEADER_BYTES, EncryptedStore
from fairlead_controller.backups.objects.store import CHUNK_BYTES, write_bytes
from fairlead_controller.backups.stored_snapshots import SNAPSHOTS_DIR, StoredSnapshots
from fairlead_controller.model.backups.snapshot import Verification
from fairlead_controller.store.encryption import KEY_BYTES, derive_backup_key
from fairlead_testing.controller.stored_backups import KEY, build_record, join_chunks
from fairlead_testing.doc_pages import ROOT
from fairlead_testing.images.fleet_images import iter_chunks
from fairlead_wire.errors import Invalid, Missing, Refused, Unreachable
from fairlead_wire.reasons import Reason

CONTENT = b"a Secret's value " * 5000
RECORD = build_record(CONTENT)
OBJECT = f"{SNAPSHOTS_DIR}/{RECORD.name}.db.gz.enc"


def open_storage(root: Path, reserve: Callable[[int], int] = lambda total: 0) -> StoredSnapshots:
    return StoredSnapshots(EncryptedStore(DirectoryStore(root, reserve), KEY))


def read_files(root: Path) -> dict[str, bytes]:
    return {path.name: path.read_bytes() for path in root.rglob("*") if path.is_file()}


@pytest.fixture
async def storage(tmp_path: Path) -> StoredSnapshots:
    """A storage that contains `RECORD`."""
    storage = open_storage(tmp_path)
    await storage.write(RECORD, iter_chunks(CONTENT))
    return storage


async def test_copy_and_record_are_encrypted_and_need_only_the_key(storage: StoredSnapshots, tmp_path: Path) -> None:
    verified = replace(RECORD, verification=Verification(5.0, 7))
    await storage.write_record(verified)
    assert await open_storage(tmp_path).list_records() == (verified,)
    assert await join_chunks(open_storage(tmp_path).read(RECORD)) == CONTENT
    stored = b"".join(read_files(tmp_path).values())
    assert b"Secret" not in stored
    assert RECORD.snapshot.sha256.encode() not in stored
    assert (tmp_path / OBJECT).stat().st_mode & 0o777 == 0o600


def test_documented_script_decrypts_a_copy(
    storage: StoredSnapshots, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    [script] = re.findall(r"```python\n(.*?)```", (ROOT / "docs/reference/formats.md").read_text(), re.DOTALL)
    (tmp_path / "seal.key").write_bytes(base64.b64encode(bytes(KEY_BYTES)) + b"\n")
    monkeypatch.chdir(tmp_path)
    monkeypatch.setattr(sys, "argv", ["decrypt.py", "seal.key", OBJECT, "snapshot.db.gz"])
    exec(script, {})
    assert gzip.decompress((tmp_path / "snapshot.db.gz").read_bytes()) == CONTENT


@pytest.mark.parametrize("content", [CONTENT[:-1], CONTENT + b"x", b"x" + CONTENT[1:]], ids=["short", "long", "other"])
async def test_wrong_content_does_not_replace_a_copy(storage: StoredSnapshots, tmp_path: Path, content: bytes) -> None:
    before = read_files(tmp_path)
    with pytest.raises(Invalid) as caught:
        await storage.write(RECORD, iter_chunks(content))
    assert (caught.value.reason, read_files(tmp_path)) == (Reason.SNAPSHOT_DAMAGED, before)


@pytest.mark.parametrize("error", [Unreachable("The node is gone."), asyncio.CancelledError()])
async def test_interrupted_write_leaves_no_file(tmp_path: Path, error: BaseException) -> None:
    async def break_off() -> AsyncIterator[bytes]:
        yield CONTENT[:100]
        raise error

    with pytest.raises(type(error)):
        await open_storage(tmp_path).write(RECORD, break_off())
    assert not read_files(tmp_path)


@pytest.mark.parametrize(
    "damage",
    [
        lambda stored: b"",
        lambda stored: stored[:HEADER_BYTES],
        lambda stored: stored[:-1],
        lambda stored: stored + b"x",
        lambda stored: stored[:20] + bytes([stored[20] ^ 1]) + stored[21:],
        lambda stored: stored[:200] + bytes([stored[200] ^ 1]) + stored[201:],
    ],
    ids=["empty", "header-only", "truncated", "extended", "header", "ciphertext"],
)
async def test_damaged_copy_is_reported(
    storage: StoredSnapshots, tmp_path: Path, damage: Callable[[bytes], bytes]
) -> None:
    (tmp_path / OBJECT).write_bytes(damage((tmp_path / OBJECT).read_bytes()))
    with pytest.raises(Invalid) as caught:
        await join_chunks(storage.read(RECORD))
    assert caught.value.reason == Reason.SNAPSHOT_DAMAGED


async def test_renamed_copy_and_other_key_cannot_decrypt(storage: StoredSnapshots, tmp_path: Path) -> None:
    other_key = derive_backup_key(b"x" * KEY_BYTES, KEY.salt)
    with pytest.raises(Invalid, match=KEY.id):
        await join_chunks(StoredSnapshots(EncryptedStore(DirectoryStore(tmp_path), other_key)).read(RECORD))
    renamed = build_record(CONTENT, "lab-20260102-120000")
    (tmp_path / OBJECT).rename(tmp_path / SNAPSHOTS_DIR / f"{renamed.name}.db.gz.enc")
    with pytest.raises(Invalid):
        await join_chunks(storage.read(renamed))


async def test_only_complete_copies_are_listed(storage: StoredSnapshots, tmp_path: Path) -> None:
    await storage.write_record(build_record(b"", "lab-20260102-120000"))
    damaged = build_record(b"x", "lab-20260103-120000")
    await storage.write(damaged, iter_chunks(b"x"))
    (tmp_path / SNAPSHOTS_DIR / f"{damaged.name}.json.enc").write_text("damaged")
    (tmp_path / SNAPSHOTS_DIR / "notes.txt").touch()
    assert await storage.list_records() == (RECORD,)


async def test_deleted_copy_is_missing(storage: StoredSnapshots, tmp_path: Path) -> None:
    await storage.delete(RECORD)
    await storage.delete(RECORD)
    with pytest.raises(Missing) as caught:
        await join_chunks(storage.read(RECORD))
    assert (caught.value.reason, read_files(tmp_path)) == (Reason.SNAPSHOT_NOT_FOUND, {})


@pytest.mark.parametrize("passing_checks", [0, 2], ids=["before", "during"])
async def test_full_disk_keeps_existing_copies(storage: StoredSnapshots, tmp_path: Path, passing_checks: int) -> None:
    before, reserves = read_files(tmp_path), iter([0] * passing_checks)
    with pytest.raises(Refused) as caught:
        await open_storage(tmp_path, lambda total: next(reserves, total)).write(RECORD, iter_chunks(CONTENT))
    assert (caught.value.reason, read_files(tmp_path)) == (Reason.DISK_FULL, before)


def test_reserve_is_a_tenth_of_the_disk_within_limits() -> None:
    assert [compute_reserved_bytes(size * MIB) // MIB for size in (100, 10_000, 1_000_000)] == [256, 1000, 2048]


async def test_unusable_directory_is_a_storage_failure(tmp_path: Path) -> None:
    (tmp_path / SNAPSHOTS_DIR).touch()
    with pytest.raises(Refused) as caught:
        await open_storage(tmp_path).list_records()
    assert caught.value.reason == Reason.STORAGE_FAILED


async def test_partial_files_of_a_crash_are_deleted(storage: StoredSnapshots, tmp_path: Path) -> None:
    before = read_files(tmp_path)
    (tmp_path / SNAPSHOTS_DIR / ".lab.db.enc.1234abcd.part").touch()
    await DirectoryStore(tmp_path).delete_partial_files(SNAPSHOTS_DIR)
    assert read_files(tmp_path) == before


async def test_snapshot_name_cannot_be_a_path(tmp_path: Path) -> None:
    with pytest.raises(Invalid):
        await open_storage(tmp_path).write(build_record(b"x", "../other"), iter_chunks(b"x"))


@pytest.mark.parametrize("size", [0, CHUNK_BYTES, 3 * CHUNK_BYTES + 1])
async def test_copy_is_compressed_and_read_in_limited_chunks(tmp_path: Path, size: int) -> None:
    record = build_record(bytes(size))
    await open_storage(tmp_path).write(record, iter_chunks(bytes(size), CHUNK_BYTES))
    sizes = [len(chunk) async for chunk in open_storage(tmp_path).read(record)]
    assert (sum(sizes), max(sizes, default=0) <= CHUNK_BYTES) == (size, True)
    assert (tmp_path / OBJECT).stat().st_size < CHUNK_BYTES / 10


@pytest.mark.parametrize(
    "stored",
    [gzip.compress(bytes(8 * MIB), 1), gzip.compress(CONTENT)[:-1], gzip.compress(CONTENT) + b"x", CONTENT],
    ids=["oversized", "truncated", "extended", "not-gzip"],
)
async def test_invalid_compressed_content_is_damage(storage: StoredSnapshots, tmp_path: Path, stored: bytes) -> None:
    await write_bytes(EncryptedStore(DirectoryStore(tmp_path), KEY), OBJECT, stored)
    with pytest.raises(Invalid) as caught:
        await join_chunks(storage.read(RECORD))
    assert caught.value.reason == Reason.SNAPSHOT_DAMAGED


async def test_uncompressed_copy_is_listed_read_and_deleted(tmp_path: Path) -> None:
    storage = open_storage(tmp_path)
    await write_bytes(EncryptedStore(DirectoryStore(tmp_path), KEY), OBJECT.replace(".gz", ""), CONTENT)
    await storage.write_record(RECORD)
    assert (await storage.list_records(), await join_chunks(storage.read(RECORD))) == ((RECORD,), CONTENT)
    await storage.delete(RECORD)
    assert not read_files(tmp_path)
