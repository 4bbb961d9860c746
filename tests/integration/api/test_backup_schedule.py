"""Scheduled snapshots with their copies, verification and retention, against a fake agent and in-memory storages."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path

import grpc
import pytest

from fairlead.agent.v1 import snapshots_pb2, snapshots_pb2_grpc
from fairlead_controller.dispatch.relay_pipe import BufferedRelayPipe
from fairlead_controller.dispatch.slow_nodes import SlowNodes
from fairlead_controller.model.backups.snapshot import (
    BackupStatus,
    BackupStep,
    CopyLocation,
    SnapshotKind,
    SnapshotRecord,
)
from fairlead_controller.model.operation import OperationKind
from fairlead_controller.model.phased_operation import AWAITING_CONFIRMATION, PhasedOperation, RestoreSettings
from fairlead_controller.process.backup_restore import mark_restored
from fairlead_testing.controller.api_server import open_user_channel, run_api_server, run_responsive_agent
from fairlead_testing.controller.cluster_client import SPEC, AdminClient
from fairlead_testing.controller.fleet_server import FleetServer, open_test_channel
from fairlead_testing.controller.operation_state import set_operation_state
from fairlead_testing.controller.snapshot_agent import CONTENT, OBJECTS, SnapshotAgent, run_snapshot_agent
from fairlead_testing.controller.snapshot_storage import MemorySnapshotStorages
from fairlead_wire.errors import Missing, Refused
from fairlead_wire.protocol.snapshots import RETAINED_SNAPSHOTS
from fairlead_wire.protocol.usage import DOCKER, ETCD, Disk, Usage
from fairlead_wire.reasons import Reason
from fairlead_wire.security.channels import Credentials

pytestmark = pytest.mark.slow

INTERVAL_SECONDS = 600
OFF_NODE = {CopyLocation.CONTROLLER, CopyLocation.S3}
OUTAGE = Refused("The storage is unreachable.", "Check it.", reason=Reason.STORAGE_FAILED)
FULL_DISK = Refused("The disk is full.", "Free some space.", reason=Reason.DISK_FULL)


@dataclass
class Lab:
    """Cluster lab with one control plane node."""

    server: FleetServer
    storages: MemorySnapshotStorages
    agent: SnapshotAgent
    admin: AdminClient
    connection: AsyncExitStack

    async def advance(self, intervals: int = 0) -> BackupStatus:
        """Let the schedule work now, or once after each interval, and return the resulting status."""
        for _ in range(intervals or 1):
            self.server.ahead += INTERVAL_SECONDS if intervals else 0
            self.server.backups.wake("lab")
            await self.server.backups.wait_until_idle("lab", 20)
        return await self.server.backups.get_status(self.server.store.now(lambda tables: tables.clusters.get("lab")))

    async def create(self) -> SnapshotRecord:
        return (await self.server.backups.create("lab", SnapshotKind.MANUAL, "anna")).record

    async def read(self, name: str) -> bytes:
        return b"".join([chunk async for chunk in self.server.backups.read(await self.server.backups.find(name))])

    async def list_names(self) -> list[str]:
        return [record.name for record in (await self.server.backups.list_snapshots("lab")).records]

    def set_restore(self, phase: str, **settings: str) -> None:
        phased = PhasedOperation("restore", OperationKind.RESTORE, phase, 0, 0, RestoreSettings(**settings))
        self.server.store.now(lambda tables: set_operation_state(tables, "lab", phased=phased))


@asynccontextmanager
async def run_lab(is_current: bool = True, retention: int = 2) -> AsyncIterator[Lab]:
    storages = MemorySnapshotStorages(with_s3=True)
    async with run_api_server(FleetServer(storages=storages)) as server, open_user_channel(server) as channel:
        admin = AdminClient(channel)
        async with AsyncExitStack() as first, AsyncExitStack() as connection:
            agent = await first.enter_async_context(run_responsive_agent(server, "lab-1"))
            await admin.apply_and_wait(f"{SPEC}  backups: {{interval: {INTERVAL_SECONDS}s, retention: {retention}}}\n")
            await first.aclose()
            snapshot_agent = await connection.enter_async_context(run_snapshot_agent(agent, is_current))
            await server.reconciler.close()  # the tests set restore phases that no agent would complete
            yield Lab(server, storages, snapshot_agent, admin, connection)


@pytest.fixture
async def lab() -> AsyncIterator[Lab]:
    async with run_lab() as running:
        yield running


def list_names(status: BackupStatus) -> list[str]:
    return [record.name for record in status.snapshots]


def list_failed_steps(status: BackupStatus) -> list[BackupStep]:
    return [failure.step for failure in status.failures]


async def test_due_snapshot_is_created_copied_and_verified(lab: Lab) -> None:
    before = await lab.advance()
    assert (before.snapshots, before.next_at) == ((), before.since + INTERVAL_SECONDS)
    status = await lab.advance(1)
    [record] = status.snapshots
    assert (record.kind, record.spec_revision, record.kubernetes_version) == (SnapshotKind.SCHEDULED, 1, "v1.37.2")
    assert (record.off_node_locations, record.key_ids) == (OFF_NODE, (lab.storages.s3.key_id,))
    assert (record.verification.objects, status.failures) == (OBJECTS, ())
    assert lab.storages.s3.contents == lab.storages.controller.contents == {record.name: CONTENT}
    assert status.next_at == record.created_at + INTERVAL_SECONDS


async def test_retention_deletes_only_old_scheduled_snapshots(lab: Lab) -> None:
    manual, [first, _] = await lab.create(), list_names(await lab.advance(1))
    names = list_names(await lab.advance(3))
    assert (len(names), names[-1], first in names) == (3, manual.name, False)
    assert set(names) == set(lab.agent.names) == set(lab.storages.s3.contents) == set(lab.storages.controller.contents)
    assert lab.server.store.now(lambda tables: tables.snapshots.list_deleted()) == ()


async def test_restored_controller_expires_inherited_snapshots_except_in_s3(lab: Lab) -> None:
    inherited = list_names(await lab.advance(2))
    fleet, _ = lab.server.store.now(lambda tables: mark_restored(tables, Path("backup.db"), None, 1.0))
    lab.server.store.now(lambda tables: tables.fleets.put(replace(fleet, restored_at=0.0)))
    names = list_names(await lab.advance(3))
    assert (names[2:], set(lab.storages.s3.contents)) == (inherited, set(names))
    assert set(lab.storages.controller.contents) == set(lab.agent.names) == set(names[:2])


async def test_nodes_keep_only_the_newest_copied_snapshots() -> None:
    async with run_lab(retention=5) as lab:
        names = list_names(await lab.advance(5))
        assert (len(names), lab.agent.names) == (5, names[:3])
        assert await lab.read(names[-1]) == CONTENT


@pytest.mark.parametrize(
    ("failing", "working", "error", "step"),
    [
        ("s3", "controller", OUTAGE, BackupStep.COPY_TO_S3),
        ("controller", "s3", FULL_DISK, BackupStep.COPY_TO_CONTROLLER),
    ],
)
async def test_failing_storage_is_reported_and_loses_nothing(lab: Lab, failing, working, error, step) -> None:
    storage, before = getattr(lab.storages, failing), list_names(await lab.advance(2))
    storage.error = error
    status = await lab.advance(3)
    assert (list_failed_steps(status), list_names(status)[2:]) == ([step], before)
    assert set(getattr(lab.storages, working).contents) == set(list_names(status))
    assert (set(storage.contents), len(lab.server.events("backup-failed"))) == (set(before), 1)
    storage.error = None
    status = await lab.advance()
    assert (status.failures, len(lab.server.events("backup-recovered"))) == ((), 1)
    assert (set(storage.contents), len(status.snapshots)) == (set(list_names(status)), 2)


async def test_failed_creation_is_reported_and_expires_nothing(lab: Lab) -> None:
    before = list_names(await lab.advance(2))
    lab.agent.error = "The disk is full."
    status = await lab.advance(3)
    assert (list_failed_steps(status), list_names(status)) == ([BackupStep.CREATE], before)
    lab.agent.error = ""
    status = await lab.advance()
    assert (status.failures, list_names(status)[1:]) == ((), before[:1])


@pytest.mark.parametrize(("spare_snapshots", "step"), [(0.5, BackupStep.CREATE), (1.5, BackupStep.VERIFY)])
async def test_schedule_does_not_cross_the_eviction_threshold(lab: Lab, monkeypatch, spare_snapshots, step) -> None:
    await lab.advance(2)
    free_bytes = (15 << 30) + int(spare_snapshots * len(CONTENT))
    usage = Usage(0, 0, tuple(Disk(purpose, free_bytes, 100 << 30) for purpose in (DOCKER, ETCD)), 0, 0)
    monkeypatch.setattr(lab.server.dispatch.sessions, "get_usage", lambda node_id: usage)
    status = await lab.advance(1)
    assert (list_failed_steps(status), lab.agent.names) == ([step], list_names(status)[:1])


async def test_verification_error_is_not_damage(lab: Lab) -> None:
    lab.agent.verification_error = "Docker does not respond."
    status = await lab.advance(1)
    assert (list_failed_steps(status), status.snapshots[0].verification) == ([BackupStep.VERIFY], None)
    lab.agent.verification_error, lab.agent.failure = "", "etcd cannot open the database."
    status = await lab.advance()
    assert (status.failures, status.snapshots[0].is_damaged) == ((), True)
    assert len(lab.server.events("snapshot-damaged")) == 1


async def test_released_agent_deletes_no_last_copy() -> None:
    async with run_lab(is_current=False) as lab:
        lab.storages.s3.error = lab.storages.controller.error = OUTAGE
        manual = lab.agent.add_snapshot("lab-20200101-000000")
        status = await lab.advance(RETAINED_SNAPSHOTS + 1)
        assert (manual.name in lab.agent.names, BackupStep.VERIFY in list_failed_steps(status)) == (True, True)
        lab.storages.s3.error = lab.storages.controller.error = None
        await lab.advance()
        status = await lab.advance(1)
        assert (len(lab.agent.names), len(status.snapshots)) == (RETAINED_SNAPSHOTS, 3)
        assert (status.snapshots[-1].kind, await lab.read(manual.name)) == (SnapshotKind.MANUAL, CONTENT)


async def test_running_restore_suspends_the_schedule_but_not_the_copies(lab: Lab) -> None:
    lab.set_restore("stage")
    with pytest.raises(Refused) as caught:
        await lab.create()
    assert caught.value.reason == Reason.OPERATION_IN_PROGRESS
    lab.agent.add_snapshot("lab-20200101-000000")
    assert await lab.list_names() == []
    lab.set_restore(AWAITING_CONFIRMATION)
    assert len(await lab.list_names()) == 1
    lab.set_restore("stage")
    [record] = (await lab.advance(1)).snapshots
    assert record.off_node_locations == OFF_NODE


async def test_snapshot_of_an_unconfirmed_restore_is_not_deleted(lab: Lab) -> None:
    [name] = list_names(await lab.advance(1))
    lab.set_restore(AWAITING_CONFIRMATION, snapshot=name)
    assert name in list_names(await lab.advance(3))
    with pytest.raises(Refused) as caught:
        await lab.server.backups.delete(name, "anna")
    assert caught.value.reason == Reason.SNAPSHOT_IN_USE


async def test_postponed_deletion_is_completed_instead_of_adopted(lab: Lab) -> None:
    await lab.create()
    [name] = list_names(await lab.advance())
    lab.storages.s3.error, lab.agent.error = OUTAGE, "Docker does not respond."
    remaining = await lab.server.backups.delete(name, "anna")
    assert [copy.location for copy in remaining] == [CopyLocation.NODE, CopyLocation.S3]
    lab.storages.s3.error, lab.agent.error = None, ""
    with pytest.raises(Missing):
        await lab.server.backups.find(name)
    assert list_names(await lab.advance()) == lab.agent.names == list(lab.storages.s3.contents) == []


async def test_snapshot_is_found_in_s3_after_the_loss_of_everything_else(lab: Lab) -> None:
    [record] = (await lab.advance(1)).snapshots
    await lab.advance()
    lab.server.store.now(lambda tables: tables.snapshots.remove(record.name))
    lab.storages.controller.contents.clear()
    lab.agent.snapshots.clear()
    adopted = await lab.server.backups.find(record.name)
    assert (adopted.kind, adopted.is_verified, await lab.read(record.name)) == (SnapshotKind.SCHEDULED, True, CONTENT)
    assert (await lab.advance()).snapshots[-1].off_node_locations == OFF_NODE


async def test_restored_controller_deletes_nothing_until_it_is_confirmed(lab: Lab) -> None:
    [name] = list_names(await lab.advance(1))
    lab.server.store.now(lambda tables: tables.fleets.put(replace(tables.fleets.get(), restored_at=1.0)))
    await lab.server.backups.delete(name, "anna")
    await lab.advance(1)
    assert lab.agent.names == list(lab.storages.s3.contents) == [name]


async def test_copies_on_a_removed_node_are_dropped(lab: Lab) -> None:
    [copied] = list_names(await lab.advance(1))
    lab.storages.s3.error = lab.storages.controller.error = OUTAGE
    await lab.create()
    await lab.advance()
    await lab.connection.aclose()
    lab.server.revoke("id-lab-1")
    [record] = (await lab.advance()).snapshots
    assert (record.name, {copy.location for copy in record.copies}) == (copied, OFF_NODE)
    assert len(lab.server.events("snapshot-lost")) == 1


async def test_snapshots_of_a_deleted_cluster_stay_readable(lab: Lab) -> None:
    names = list_names(await lab.advance(1))
    lab.server.store.now(lambda tables: (tables.claims.remove("id-lab-1"), tables.clusters.remove("lab")))
    assert (await lab.list_names(), await lab.read(names[0])) == (names, CONTENT)


async def test_read_continues_with_the_next_copy_and_repairs_the_damaged_one(lab: Lab) -> None:
    [name] = list_names(await lab.advance(1))
    lab.storages.controller.damage(name)
    assert await lab.read(name) == CONTENT
    await lab.advance()
    assert lab.storages.controller.contents[name] == CONTENT


@pytest.mark.parametrize("is_holder_slow", [False, True])
async def test_slow_node_does_not_delay_the_read_of_another_copy(
    lab: Lab, monkeypatch: pytest.MonkeyPatch, is_holder_slow: bool
) -> None:
    """The agents and the CLI stop a download long before an extended timeout expires."""
    [record] = (await lab.advance(1)).snapshots
    [holder_id] = {copy.node_id for copy in record.copies if copy.location is CopyLocation.NODE}
    lab.storages.controller.damage(record.name)
    slow_id = holder_id if is_holder_slow else "another-node"
    monkeypatch.setattr(SlowNodes, "is_slow", lambda self, node_id: node_id == slow_id)
    monkeypatch.setattr(SlowNodes, "get_ids", lambda self: frozenset({slow_id}))
    monkeypatch.setattr("fairlead_controller.backups.copies.STALL_TIMEOUT_SECONDS", 0.01)
    monkeypatch.setattr("fairlead_wire.protocol.slowness.SLOW_FACTOR", 1e6)
    monkeypatch.setattr(BufferedRelayPipe, "read", lambda self: asyncio.Event().wait())
    assert await asyncio.wait_for(lab.read(record.name), 10) == CONTENT


async def test_only_control_plane_nodes_of_the_cluster_can_download(lab: Lab) -> None:
    async def download(credentials: Credentials, name: str) -> bytes:
        async with open_test_channel(lab.server.fleet_endpoint, credentials) as channel:
            stub = snapshots_pb2_grpc.SnapshotTransferServiceStub(channel)
            responses = stub.DownloadSnapshot(snapshots_pb2.DownloadSnapshotRequest(name=name), timeout=20)
            return b"".join([response.data async for response in responses])

    name, member = (await lab.create()).name, lab.agent.agent.credentials
    assert await download(member, name) == CONTENT
    for credentials, requested in ((lab.server.node("free")[1], name), (member, "shop-20200101-000000")):
        with pytest.raises(grpc.RpcError) as caught:
            await download(credentials, requested)
        assert caught.value.code() is grpc.StatusCode.PERMISSION_DENIED
