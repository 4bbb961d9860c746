"""The schedule and retention of volume backups."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.model.backups import volumes as model
from fairlead_controller.plan.operations.volumes import (
    compute_backup_time,
    list_expired_backups,
    list_obsolete_operations,
)

VOLUME = model.Volume("default/data", "pvc-1", "a", "/data")
GOOD = model.VolumeBackup("good", 100, model.BackupMethod.IDLE, size=1, verified_at=101)
EMPTY, UNVERIFIED = replace(GOOD, size=0), replace(GOOD, verified_at=0)
FAILED = model.VolumeOperation(
    "1", "prod", model.VolumeAction.BACKUP, model.VolumePhase.FAILED, VOLUME, "a", error="full", updated_at=200
)


@pytest.mark.parametrize(
    ("backups", "expired"),
    [
        ([GOOD, GOOD, GOOD, UNVERIFIED], [GOOD, UNVERIFIED]),
        ([UNVERIFIED, UNVERIFIED, GOOD, GOOD], []),
        ([EMPTY, EMPTY, EMPTY, GOOD, GOOD], [EMPTY]),
    ],
)
def test_only_verified_backups_with_data_replace_data(backups, expired):
    assert list_expired_backups(backups, 2) == expired


@pytest.mark.parametrize(
    ("backup", "operations", "due_at"),
    [
        (GOOD, (), 1100),
        (UNVERIFIED, (), 60),
        (replace(GOOD, created_at=9999), (), 60),
        (GOOD, (FAILED,), 260),
        (GOOD, (replace(FAILED, failures=2),), 440),
        (GOOD, (replace(FAILED, failures=9999),), 1200),
    ],
)
def test_next_backup_time(backup, operations, due_at):
    inventory = model.VolumeInventory((VOLUME,), (model.VolumeRepository("", VOLUME, (backup,)),), operations)
    assert compute_backup_time(inventory, VOLUME, 1000, now=300) == due_at


def test_volume_from_a_clock_that_was_ahead_is_backed_up():
    volume = replace(VOLUME, created_at=9999)
    assert compute_backup_time(model.VolumeInventory((volume,), (), ()), volume, 1000, now=300) == 300


def test_history_keeps_the_latest_failure_and_unconfirmed_operations():
    unconfirmed = replace(FAILED, id="3", phase=model.VolumePhase.AWAIT_CONFIRMATION)
    assert list_obsolete_operations([FAILED, replace(FAILED, id="2"), unconfirmed], 86400) == [FAILED]


def test_history_keeps_a_missed_rollback_until_a_retry_succeeds():
    missed = replace(FAILED, action=model.VolumeAction.RESTORE, has_previous=True)
    retry = replace(missed, id="2", has_previous=False)
    assert list_obsolete_operations([missed, retry], 86400) == []
    history = [missed, retry, replace(retry, id="3", phase=model.VolumePhase.SUCCEEDED, error="")]
    assert list_obsolete_operations(history, 86400) == history
