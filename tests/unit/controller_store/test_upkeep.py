from __future__ import annotations

from pathlib import Path

import pytest
from structlog.testing import capture_logs

from fairlead_controller.process.daily import (
    HOUR_SECONDS,
    run_maintenance,
    run_maintenance_forever,
)
from fairlead_controller.process.logs import redact_secrets
from fairlead_controller.store.errors import StorageFault
from fairlead_controller.wiring.ports import Clock
from fairlead_testing.controller.lab_cluster import build_lab_spec
from fairlead_testing.controller.memory_store import MemoryStore, create_deterministic_random
from fairlead_testing.planner.snapshot_records import build_snapshot_record

NOW = 1_795_000_000.0


class FakeBackups:
    """Records the time of each backup request."""

    def __init__(self, fault: StorageFault | None = None) -> None:
        self.request_times: list[float] = []
        self.fault = fault

    async def backup_if_due(self, now: float) -> Path | None:
        self.request_times.append(now)
        if self.fault is not None:
            raise self.fault
        return None


async def test_failed_backup_is_reported_and_retried() -> None:
    store, backups = MemoryStore(), FakeBackups(StorageFault("The disk is full.", "Free some space."))
    with capture_logs() as logs:
        await run_maintenance(store, backups, NOW)
    assert [(line["log_level"], line["error"]) for line in logs] == [("error", "The disk is full.")]
    assert store.now(lambda r: r.events.list_page())[-1].message == "The disk is full. Free some space."
    backups.fault = None
    await run_maintenance(store, backups, NOW + HOUR_SECONDS)
    assert backups.request_times == [NOW, NOW + HOUR_SECONDS]


@pytest.mark.parametrize(
    ("snapshot_hours", "expected_hours"), [(101, 0), (50, 100)], ids=["own snapshot", "snapshot of a deleted cluster"]
)
async def test_future_creation_time_is_corrected_without_adopting_snapshots(
    snapshot_hours: int, expected_hours: int
) -> None:
    store = MemoryStore()
    store.now(lambda r: r.clusters.add_revision(build_lab_spec(), "", {}, NOW + 100 * HOUR_SECONDS))
    store.now(lambda r: r.snapshots.put(build_snapshot_record(NOW + snapshot_hours * HOUR_SECONDS)))
    await run_maintenance(store, FakeBackups(), NOW)
    assert store.now(lambda r: r.clusters.list_creation_times()) == {"lab": NOW + expected_hours * HOUR_SECONDS}


async def test_upkeep_runs_every_hour() -> None:
    slept: list[float] = []

    async def sleep(seconds: float) -> None:
        slept.append(seconds)
        if len(slept) == 3:
            raise InterruptedError

    backups = FakeBackups()
    with pytest.raises(InterruptedError):
        await run_maintenance_forever(
            MemoryStore(), backups, Clock(lambda: NOW + sum(slept), create_deterministic_random()), sleep
        )
    assert backups.request_times == [NOW, NOW + HOUR_SECONDS, NOW + 2 * HOUR_SECONDS]


@pytest.mark.parametrize(
    ("name", "shown"), [("token_secret", False), ("private_key", False), ("token_id", True), ("node", True)]
)
def test_values_with_secret_names_are_not_logged(name: str, shown: bool) -> None:
    assert (redact_secrets(None, "info", {name: "value"})[name] == "value") is shown
