"""The time window of volume backups, and the backup after a restore. Times are hours since a midnight."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.model.backups import volumes as model
from fairlead_controller.model.spec_sections.backups import VolumeBackupSettings
from fairlead_controller.plan.operations.volume_schedule import list_due_backups, needs_backup_after
from fairlead_controller.plan.status.volume_health import assess_volumes
from fairlead_testing.planner.concerns import list_volume_concerns
from fairlead_testing.planner.world import build_cluster

HOUR = 3600
NIGHT = "22:00-04:00"
VOLUME = model.Volume("shop/data", "pvc-1", "a", "/data")


def build_operation(action, phase, hour, **fields):
    operation = model.VolumeOperation("1", "lab", model.VolumeAction(action), model.VolumePhase(phase), VOLUME, "a")
    return replace(operation, created_at=hour * HOUR, updated_at=hour * HOUR, **fields)


def build_inventory(hour, *operations):
    backup = model.VolumeBackup("b", hour * HOUR, model.BackupMethod.IDLE, 1, verified_at=1)
    return model.VolumeInventory((VOLUME,), (model.VolumeRepository("", VOLUME, (backup,)),), operations)


def find_start(inventory, since, window=NIGHT, interval="24h"):
    settings = VolumeBackupSettings(window=window, interval=interval)
    return next(hour for hour in range(since, 999) if list_due_backups(inventory, settings, hour * HOUR))


@pytest.mark.parametrize(
    ("window", "interval", "last", "start"),
    [
        (NIGHT, "24h", 22, 46),
        (NIGHT, "24h", 27, 46),
        (NIGHT, "24h", 14, 22),
        (NIGHT, "7d", 27, 190),
        (NIGHT, "1h", 23, 24),
        (NIGHT, "1h", 27, 46),
        ("2:00-4:00", "23h", 3, 26),
        ("22:00-24:00", "1h", 23, 46),
    ],
)
def test_backup_starts_in_the_window_without_drifting(window, interval, last, start):
    assert find_start(build_inventory(last), last, window, interval) == start


@pytest.mark.parametrize(("failures", "start"), [(0, 27), (7, 46), (99, 46)])
def test_retry_waits_for_the_window_and_skips_none(failures, start):
    failure = build_operation("backup", "failed", 26, error="Full.", failures=failures)
    assert find_start(build_inventory(0, failure), 26) == start


def test_volume_that_missed_a_window_is_first_in_the_next():
    inventory = replace(build_inventory(0), volumes=(VOLUME, replace(VOLUME, claim="zoo/data", name="pvc-2")))
    due = list_due_backups(inventory, VolumeBackupSettings(window=NIGHT), 22 * HOUR)
    assert [item.claim for item in due] == ["zoo/data", "shop/data"]


@pytest.mark.parametrize("action", ["restore", "undo", "move"])
def test_one_attempt_follows_a_change_even_outside_the_window(action):
    change = build_operation(action, "await-confirmation", 10)
    before, after = (build_operation("backup", "failed", hour, error="Full.", failures=99) for hour in (9, 11))
    confirmed = replace(change, phase=model.VolumePhase.SUCCEEDED, updated_at=12 * HOUR)
    assert find_start(build_inventory(3, before, change), 10) == 11
    assert find_start(build_inventory(3, change, after), 11) == 22
    assert find_start(build_inventory(11, confirmed), 12) == 22
    assert find_start(build_inventory(3, build_operation(action, "failed", 10, error="Full.")), 10) == 22
    assert not needs_backup_after(build_inventory(3), confirmed, 999 * HOUR)


@pytest.mark.parametrize(
    ("interval", "last", "enabled", "restarted", "overdue"),
    [
        ("24h", 22, 0, 0, 53),
        ("1h", 27, 0, 0, 48),
        ("1h", 22, 0, 0, 25),
        ("24h", 0, 60, 60, 77),
        ("24h", 0, 0, 60, 61),
    ],
)
def test_closed_window_causes_no_warning_and_hides_none(interval, last, enabled, restarted, overdue):
    cluster = build_cluster(backups={"volumes": {"window": NIGHT, "interval": interval}})
    for hour in range(max(last, restarted), 100):
        status = assess_volumes(cluster, build_inventory(last), {}, restarted * HOUR, hour * HOUR, enabled * HOUR)
        assert bool(list_volume_concerns(cluster, status, hour * HOUR)) == (hour > overdue), hour
