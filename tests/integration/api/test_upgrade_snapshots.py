"""The snapshots and the rehearsal of a running upgrade, against a fake agent. The tests set the phases."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import AsyncExitStack
from dataclasses import dataclass, replace
from typing import Any

import pytest

from fairlead_controller.backups import upgrade_worker
from fairlead_controller.model.backups.snapshot import SnapshotKind, SnapshotRecord
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation, UpgradeSettings
from fairlead_testing.controller.api_server import open_user_channel, run_api_server, run_responsive_agent
from fairlead_testing.controller.cluster_client import CHANGED_SPEC, SPEC, AdminClient
from fairlead_testing.controller.fleet_server import FleetServer
from fairlead_testing.controller.operation_state import set_operation_state
from fairlead_testing.controller.snapshot_agent import SnapshotAgent, run_snapshot_agent
from fairlead_testing.controller.snapshot_storage import MemorySnapshotStorages
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.verification import RehearsalProblem
from fairlead_wire.reasons import Reason

UPGRADE = UpgradeSettings("v1.36.8", "v1.37.2", previous_revision=1)


@dataclass
class Lab:
    """Cluster lab at revision 2, with one control plane node and no reconciler."""

    server: FleetServer
    storages: MemorySnapshotStorages
    agent: SnapshotAgent
    connection: AsyncExitStack

    @property
    def rolling(self) -> RollingOperation:
        return self.server.store.now(lambda tables: tables.clusters.get("lab")).rolling

    @property
    def records(self) -> tuple[SnapshotRecord, ...]:
        return self.server.store.now(lambda tables: tables.snapshots.all("lab"))

    def set_phase(self, phase: str, kind: RollingKind = RollingKind.UPGRADE, **settings: Any) -> None:
        now = self.server.clock.now()
        rolling = RollingOperation("r2", kind, phase, now, now, upgrade=replace(UPGRADE, **settings))
        self.server.store.now(lambda tables: set_operation_state(tables, "lab", rolling=rolling))
        self.server.feed.publish("events")

    async def wait_for(self, condition: Callable[[], object]) -> None:
        async with asyncio.timeout(20):
            while not condition():
                await self.server.feed.wait_for_change("events", self.server.feed.get_version("events"))

    async def run_phase(self, phase: str, **settings: Any) -> RollingOperation:
        self.set_phase(phase, **settings)
        before = self.rolling
        await self.wait_for(lambda: self.rolling != before)
        return self.rolling


@pytest.fixture
async def lab(monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Lab]:
    for name, seconds in {"MIN_CHECK": 0, "RETRY": 0.01, "ERROR_TIMEOUT": 0.05}.items():
        monkeypatch.setattr(upgrade_worker, f"{name}_SECONDS", seconds)
    storages = MemorySnapshotStorages()
    async with run_api_server(FleetServer(storages=storages)) as server, open_user_channel(server) as channel:
        async with run_responsive_agent(server, "lab-1") as agent:
            for spec in (SPEC, CHANGED_SPEC):
                await AdminClient(channel).apply_and_wait(spec)
        async with AsyncExitStack() as connection:
            snapshot_agent = await connection.enter_async_context(run_snapshot_agent(agent, is_current=True))
            await server.reconciler.close()
            await server.backups.start()
            yield Lab(server, storages, snapshot_agent, connection)


async def test_upgrade_gets_two_protected_snapshots_and_a_rehearsal(lab: Lab) -> None:
    first = (await lab.run_phase("snapshot")).upgrade.snapshot
    assert first in lab.storages.controller.contents
    assert (await lab.run_phase("rehearsal", snapshot=first)).upgrade.is_rehearsed
    second = (await lab.run_phase("final-snapshot", snapshot=first)).upgrade.final_snapshot

    [request] = lab.agent.rehearsals
    assert (request.name, request.emulated_version) == (first, "1.36")
    assert "--audit-log-maxage=30" in request.tasks[1].args
    assert {(record.name, record.kind, record.spec_revision, record.kubernetes_version) for record in lab.records} == {
        (name, SnapshotKind.PRE_UPGRADE, 1, "v1.36.8") for name in (first, second)
    }
    assert first != second
    for name in (first, second):
        with pytest.raises(Refused) as refusal:
            await lab.server.backups.delete(name, "anna")
        assert refusal.value.reason == Reason.SNAPSHOT_IN_USE


async def test_failed_rehearsal_stops_the_upgrade_and_replaces_a_lost_snapshot(lab: Lab) -> None:
    lab.agent.problems = (RehearsalProblem("kube-apiserver", "bad flag"),)
    lab.set_phase("rehearsal", snapshot="lab-20200101-000000")

    await lab.wait_for(lambda: lab.rolling.error)

    assert "bad flag" in lab.rolling.error
    assert (lab.rolling.upgrade.is_rehearsed, lab.rolling.upgrade.snapshot) == (False, lab.records[0].name)
    assert len(lab.agent.rehearsals) == 1


@pytest.mark.slow
async def test_snapshot_without_a_copy_stops_the_upgrade_and_is_reused(
    lab: Lab, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(upgrade_worker, "UNREACHABLE_TIMEOUT_SECONDS", 0.05)
    lab.storages.controller.error = Refused("The disk is full.", "Free some space.", reason=Reason.DISK_FULL)

    failed = await lab.run_phase("snapshot")
    assert ("The disk is full" in failed.error, failed.upgrade.snapshot) == (True, "")

    lab.storages.controller.error = None
    lab.server.store.now(lambda tables: set_operation_state(tables, "lab", rolling=replace(failed, error="")))
    lab.server.feed.publish("events")
    await lab.wait_for(lambda: lab.rolling.upgrade.snapshot)
    assert [record.name for record in lab.records] == [lab.rolling.upgrade.snapshot]


@pytest.mark.slow
async def test_step_waits_for_a_disconnected_agent(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    await lab.connection.aclose()
    failed = asyncio.Event()
    monkeypatch.setattr(upgrade_worker._log, "warning", lambda *args, **fields: failed.set())
    lab.set_phase("snapshot")
    await asyncio.wait_for(failed.wait(), 20)

    async with run_snapshot_agent(lab.agent.agent, is_current=True):
        await lab.wait_for(lambda: lab.rolling.upgrade.snapshot or lab.rolling.error)

    assert lab.rolling.error == ""


@pytest.mark.slow
async def test_result_is_discarded_after_an_undo(lab: Lab, monkeypatch: pytest.MonkeyPatch) -> None:
    first, execute = (await lab.run_phase("snapshot")).upgrade.snapshot, lab.agent.execute
    undo = replace(lab.rolling, kind=RollingKind.ROLLBACK, phase="undo-apiservers")

    def undo_during_rehearsal(instruction: Any) -> Any:
        if instruction.HasField("rehearse_snapshot"):
            lab.server.store.now(lambda tables: set_operation_state(tables, "lab", rolling=undo))
        return execute(instruction)

    monkeypatch.setattr(lab.agent, "execute", undo_during_rehearsal)
    lab.set_phase("rehearsal", snapshot=first)
    await lab.wait_for(lambda: lab.agent.rehearsals and not lab.server.backups._upgrade_worker._running)

    assert lab.rolling == undo


@pytest.mark.slow
async def test_manual_snapshot_records_the_version_of_its_data(lab: Lab) -> None:
    versions = []
    for phase in ("controllers", "finalize-apiservers"):
        lab.set_phase(phase)
        record = (await lab.server.backups.create("lab", SnapshotKind.MANUAL, "anna")).record
        versions.append((record.spec_revision, record.kubernetes_version))

    assert versions == [(1, "v1.36.8"), (2, "v1.37.2")]
