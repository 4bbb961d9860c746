"""The schedule of volume backups."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.model.backups import volumes as model
from fairlead_controller.model.spec_sections.backups import VolumeBackupSettings
from fairlead_controller.plan.operations.volume_schedule import plan_next_backup
from fairlead_controller.plan.operations.volumes import (
    list_obsolete_operations,
)

VOLUME = model.Volume("default/data", "pvc-1", "a", "/data")
GOOD = model.VolumeBackup("good", 100, model.BackupMethod.IDLE, size=1, verified_at=101)
SETTINGS = VolumeBackupSettings(interval="1000s")
UNVERIFIED = replace(GOOD, verified_at=0)
FAILED = model.VolumeOperation(
    "1", "prod", model.VolumeAction.BACKUP, model.VolumePhase.FAILED, VOLUME, "a", error="full", updated_at=200
)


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
    assert plan_next_backup(inventory, VOLUME, SETTINGS, now=300).due_at == due_at


def test_volume_from_a_clock_that_was_ahead_is_backed_up():
    volume = replace(VOLUME, created_at=9999)
    assert plan_next_backup(model.VolumeInventory((volume,), (), ()), volume, SETTINGS, now=300).due_at == 300


def test_history_keeps_the_latest_failure_and_unconfirmed_operations():
    unconfirmed = replace(FAILED, id="3", phase=model.VolumePhase.AWAIT_CONFIRMATION)
    assert list_obsolete_operations([FAILED, replace(FAILED, id="2"), unconfirmed], 86400) == [FAILED]


def test_history_keeps_a_missed_rollback_until_a_retry_succeeds():
    missed = replace(FAILED, action=model.VolumeAction.RESTORE, has_previous=True)
    retry = replace(missed, id="2", has_previous=False)
    assert list_obsolete_operations([missed, retry], 86400) == []
    history = [missed, retry, replace(retry, id="3", phase=model.VolumePhase.SUCCEEDED, error="")]
    assert list_obsolete_operations(history, 86400) == history


def test_a_members_backup_does_not_postpone_the_schedule():
    backups = (replace(GOOD, created_at=250, is_from_member=True), GOOD)
    inventory = model.VolumeInventory((VOLUME,), (model.VolumeRepository("", VOLUME, backups),))
    scheduled = plan_next_backup(inventory, VOLUME, SETTINGS, now=300)
    assert (scheduled.due_at, scheduled.tenant) == (1100, "")


RESTORED = replace(FAILED, action=model.VolumeAction.RESTORE, phase=model.VolumePhase.SUCCEEDED, error="")


@pytest.mark.parametrize("cause", [FAILED, RESTORED])
def test_a_backup_that_a_member_causes_counts_as_the_members(cause):
    operations = (replace(cause, created_at=150, tenant="shop"),)
    inventory = model.VolumeInventory((VOLUME,), (model.VolumeRepository("", VOLUME, (GOOD,)),), operations)
    scheduled = plan_next_backup(inventory, VOLUME, SETTINGS, now=300)
    assert (scheduled.due_at, scheduled.tenant) == (260, "shop")


def test_a_members_failure_does_not_postpone_the_schedule():
    operations = (replace(FAILED, failures=9, tenant="shop"),)
    inventory = model.VolumeInventory((VOLUME,), (model.VolumeRepository("", VOLUME, (GOOD,)),), operations)
    scheduled = plan_next_backup(inventory, VOLUME, SETTINGS, now=300)
    assert (scheduled.due_at, scheduled.tenant) == (1100, "")
