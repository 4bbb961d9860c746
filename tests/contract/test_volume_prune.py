"""The controller's prune with real restic and S3. Each test starts with the same repository."""

import base64
import hashlib
import json
import os
from dataclasses import replace
from pathlib import Path
from types import SimpleNamespace

import pytest
import pytest_asyncio
from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes
from cryptography.hazmat.primitives.poly1305 import Poly1305

from fairlead_controller.backups.objects.store import read_bytes, write_bytes
from fairlead_controller.volumes.expiry.cleanup import clean_repository
from fairlead_controller.volumes.repositories import local_restic, prune
from fairlead_controller.volumes.repositories.catalog import RECORD_NAME
from fairlead_controller.volumes.repositories.rest_server import Grant
from fairlead_testing.volume_data_path import NODE, run_data_path
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

pytestmark = [pytest.mark.engine, pytest.mark.root, pytest.mark.timeout(300), pytest.mark.asyncio(loop_scope="module")]

PATH = "volumes/prod/pruned"
KEPT = b"kept"
GARBAGE_BYTES = 100_000
PACK_HEADER_BYTES = 73
"""For one uncompressed blob."""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def template():
    """Provide a repository in which a backup shares a pack with the data of an abandoned attempt."""
    async with run_data_path() as bench:
        volume = bench.create_volume()
        directory = Path(volume.path)
        (directory / "kept").write_bytes(KEPT)
        (directory / "garbage").write_bytes(os.urandom(GARBAGE_BYTES))
        abandoned = bench.open_repository("pruned")
        await abandoned.prepare(NODE, volume)
        await abandoned.copy_live(NODE, volume, None)
        await abandoned.close()
        (directory / "garbage").unlink()
        repository = bench.open_repository("pruned")
        backup = await repository.back_up_copy(NODE, volume, "", None)
        await repository.close()
        s3 = bench.catalog.bucket.s3
        files = {item.name: await read_bytes(s3, item.name) async for item in s3.iter_objects(PATH)}
        yield SimpleNamespace(bench=bench, files=files, restore=lambda: bench.restore(repository, volume, backup))


@pytest_asyncio.fixture(loop_scope="module")
async def catalog(template):
    catalog = template.bench.catalog
    for name in await list_files(catalog):
        await catalog.bucket.s3.delete(name)
    for name, content in template.files.items():
        await write_bytes(catalog.bucket.s3, name, content)
    return catalog


async def list_files(catalog):
    return {item.name: item.size async for item in catalog.bucket.s3.iter_objects(PATH) if RECORD_NAME not in item.name}


async def add_file(catalog, kind, content):
    name = hashlib.sha256(content).hexdigest()
    directory = f"data/{name[:2]}" if kind == "data" else kind
    await write_bytes(catalog.bucket.s3, f"{PATH}/{directory}/{name}", content)
    return name


async def encrypt(catalog, content):
    """Encrypt a file in restic's format, as any node with the password can."""
    lines = []
    await local_restic.run_restic(Grant(catalog.bucket, PATH, "cat"), "cat", "masterkey", on_line=lines.append)
    keys = json.loads(b"".join(lines))
    key, mac_k, mac_r = map(base64.b64decode, (keys["encrypt"], keys["mac"]["k"], keys["mac"]["r"]))
    nonce = os.urandom(16)
    ciphertext = Cipher(algorithms.AES(key), modes.CTR(nonce)).encryptor().update(content)
    mask = Cipher(algorithms.AES(mac_k), modes.CTR(nonce)).encryptor().update(bytes(16))
    return nonce + ciphertext + Poly1305.generate_tag(mac_r + mask, ciphertext)


async def expect_refusal(catalog):
    """Check that a cleanup fails without changing restic's files, and return its error."""
    before = await list_files(catalog)
    with pytest.raises(Refused) as caught:
        await clean_repository(catalog, PATH)
    assert await list_files(catalog) == before
    assert (await catalog.read(PATH)).needs_cleanup
    return caught.value


async def test_data_of_failed_attempts_is_deleted_without_reading_everything(template, catalog, monkeypatch):
    async def run_restic(grant, *arguments, **options):
        assert "--read-data" not in arguments
        await local_restic.run_restic(grant, *arguments, **options)

    monkeypatch.setattr(prune, "run_restic", run_restic)
    await add_file(catalog, "data", os.urandom(GARBAGE_BYTES))  # an interrupted pass writes no index

    await clean_repository(catalog, PATH)

    assert sum((await list_files(catalog)).values()) < GARBAGE_BYTES / 10
    assert not (await catalog.read(PATH)).needs_cleanup
    assert (await template.restore() / "kept").read_bytes() == KEPT


async def test_failed_first_backup_leaves_no_data(catalog):
    record = await catalog.read(PATH)
    await catalog.write(replace(record, backups=(), preliminary_ids=(record.backups[0].id,)))
    await clean_repository(catalog, PATH)
    assert {name.split("/")[3] for name in await list_files(catalog)} == {"config", "keys"}


async def test_false_index_does_not_displace_the_data_of_a_backup(template, catalog):
    blob = {"id": hashlib.sha256(KEPT).hexdigest(), "type": "data", "offset": 0, "length": len(KEPT) + 32}
    pack = await add_file(catalog, "data", bytes(blob["length"] + PACK_HEADER_BYTES))
    index = json.dumps({"packs": [{"id": pack, "blobs": [blob]}]}).encode()
    await add_file(catalog, "index", await encrypt(catalog, index))

    await expect_refusal(catalog)

    assert (await template.restore() / "kept").read_bytes() == KEPT


async def test_missing_snapshot_keeps_its_data(catalog):
    await catalog.bucket.s3.delete(f"{PATH}/snapshots/{(await catalog.read(PATH)).backups[0].id}")
    assert (await expect_refusal(catalog)).reason == Reason.SNAPSHOT_DAMAGED


async def test_late_upload_prevents_all_deletions(catalog, monkeypatch):
    async def prune_draft(grant, record, cache):
        grant.draft.hidden.update(before)
        await add_file(catalog, "index", b"late")

    before = await list_files(catalog)
    monkeypatch.setattr(prune, "_prune_draft", prune_draft)
    with pytest.raises(Refused):
        await clean_repository(catalog, PATH)
    assert before.keys() < (await list_files(catalog)).keys()


async def test_restic_cannot_exceed_its_memory_limit(catalog, monkeypatch):
    monkeypatch.setattr(local_restic, "MAX_MEMORY_BYTES", 16 * 1024**2)
    await expect_refusal(catalog)


async def test_controller_without_restic_keeps_the_prune_due(catalog, monkeypatch, tmp_path):
    monkeypatch.setenv("PATH", str(tmp_path))
    await expect_refusal(catalog)
