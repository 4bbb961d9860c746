"""A database restored from a backup that is older than a rotation never sends the older keys to a node."""

from __future__ import annotations

from collections.abc import AsyncIterator, Iterator
from contextlib import AsyncExitStack
from dataclasses import replace

import grpc
import pytest

from fairlead.api.v1 import certificates_pb2, fleet_pb2, rollbacks_pb2
from fairlead.api.v1.certificates_pb2_grpc import CertificateServiceStub
from fairlead.api.v1.rollbacks_pb2_grpc import RollbackServiceStub
from fairlead_controller.model.security.keys import KeyName
from fairlead_controller.process.change_backups import read_fingerprint
from fairlead_testing.controller.api_server import open_user_channel
from fairlead_testing.controller.cluster_client import AdminClient
from fairlead_testing.controller.fake_agent import report_all_healthy
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.controller.memory_store import MemoryStore
from fairlead_testing.controller.restorable_fleet import RestorableFleet
from fairlead_wire.protocol.assignment import Assignment, Observation, Subject
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.task import TaskState

pytestmark = pytest.mark.slow
NODES = ("lab-1", "lab-2")


class RotatingFleet(RestorableFleet):
    """A fleet that keeps a backup from each phase of a rotation, and every assignment that its agents receive."""

    def __init__(self, server: FleetServer, channel: grpc.aio.Channel, stack: AsyncExitStack) -> None:
        super().__init__(server, channel, stack)
        self.backups: dict[str, MemoryStore] = {}
        self.received: list[Assignment] = []
        self.report = self._record_and_report

    def _record_and_report(self, assignment: Assignment) -> Iterator[Observation]:
        self.received.append(assignment)
        if self.phase and self.phase not in self.backups:
            self.backups[self.phase] = self.server.store.clone()
        yield from report_all_healthy(assignment)
        for action in assignment.actions:
            yield Observation(Subject.ACTION, action.kind.value, action.digest, TaskState.COMPLETED)

    @property
    def phase(self) -> str:
        cluster = self.server.store.now(lambda repositories: repositories.clusters.get("lab"))
        return cluster.rolling.phase if cluster and cluster.rolling else ""

    async def rotate(self, key: KeyName, pauses: bool = False) -> None:
        request = certificates_pb2.RotateKeysRequest(cluster="clusters/lab", keys=[key], pause_before_drop=pauses)
        await CertificateServiceStub(self._channel).RotateKeys(request)
        await self.run_until("await-drop" if pauses else "")

    async def undo(self) -> None:
        await RollbackServiceStub(self._channel).UndoRollout(rollbacks_pb2.UndoRolloutRequest(cluster="clusters/lab"))
        await self.run_until("")

    async def run_until(self, phase: str) -> None:
        self.server.deps.reconciler.wake("lab")
        await self.wait_for(lambda: self.phase == phase)
        await self.settle()

    async def expect_blocked(self, backup: MemoryStore) -> None:
        journals = await self.restore(backup, *NODES)
        for allow_removals in (False, True):
            [blocked] = (await self.confirm(allow_removals)).fleet.blocked_clusters
            assert blocked.reason == fleet_pb2.BLOCK_REASON_NEWER_KEYS
            assert {name: agent.assigned for name, agent in self.agents.items()} == journals


@pytest.fixture
async def fleet(server: FleetServer, admin: grpc.aio.Channel) -> AsyncIterator[RotatingFleet]:
    """Cluster lab with the secure defaults, the control plane node lab-1 and the worker lab-2."""
    async with AsyncExitStack() as stack:
        fleet = RotatingFleet(server, admin, stack)
        try:
            for name in NODES:
                await fleet.join(name, capabilities=(Capability.ROTATION.value, Capability.SECURE_DEFAULTS.value))
            await fleet.apply("workers: {}")
            yield fleet
        finally:
            await fleet.stop()


@pytest.mark.parametrize("key", KeyName)
async def test_backup_from_before_a_rotation_is_not_applied(fleet: RotatingFleet, key: KeyName) -> None:
    before = fleet.server.store.clone()
    await fleet.rotate(key)
    after = fleet.server.store.clone()
    await fleet.expect_blocked(before)

    journals = await fleet.restore(after, *NODES)
    assert not (await fleet.confirm()).fleet.blocked_clusters
    fleet.expect_unchanged(journals)


@pytest.mark.parametrize("key", [KeyName.CLUSTER, KeyName.SERVICE_ACCOUNT, KeyName.ENCRYPTION])
@pytest.mark.parametrize("phase", ["trust", "reissue"])
async def test_backup_from_a_rotation_continues_where_the_nodes_are(
    fleet: RotatingFleet, key: KeyName, phase: str
) -> None:
    await fleet.rotate(key)
    journals = await fleet.restore(fleet.backups[phase], *NODES)
    fleet.received.clear()

    assert not (await fleet.confirm()).fleet.blocked_clusters
    await fleet.run_until("")
    assert fleet.received
    for assignment in fleet.received:
        assert (assignment.tasks, assignment.files) == (
            journals[assignment.node].tasks,
            journals[assignment.node].files,
        )


async def test_backup_from_the_first_phase_keeps_the_new_key_active(fleet: RotatingFleet) -> None:
    await fleet.rotate(KeyName.ENCRYPTION, pauses=True)
    journals = await fleet.restore(fleet.backups["trust"], *NODES)
    fleet.received.clear()

    assert not (await fleet.confirm()).fleet.blocked_clusters
    await fleet.run_until("await-drop")
    assert all(assignment.files == journals[assignment.node].files for assignment in fleet.received)


async def test_backup_from_before_an_undo_does_not_drop_the_key_that_is_in_use_again(fleet: RotatingFleet) -> None:
    await fleet.rotate(KeyName.ENCRYPTION, pauses=True)
    paused = fleet.server.store.clone()
    await fleet.undo()
    await fleet.expect_blocked(paused)


async def test_agent_that_cannot_report_its_encryption_keys_is_protected_too(fleet: RotatingFleet) -> None:
    before = fleet.server.store.clone()
    await fleet.rotate(KeyName.ENCRYPTION)
    await fleet.stop()
    agent = fleet.agents["lab-1"]
    agent.assigned = replace(agent.assigned, files=tuple(file for file in agent.assigned.files if not file.secret))
    await fleet.expect_blocked(before)


async def test_each_change_of_the_keys_needs_a_new_backup(fleet: RotatingFleet) -> None:
    before = fleet.server.store.clone()
    await fleet.rotate(KeyName.ETCD)
    stores = (before, fleet.backups["trust"], fleet.backups["drop"], fleet.server.store)
    assert len({store.now(read_fingerprint) for store in stores}) == len(stores)


async def test_skipped_cluster_suggests_a_newer_backup_instead_of_another_confirmation(fleet: RotatingFleet) -> None:
    backup = fleet.server.store.clone()
    await fleet.rotate(KeyName.ENCRYPTION)
    await fleet.expect_blocked(backup)
    async with open_user_channel(fleet.server) as channel:
        advice = " ".join(concern.cure for concern in (await AdminClient(channel).get()).concerns)
    assert ("newer backup" in advice, "fleet confirm" in advice) == (True, False), advice
