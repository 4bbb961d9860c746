from __future__ import annotations

from pathlib import Path

import pytest
from structlog.testing import capture_logs

from fairlead_controller.model.event import Event
from fairlead_controller.ports import Clock
from fairlead_controller.process.daily import (
    EVENT_RETENTION_DAYS,
    HOUR_SECONDS,
    run_maintenance,
    run_maintenance_forever,
)
from fairlead_controller.process.logs import redact_secrets
from fairlead_controller.store.errors import StorageFault
from fairlead_testing.controller.memory_store import MemoryStore, create_deterministic_random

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


async def test_events_older_than_ninety_days_are_pruned() -> None:
    store = MemoryStore()
    store.now(lambda r: r.events.append(Event("old", "m"), NOW - EVENT_RETENTION_DAYS * 24 * HOUR_SECONDS - 1))
    store.now(lambda r: r.events.append(Event("new", "m"), NOW - EVENT_RETENTION_DAYS * 24 * HOUR_SECONDS + 1))
    await run_maintenance(store, FakeBackups(), NOW)
    assert [event.kind for event in store.now(lambda r: r.events.list_page())] == ["new"]


async def test_clock_far_ahead_prunes_no_events() -> None:
    store = MemoryStore()
    store.now(lambda r: r.events.append(Event("yesterday", "m"), NOW - 24 * HOUR_SECONDS))
    await run_maintenance(store, FakeBackups(), NOW + 2 * EVENT_RETENTION_DAYS * 24 * HOUR_SECONDS)
    assert [event.kind for event in store.now(lambda r: r.events.list_page())] == ["yesterday"]


async def test_failed_backup_is_reported_and_retried() -> None:
    store, backups = MemoryStore(), FakeBackups(StorageFault("The disk is full.", "Free some space."))
    with capture_logs() as logs:
        await run_maintenance(store, backups, NOW)
    assert [(line["log_level"], line["error"]) for line in logs] == [("error", "The disk is full.")]
    assert store.now(lambda r: r.events.list_page())[-1].message == "The disk is full. Free some space."
    backups.fault = None
    await run_maintenance(store, backups, NOW + HOUR_SECONDS)
    assert backups.request_times == [NOW, NOW + HOUR_SECONDS]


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
