"""Records operations in progress, and continues the recordings with the current controller and agents.

Usage: python -m fairlead_testing.recording.operations DIRECTORY
"""

from __future__ import annotations

import asyncio
import base64
import json
import lzma
import sqlite3
import sys
import tempfile
from collections.abc import Awaitable, Callable
from contextlib import closing
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

from fairlead_controller.model.backups.volumes import VolumePhase
from fairlead_controller.model.security.keys import KeyName
from fairlead_controller.plan.catalog import APISERVER
from fairlead_controller.store import migrate
from fairlead_controller.store.sqlite.engine import DATABASE_FILE, create_write_engine
from fairlead_testing.controller.memory_store import MemoryStore
from fairlead_testing.recording.fleet_state import Json, dump_fleet, resume_fleet
from fairlead_testing.simulation.logs import collect_unexpected_errors
from fairlead_testing.simulation.restore.scenario import RestoreScenario, run_scenario
from fairlead_testing.simulation.rotation.scenario import RotationScenario
from fairlead_testing.simulation.upgrade.scenario import NEW, OLD, WITH_APPROVAL, UpgradeScenario
from fairlead_testing.simulation.user import Intent
from fairlead_testing.simulation.volumes.scenario import VolumeScenario
from fairlead_testing.virtual_time import run_virtual
from fairlead_wire.protocol.facts import Capability

SUFFIX = ".json.xz.base64"


async def _upgrade_until_second_apiserver(scenario: UpgradeScenario) -> Json:
    """One API server is upgraded, the second one is starting, and the third one has the old version."""
    await scenario.upgrade(upgrades=WITH_APPROVAL)
    starts = scenario.fleet.starts
    starts.clear()
    await scenario.wait_until(lambda: [name for _, name in starts].count(APISERVER) == 2, "two API servers", 0.01)
    return {"old": OLD, "new": NEW, "upgraded": [node for node, name in starts if name == APISERVER]}


async def _upgrade_until_drain(scenario: UpgradeScenario) -> Json:
    """The control plane is finalized, and the worker is cordoned but still has pods."""
    await scenario.upgrade()
    await scenario.wait_until(lambda: "lab-2" in scenario.fleet.objects.cordoned, "the drain")
    return {"new": NEW}


async def _rotate_until_approval(scenario: RotationScenario) -> Json:
    """A rotation of all CAs and the service account key awaits the approval to drop the old keys."""
    old_ids, keys = scenario.read_active_ids(), [key for key in KeyName if key is not KeyName.ENCRYPTION]
    await scenario.rotate(*keys)
    await scenario.wait_for_phase(scenario.approval_phase)
    return {"old_ids": old_ids, "rotated": keys}


async def _restore_until_confirmation(scenario: RestoreScenario) -> Json:
    """A snapshot is restored, and the member still has its previous data."""
    snapshot, previous = await scenario.create_snapshot(), scenario.cluster
    await scenario.assert_restored(await scenario.restore(snapshot), scenario.read_writes(snapshot))
    await scenario.wait_for_convergence()
    return {"previous_writes": previous.content.writes}


async def _move_until(phase: VolumePhase, scenario: VolumeScenario) -> Json:
    """A volume moves from lab-2 to lab-1. Its pod is stopped, and the phase is about to start."""
    await scenario.start_volume_move()
    await scenario.reach(phase)
    return {}


RECORDINGS: dict[str, tuple[Callable[[Path], RestoreScenario], Callable[[Any], Awaitable[Json]]]] = {
    "upgrade-apiservers": (lambda root: UpgradeScenario(root, 3, 3, seed=1), _upgrade_until_second_apiserver),
    "upgrade-nodes": (lambda root: UpgradeScenario(root, 2, 1, seed=1), _upgrade_until_drain),
    "rotation": (lambda root: RotationScenario(root, 2, 1, seed=1), _rotate_until_approval),
    "restore": (lambda root: RestoreScenario(root, 2, 1, has_workers=True, seed=1), _restore_until_confirmation),
    "move-copy-changes": (lambda root: VolumeScenario(root, 2, 1, 1), partial(_move_until, VolumePhase.COPY_CHANGES)),
    "move-install": (lambda root: VolumeScenario(root, 2, 1, 1), partial(_move_until, VolumePhase.INSTALL)),
}
"""The fleet of each recording, and the steps that lead to its state. The steps return values for the tests."""


def record_operation(file: Path, directory: Path) -> None:
    """Run the recording that `file` is named after in the empty `directory`, and write the file."""
    (create_scenario, run_steps), store = RECORDINGS[file.name.removesuffix(SUFFIX)], _open_store("", directory)

    def create() -> RestoreScenario:
        scenario = create_scenario(directory)
        for server in scenario.fleet.servers:
            capabilities = sorted({*server.facts.capabilities, Capability.SECURE_DEFAULTS.value})
            server.facts = server.host.host_facts = replace(server.facts, capabilities=tuple(capabilities))
        scenario.fleet.disk = scenario.fleet.database.disk = store
        store.now(scenario.fleet._store_enrolled_fleet)
        return scenario

    async def record(scenario: RestoreScenario) -> None:
        fleet, first_spec = scenario.fleet, scenario.intent.spec_yaml
        expected = await run_steps(scenario)
        await scenario.wait_until(lambda: _are_journals_current(scenario), "the journals", 0.01)
        recording = {
            "expected": expected | {"operation": fleet.checker.operation().id, "phase": scenario.phase},
            "specs": [first_spec, scenario.intent.spec_yaml],
            "files": dict(scenario.intent.files),
            "revision": fleet.user.revision,
            "request_count": scenario._request_count,
            "database": "\n".join(store._connection.iterdump()),
            "fleet": dump_fleet(fleet),
        }
        file.write_bytes(base64.encodebytes(lzma.compress(json.dumps(recording).encode())))  # noqa: ASYNC240  # virtual time

    run_scenario(create, record, directory)


def continue_operation(file: Path, directory: Path, test: Callable[[Any, Json], Awaitable[None]]) -> None:
    """Start the controller and the agents on a recording. `test` receives the scenario and the expected values."""
    recording = json.loads(lzma.decompress(base64.b64decode(file.read_bytes())))

    async def run() -> None:
        scenario = RECORDINGS[file.name.removesuffix(SUFFIX)][0](directory)
        fleet, files = scenario.fleet, tuple(recording["files"].items())
        resume_fleet(fleet, recording["fleet"], _open_store(recording["database"], directory))
        scenario._original, scenario.intent = (Intent(0.0, spec, files) for spec in recording["specs"])
        scenario._request_count = recording["request_count"]
        fleet.user.acknowledged, fleet.user.revision = scenario.intent, recording["revision"]
        writer = asyncio.create_task(fleet.write_forever())
        try:
            assert scenario.phase == recording["expected"]["phase"]
            await test(scenario, recording["expected"])
            await scenario.wait_for_write()
        finally:
            fleet.stop()
            writer.cancel()
            (directory / "trace.txt").write_text("\n".join(fleet.trace.lines))

    with collect_unexpected_errors() as errors:
        run_virtual(run())
    assert not errors, errors[0]


def _are_journals_current(scenario: RestoreScenario) -> bool:
    journals = {server.identity.node_id: server.disk.visible.assignment for server in scenario.fleet.servers}
    return journals == scenario.fleet.database.now(lambda repositories: repositories.assignments.get_many(journals))


def _open_store(dump: str, directory: Path) -> MemoryStore:
    """Load an SQL dump, and migrate it to the current schema."""
    with closing(sqlite3.connect(directory / DATABASE_FILE)) as database:
        database.executescript(f"PRAGMA synchronous = OFF; {dump}")
        engine = create_write_engine(directory / DATABASE_FILE, "OFF")
        with engine.begin() as connection:
            migrate.upgrade_schema(connection)
        engine.dispose()
        return MemoryStore(content=database)


if __name__ == "__main__":
    Path(sys.argv[1]).mkdir(exist_ok=True)
    for name in RECORDINGS:
        with tempfile.TemporaryDirectory() as scratch:
            record_operation(Path(sys.argv[1], name + SUFFIX), Path(scratch))
