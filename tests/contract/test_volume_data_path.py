"""Volume backups with real restic, Docker, cgroups and S3. The tests share a repository, which is slow to create."""

import asyncio
import base64
import hashlib
import mmap
import os
import sqlite3
import subprocess
import sys
from contextlib import closing, nullcontext
from dataclasses import replace
from pathlib import Path

import pytest
import pytest_asyncio

from fairlead.agent.v1 import volumes_pb2, volumes_pb2_grpc
from fairlead_agent.host.commands import run_checked
from fairlead_agent.volumes import backup_copies, directories, freezer
from fairlead_controller.backups.objects.store import read_bytes, write_bytes
from fairlead_controller.backups.storages import FleetSnapshotStorages
from fairlead_controller.model.backups.volumes import VolumeAction, VolumeOperation, VolumePhase
from fairlead_controller.store.sqlite_store import SqliteStore
from fairlead_controller.volumes.capture.backup import back_up_group
from fairlead_controller.volumes.capture.backup_source import BackupSource
from fairlead_controller.volumes.capture.consistency import FREEZE_ADVICE, Freeze, FreezeLimit
from fairlead_controller.volumes.capture.unchanged import renew_if_unchanged
from fairlead_controller.volumes.execution.phases import PhaseRunner
from fairlead_controller.volumes.expiry.cleanup import clean_repository
from fairlead_controller.volumes.repositories.catalog import VolumeCatalog, derive_password, get_repository_path
from fairlead_controller.volumes.repositories.rest_server import Grant
from fairlead_testing.controller.fleet_server import open_test_channel
from fairlead_testing.controller.tcp_proxy import TcpProxy
from fairlead_testing.file_trees import describe_tree
from fairlead_testing.released import each_release_with
from fairlead_testing.released_copies import open_released_copies
from fairlead_testing.volume_data_path import KEY, NODE, run_data_path
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.volumes import get_copy_path
from fairlead_wire.reasons import Reason

pytestmark = [pytest.mark.engine, pytest.mark.root, pytest.mark.timeout(300), pytest.mark.asyncio(loop_scope="module")]

MIB = 1024**2
SHORT_FREEZE_SECONDS = 6
"""Docker must start the watchdog within this time, also on a busy machine."""
CREATE_LINKED_FILE = "head -c 9M /dev/urandom >linked; mkdir other; ln linked other/name"
"""The file has several chunks, because restic's chunks have at most 8 MiB."""
SQLITE_WRITER = """
import random, sqlite3, time
db = sqlite3.connect("db")
db.executescript("pragma synchronous=off; create table accounts(balance, note); create index notes on accounts(note)")
with db:
    db.executemany("insert into accounts values (0, randomblob(500))", [()] * 5000)
print()
while True:
    with db:
        for amount in (1, -1):
            row = amount, random.randint(1, 5000)
            db.execute("update accounts set balance = balance + ?, note = randomblob(500) where rowid = ?", row)
    time.sleep(0.001)
"""
PASSWORD_SCRIPT = """
import base64, hmac, sys
key = hmac.digest(b"", base64.b64decode(sys.stdin.read()), "sha256")
key = hmac.digest(key, b"fairlead backup key v1\\x01", "sha256")
print(hmac.digest(key, f"fairlead volume v1 {sys.argv[1]}".encode(), "sha256").hex())
"""


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def bench():
    async with run_data_path() as running:
        yield running


@pytest.fixture
def volume(bench):
    return bench.create_volume()


@pytest.fixture
def directory(volume):
    return Path(volume.path)


@pytest.fixture
def repository(bench):
    return bench.open_repository("shop_data")


def is_thawed(control):
    return control.read_text().strip() in ("0", "THAWED")


def derive_password_offline(path):
    command = [sys.executable, "-Sc", PASSWORD_SCRIPT, path]
    return subprocess.check_output(command, input=base64.b64encode(KEY) + b"\n").decode().strip()


async def wait_for_thaw(control):
    async with asyncio.timeout(30):
        while not is_thawed(control):  # noqa: ASYNC110
            await asyncio.sleep(0.05)


async def list_files(repository, kind):
    return {
        item.name: item.size async for item in repository.catalog.bucket.s3.iter_objects(f"{repository.path}/{kind}")
    }


async def test_fairlead_and_plain_restic_restore_all_metadata_and_follow_no_link(bench, repository, volume, directory):
    (outside := bench.root / "outside").mkdir()
    (outside / "file").write_text("private")
    (directory / "nested").mkdir()
    (file := directory / "nested/file").write_bytes(os.urandom(10 * MIB))  # a multipart upload
    (directory / "hard").hardlink_to(file)
    for name, target in {"absolute": outside, "relative": "../outside/file", "job": "/job/password"}.items():
        (directory / name).symlink_to(target)
    os.mkfifo(directory / "pipe")
    (directory / "sparse").touch()
    os.truncate(directory / "sparse", 16 * MIB)
    for path, mode in ((directory, 0o2770), (file, 0o4500)):
        os.chown(path, 999, 70)
        path.chmod(mode)
        os.setxattr(path, "user.color", b"blue")
    expected, untouched = describe_tree(directory), describe_tree(outside)
    # The first pass of a move can leave a link where the final pass has a directory.
    (copy := bench.root / f".fairlead/{directory.name}.staged").mkdir(parents=True)
    for name in ("nested", "deleted"):
        (copy / name).symlink_to(outside)

    backup = await bench.back_up(repository, volume, 15)
    await bench.restore(repository, volume, backup)
    password = derive_password_offline(repository.path)
    await bench.run_plain_restic(
        repository.path, password, "restore", "latest", "--tag=final", "--sparse", "--target=out"
    )

    assert backup.method == "idle"
    assert 10 * MIB <= backup.disk_bytes < 11 * MIB
    assert password == derive_password(bench.catalog.bucket, repository.path)
    assert describe_tree(copy) == describe_tree(bench.root / "out/data") == describe_tree(directory) == expected
    assert (copy / "sparse").stat().st_blocks * 512 < MIB
    assert describe_tree(outside) == untouched
    assert [*bench.root.glob("jobs/*"), *bench.root.glob("cache/*"), *bench.grants] == []


async def copy_volume(repository, volume):
    """Create or renew a copy, and return the verified record."""
    sources = [await BackupSource.open(repository, volume, NODE)]
    if not await renew_if_unchanged(sources):
        await back_up_group(sources, 60)
    await repository.close()
    return await repository.verify(NODE, volume)


@pytest.mark.timeout(600)
async def test_copy_on_a_node_is_updated_renewed_pruned_and_restored(bench, volume, directory, monkeypatch):
    monkeypatch.setattr(backup_copies, "SETTLE_SECONDS", 0)
    repository = await bench.open_copies(volume)
    for name in ("kept", "changed"):
        (directory / name).write_bytes(os.urandom(2 * MIB))

    with bench.run_pod(volume):
        [first] = (await copy_volume(repository, volume)).backups
        (directory / "changed").write_bytes(os.urandom(2 * MIB))
        second, _ = (await copy_volume(repository, volume)).backups
        with monkeypatch.context() as patch:
            patch.setattr(repository, "run_pass", None)
            record = await copy_volume(repository, volume)
    assert [item.id for item in record.backups] == [second.id, first.id]
    assert record.backups[0].created_at > second.created_at
    assert (second.method, bool(second.verified_at)) == ("freeze", True)

    await repository.expire(record, record.backups[1:])
    await clean_repository(repository.catalog, repository.path)
    packs = repository.catalog.bucket.files.iter_objects(f"{repository.path}/data/")
    assert 4 * MIB < sum([item.size async for item in packs]) < 5 * MIB
    assert not (await repository.verify(NODE, volume)).needs_cleanup
    assert describe_tree(await bench.restore(repository, volume, second)) == describe_tree(directory)

    await repository.catalog.delete_copies(repository.path)
    assert not [*bench.root.glob("copies/*/volumes/prod/*")]


async def start_move(bench, repository, volume, script):
    """Run a shell script in the volume, and the first phase of a move. Return the operation."""
    await run_checked(("sh", "-ec", f"cd {volume.path}; {script}"))
    operation = VolumeOperation("1", "prod", VolumeAction.MOVE, VolumePhase.STAGE, volume, NODE, source=volume)
    return await PhaseRunner(bench, operation, lambda: nullcontext(repository)).run()


async def copy_changes(bench, repository, operation, script):
    """Change the volume with a script, and copy the changes. Check that the copy is identical, and return it."""
    volume = operation.target
    await run_checked(("sh", "-ec", f"cd {volume.path}; {script}"))
    await bench.run_step(NODE, volume, rename_to=operation.previous_copy)
    await PhaseRunner(bench, replace(operation, phase=VolumePhase.COPY_CHANGES), lambda: nullcontext(repository)).run()
    copy = Path(get_copy_path(volume.path, operation.incoming_copy))
    assert describe_tree(copy) == describe_tree(Path(get_copy_path(volume.path, operation.previous_copy)))
    return copy


@pytest.mark.parametrize("agent", ["current", "0.3.0"])
async def test_move_keeps_changed_hard_links_and_sparse_files(bench, repository, volume, monkeypatch, agent):
    if agent == "0.3.0":
        facts = replace(bench.node.facts, capabilities=(Capability.VOLUMES,))
        monkeypatch.setattr(bench, "node", replace(bench.node, facts=facts))
        monkeypatch.setattr(directories, "_remove_unsafe_entries", lambda *_: None)
    script = f"{CREATE_LINKED_FILE}; truncate -s 16M sparse; echo same >one; ln one two; mkfifo pipe"
    operation = await start_move(bench, repository, volume, script)

    copy = Path(get_copy_path(volume.path, operation.incoming_copy))
    with (copy / "linked").open("rb") as staged:
        script = "date 1<>linked; date 1<>sparse; rm two pipe; cp -p one two; date >pipe"
        await copy_changes(bench, repository, operation, script)
        is_reused = os.path.samestat(os.fstat(staged.fileno()), (copy / "linked").stat())

    assert is_reused == (agent == "current")
    assert (copy / "sparse").stat().st_blocks * 512 < 4 * MIB


async def test_move_keeps_the_holes_of_a_file_that_became_sparse(bench, repository, volume):
    operation = await start_move(bench, repository, volume, "date >file")
    copy = await copy_changes(bench, repository, operation, "truncate -s 32M file")
    assert (copy / "file").stat().st_blocks * 512 < 4 * MIB


async def test_move_detects_wrong_contents_and_copies_everything_again(bench, repository, volume, monkeypatch):
    monkeypatch.setattr(directories, "_remove_unsafe_entries", lambda *_: None)  # restic now damages the linked file
    operation = await start_move(bench, repository, volume, CREATE_LINKED_FILE)
    await copy_changes(bench, repository, operation, "date 1<>linked")


async def test_final_pass_sees_a_write_to_a_dirty_mapped_page(bench, repository, volume, directory, monkeypatch):
    await repository.prepare(NODE, volume)
    (directory / "mapped").write_bytes(b"0")
    with (directory / "mapped").open("r+b") as file, mmap.mmap(file.fileno(), 0) as memory:

        async def increment():
            memory[0] += 1

        grant = Grant(
            bench.catalog.bucket, repository.path, "backup", before_reading=increment, after_reading=increment
        )
        with monkeypatch.context() as patch:
            patch.setattr(repository, "_build_grant", lambda _: grant)
            parent = await repository.copy_live(NODE, volume, None)
        backup = await repository.back_up_copy(NODE, volume, "", parent)
    await repository.close()

    assert (await bench.restore(repository, volume, backup) / "mapped").read_bytes() == b"2"


async def test_busy_sqlite_database_is_consistent(bench, repository, volume):
    with bench.run_pod(volume, SQLITE_WRITER) as control:
        backup = await bench.back_up(repository, volume, 60)
        assert is_thawed(control)
    await repository.close()

    assert backup.method == "freeze"
    assert 0 < backup.frozen_seconds < backup.seconds / 2
    with closing(sqlite3.connect(await bench.restore(repository, volume, backup) / "db")) as database:
        assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
        assert database.execute("select sum(balance), max(balance) > 0 from accounts").fetchall() == [(0, 1)]


@pytest.mark.parametrize("cgroups", [freezer.CGROUPS, *map(str, Path(freezer.CGROUPS).glob("unified"))])
async def test_watchdog_thaws_without_the_agent(bench, volume, cgroups, monkeypatch):
    monkeypatch.setattr(freezer, "CGROUPS", cgroups)
    with bench.run_pod(volume) as control:
        await Freeze(bench, [volume], (), FreezeLimit(SHORT_FREEZE_SECONDS)).start()
        bench.commands.freezer._timers.popitem()[1].cancel()
        assert not is_thawed(control)
        await wait_for_thaw(control)
        with pytest.raises(Refused):
            await bench.run_step(NODE, volume, thaw=True)


async def test_exceeded_freeze_leaves_no_snapshot(bench, repository, volume, monkeypatch):
    async def start_and_stall(freeze, start=Freeze.start):
        await start(freeze)
        await wait_for_thaw(control)

    monkeypatch.setattr(Freeze, "start", start_and_stall)
    record, snapshots = await repository.prepare(NODE, volume), await list_files(repository, "snapshots")
    with bench.run_pod(volume) as control, pytest.raises(Refused) as caught:
        await bench.back_up(repository, volume, SHORT_FREEZE_SECONDS)
    await repository.close()

    assert FREEZE_ADVICE in caught.value.next_step
    assert await list_files(repository, "snapshots") == snapshots
    assert (await bench.catalog.read(repository.path)).backups == record.backups


async def test_outage_and_stale_lock_lose_nothing_and_retention_frees_space(bench, repository, volume, directory):
    (directory / "file").write_bytes(os.urandom(MIB))
    await bench.back_up(repository, volume, 15)
    (directory / "file").write_text("kept")
    await write_bytes(bench.catalog.bucket.s3, lock := f"{repository.path}/locks/{'a' * 64}", b"stale")
    before, proxy = await list_files(repository, ""), TcpProxy(bench.s3.endpoint.removeprefix("http://"))
    bucket = bench.storages.build_bucket(replace(bench.s3.settings, endpoint=f"http://{await proxy.open()}"), 1)
    failing = replace(repository, catalog=VolumeCatalog(bucket))
    failing._build_grant = lambda command: Grant(bucket, repository.path, command, before_reading=proxy.close)

    with closing(bucket.s3), pytest.raises(Refused) as caught:
        await bench.back_up(failing, replace(volume, mode="live"), 15)
    assert caught.value.reason == Reason.STORAGE_FAILED
    assert (await list_files(repository, "")).keys() == before.keys()

    backup = await bench.back_up(repository, volume, 15)
    record = await repository.verify(NODE, volume)
    assert all(item.verified_at for item in record.backups)
    await repository.expire(record, record.backups[1:])
    await clean_repository(bench.catalog, repository.path)
    await bench.catalog.bucket.s3.delete(lock)
    assert sum((await list_files(repository, "data")).values()) < MIB
    assert [item.id for item in (await bench.catalog.read(repository.path)).backups] == [backup.id]
    assert (await bench.restore(repository, volume, backup) / "file").read_text() == "kept"


async def test_damaged_pack_is_found_and_can_be_repaired(bench, repository, volume, directory):
    s3, password = bench.catalog.bucket.s3, derive_password(bench.catalog.bucket, repository.path)
    (directory / "file").write_bytes(os.urandom(MIB))
    old = await list_files(repository, "data")
    damaged = await bench.back_up(repository, volume, 15)
    [pack] = [name for name, size in (await list_files(repository, "data")).items() if size > MIB and name not in old]
    await write_bytes(s3, pack, bytes(64) + (await read_bytes(s3, pack))[64:])

    with pytest.raises(Refused, match=pack) as caught:
        await repository.verify(NODE, volume)
    assert caught.value.reason == Reason.SNAPSHOT_DAMAGED
    assert not (await bench.catalog.read(repository.path)).backups[0].verified_at
    with pytest.raises(Refused):
        await bench.restore(repository, volume, damaged)

    await bench.run_plain_restic(repository.path, password, "repair", "packs", pack.rpartition("/")[2])
    await bench.run_plain_restic(repository.path, password, "repair", "snapshots", "--forget")
    backup = await bench.back_up(repository, volume, 15)
    record = await repository.verify(NODE, volume)
    assert {backup.id, damaged.id} & {item.id for item in record.backups} == {backup.id}
    assert not record.is_suspect


@each_release_with("s3/*/volumes")
async def test_released_repository_is_restored_and_continued(bench, release, volume, directory, tmp_path):
    [fleet] = release.copy_files("s3", tmp_path / "bucket").iterdir()
    store = SqliteStore.open_exclusive(tmp_path, release.write_database(tmp_path))
    storages = FleetSnapshotStorages(store, tmp_path, fleet.name, await store.read_backup_key())
    await store.close()
    catalog = VolumeCatalog(storages.build_bucket(bench.s3.settings))
    with closing(catalog.bucket.s3) as s3:
        for path in filter(Path.is_file, (fleet / "volumes").rglob("*")):
            await write_bytes(s3, str(path.relative_to(fleet)), path.read_bytes())
        await catalog.scan("released", 0.0)
        [record] = catalog.list_cached("released")
        assert record.path == get_repository_path("released", record.volume, "")
        assert [item.method for item in record.backups if item.verified_at] == ["freeze", "idle"]
        repository = replace(bench.open_repository(""), catalog=catalog, path=record.path)

        (await bench.restore(repository, volume, record.backups[0])).replace(directory)
        assert [(directory / name).read_text() for name in ("rows", "hard", "soft")] == ["second\n"] * 3
        assert (directory / "hard").samefile(directory / "rows")
        assert (directory / "rows").stat().st_uid == 999

        await bench.back_up(repository, volume, 15)
        checked = tuple(replace(item, awaits_check=False) for item in record.backups)
        assert (await repository.verify(NODE, volume)).backups[1:] == checked


@each_release_with("lab/holder")
async def test_released_copies_are_restored_and_continued(bench, release, volume, directory, tmp_path):
    catalog = await open_released_copies(release, tmp_path)
    [record] = catalog.list_all_cached()
    repository = replace(bench.open_repository(""), catalog=catalog, path=record.path)

    oldest = await bench.restore(repository, volume, record.backups[-1])
    assert {path.name: path.read_text() for path in oldest.iterdir()} == {"first": "first\n"}
    oldest.rename(bench.root / "oldest")
    (await bench.restore(repository, volume, record.backups[0])).replace(directory)
    assert {path.name: path.read_text() for path in directory.iterdir()} == {"first": "first\n", "second": "second\n"}

    (directory / "third").write_text("third\n")
    continued = await copy_volume(repository, volume)
    assert [item.id for item in continued.backups[1:]] == [item.id for item in record.backups]
    assert all(item.verified_at and not item.is_damaged for item in continued.backups)


NAME = hashlib.sha256(b"original").hexdigest()


@pytest.mark.parametrize(
    ("node", "command", "line", "status"),
    [
        (NODE, "backup", "GET /config", 200),
        ("other", "backup", "GET /config", 403),
        (NODE, "backup", "GET /../shop_data/config", 403),
        (NODE, "backup", "GET /fairlead.json.enc", 403),
        (NODE, "backup", f"DELETE /index/{NAME}", 403),
        (NODE, "backup", f"POST /index/{NAME}", 403),
        (NODE, "backup", "POST /config", 403),
        (NODE, "restore", f"POST /index/{hashlib.sha256(b'new').hexdigest()}", 403),
        (NODE, "prune", f"DELETE /snapshots/{NAME}", 403),
        (NODE, "prune", f"DELETE /index/{NAME}", 403),
        (NODE, "prune", f"DELETE /data/{NAME}", 403),
        (NODE, "prune", "DELETE /config", 403),
    ],
)
async def test_grant_allows_only_its_node_repository_and_command(bench, monkeypatch, node, command, line, status):
    repository, bucket = bench.open_repository("guarded"), bench.catalog.bucket
    for name in ("config", f"index/{NAME}", f"snapshots/{NAME}"):
        await write_bytes(bucket.s3, f"{repository.path}/{name}", b"original")
    before = await list_files(repository, "")
    monkeypatch.setitem(bench.grants, (bench.node.id, "id"), Grant(bucket, repository.path, command))
    request = f"{line} HTTP/1.1\r\nHost: restic\r\nContent-Length: 3\r\n\r\nnew".encode()
    frames = [volumes_pb2.TunnelRepositoryRequest(grant="id"), volumes_pb2.TunnelRepositoryRequest(data=request)]

    async with open_test_channel(bench.deps.fleet_endpoint, bench.deps.node(node)[1]) as channel:
        call = volumes_pb2_grpc.VolumeRepositoryServiceStub(channel).TunnelRepository(iter(frames))
        response = b"".join([frame.data async for frame in call])

    assert int(response.split()[1]) == status
    assert await list_files(repository, "") == before
