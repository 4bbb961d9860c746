"""A holder's alarm, record of sent messages and copies of pushed images still work after an upgrade and a takeover.

In the recording, web-3 became unreachable after the newest backup. The controller's server web-1 then failed. The
holder web-2 has reported that loss to the destination "hook", but has failed to reach "phone".
"""

import json
import os
import time
from dataclasses import asdict
from unittest.mock import AsyncMock, Mock

import pytest
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from fairlead.agent.v1 import images_pb2, notifications_pb2, session_pb2
from fairlead_agent.helm_releases.container import HelmResult
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.images.export import ImageExporter
from fairlead_agent.session.controller_alarm import ControllerAlarm
from fairlead_controller.image_recovery.pushed_copies import list_pushed_images
from fairlead_controller.notifications.holders import Fleet, HolderAlarms
from fairlead_controller.process.takeover import restore
from fairlead_controller.store.sqlite_store import SqliteStore
from fairlead_controller.wiring.ports import Clock
from fairlead_testing.images.fake_seed import FakeSeed
from fairlead_testing.images.fleet_images import build_small_image, compute_digest
from fairlead_testing.released import each_release_with, select_recorded
from fairlead_wire.protocol.notifications import Outcome, decode_deliveries, encode_outcome
from fairlead_wire.util import server_probe

pytestmark = each_release_with("takeover/seed")

PUSHED = (build_small_image(b"base", b"shop"), build_small_image(b"base", b"blog"))
UNKNOWN = build_small_image(b"unknown")
"""Only the database before an earlier restore has listed this image."""


@pytest.fixture
def state(release, tmp_path):
    return release.copy_files("takeover/state", tmp_path / "state")


@pytest.fixture
def recorded(state):
    """The content of the holder's alarm.enc."""
    content = (state / "alarm.enc").read_bytes()
    plaintext = AESGCM((state / "alarm.key").read_bytes()).decrypt(content[:12], content[12:], None)
    return notifications_pb2.StoredAlarm.FromString(plaintext)


@pytest.fixture
async def store(release, state, tmp_path, monkeypatch):
    """The database after a takeover on the holder."""
    monkeypatch.setattr(restore, "query_controllers", AsyncMock(return_value={}))
    data = tmp_path / "data"
    data.mkdir()
    (data / "seal.key").write_text(release.read_text("takeover/controller/seal.key"))
    (data / "seal.key").chmod(0o600)
    await restore.take_over(data, state, None, "", Clock(time.time, os.urandom), print)
    opened = SqliteStore.open_exclusive(data)
    yield opened
    await opened.close()


@pytest.fixture
def seed(release, tmp_path):
    """The holder's seed, without an upstream. Its files are old enough to be deleted."""
    fake = FakeSeed(tmp_path / "seed", tmp_path / "no-upstream")
    fake.storage.layout.root.rmdir()
    root = release.copy_files("takeover/seed", fake.storage.layout.root)
    for path in root.rglob("*"):
        os.utime(path, (time.time() - 86_400,) * 2)
    yield fake
    fake.close()


async def test_holder_reports_the_loss_only_to_the_destination_that_it_has_not_reached(state, recorded, monkeypatch):
    monkeypatch.setattr(server_probe, "is_server_up", AsyncMock(return_value=True))
    program = AsyncMock()
    program.run.return_value = HelmResult(0, encode_outcome(0, Outcome()))
    now = recorded.report.sent_at
    alarm = ControllerAlarm(state, program, AsyncMock(return_value=False), lambda: now, lambda: now)
    for _ in range(2):
        now += 100
        await alarm.check()

    [(image, _, files)] = (call.args for call in program.run.await_args_list)
    [delivery] = decode_deliveries(*files.values())
    assert (image, delivery.title, delivery.body) == (recorded.alarm.image, recorded.alarm.title, recorded.alarm.body)
    assert delivery.url == "ntfy://ntfy.invalid/made-for-this"
    assert delivery.proxies == (("https", "http://proxy.invalid:3128"),)


async def test_new_controller_learns_the_open_incidents_from_the_holder(release, state, recorded, store):
    alarm = ControllerAlarm(state, AsyncMock(), AsyncMock(), time.monotonic, time.time)
    settings, restored, nodes = await store.read(
        lambda stored: (stored.notifications.get_settings(), stored.notifications.get_state(), stored.nodes.all())
    )
    [holder] = (node for node in nodes if node.name == "web-2")

    async def execute(node_id, instruction, timeout):
        return session_pb2.InstructionResult(watch_controller=await alarm.renew(instruction.watch_controller))

    deps = Mock(instructions=Mock(execute=execute))
    deps.sessions.get_connected_ids = deps.sessions.get_reachable_ids = lambda: {holder.id}
    deps.holder_images = Mock(holders=[holder], choose_missing_holders=AsyncMock(), list_missing_images=list)
    fleet = Fleet({node.id: node for node in nodes}, {}, holder)
    alarms = HolderAlarms(deps.sessions, deps.instructions, deps.holder_images)
    merged = await alarms.exchange(restored, settings, fleet, is_planned=False)

    assert (restored.incidents, restored.alerts) == ((), ())
    assert [item.url for item in settings.receivers] == [item.url for item in recorded.alarm.destinations]
    warning, loss = (*merged.incidents, *merged.alerts)
    [expected] = json.loads(recorded.record.content)["alerts" if release.version >= (0, 6, 0) else "incidents"]
    assert select_recorded(json.loads(json.dumps(asdict(warning))), expected) == expected
    assert (loss.key.node, loss.notified) == ("web-1", ("hook",))
    assert (loss.opened_at, merged.adopted) == (recorded.report.sent_at, (recorded.report.id,))


async def test_holder_keeps_every_copy_without_a_download(seed, store):
    tags = await store.read(lambda repositories: repositories.image_records.all())
    request = images_pb2.KeepImages(is_complete=True)
    for image in list_pushed_images(tags):
        request.images.add(reference=image.reference, digest=image.digest)
    root = seed.storage.layout.root
    files = set(root.rglob("*"))

    kept = await seed.keeper.keep(request)

    assert (set(kept.digests), kept.failure, seed.paths) == ({image.digest for image in PUSHED}, "", [])
    assert files <= set(root.rglob("*"))
    assert seed.storage.get_listings("", time.time()).list_unknown() == {UNKNOWN.digest}


async def test_holder_sends_every_blob_to_the_new_controller(seed, store, tmp_path):
    images = list_pushed_images(await store.read(lambda repositories: repositories.image_records.all()))
    blobs = {digest: size for image in images for digest, size in image.blobs.items()}
    request = images_pb2.ImageExportRequest(
        images=[{"reference": image.reference, "digest": image.digest, "image_id": image.image_id} for image in images],
        blobs=[{"digest": digest, "size": size} for digest, size in blobs.items()],
    )
    relay = AsyncMock()
    relay.read.side_effect = [request.SerializeToString(), b""]
    docker = Mock(send=AsyncMock(return_value=[]))

    await ImageExporter(docker, HostPaths(str(tmp_path)), True, lambda name: "", seed.find_storage)(relay)

    frames = [images_pb2.ImageExportFrame.FromString(call.args[0]) for call in relay.write.await_args_list]
    assert {frame.found for frame in frames if frame.found} == {image.digest for image in PUSHED}
    received = {compute_digest(frame.data): frame.data for frame in frames if frame.data}
    assert received == {**PUSHED[0].blobs, **PUSHED[1].blobs}
