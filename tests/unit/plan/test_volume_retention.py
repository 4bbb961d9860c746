"""Which volume backups are kept, and which one a restore selects."""

from __future__ import annotations

import re
from dataclasses import replace
from itertools import pairwise

import pytest

from fairlead_controller.model.backups import volumes as model
from fairlead_controller.model.spec_sections.backups import VolumeBackupSettings
from fairlead_controller.plan.operations.volume_choice import (
    choose_backup,
    choose_latest_backup,
    describe_unused_volume,
)
from fairlead_controller.plan.operations.volume_retention import list_expired_backups
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

START = 1_798_761_600  # Friday, January 1, 2027
LARGE = 100 << 20
CLAIM = "shop/data"


def build_backup(hour, size=LARGE, verified_at=1.0):
    return model.VolumeBackup(f"h{hour}x", START + hour * 3600, model.BackupMethod.IDLE, size, verified_at=verified_at)


def add_backups(kept, hours, size=LARGE, **settings):
    """Return a repository's backups after more backups, each followed by an expiry."""
    for hour in hours:
        kept = [build_backup(hour, size), *kept]
        expired = list_expired_backups(kept, VolumeBackupSettings(**settings))
        kept = [backup for backup in kept if backup not in expired]
    return kept


def list_pairs(**backups_by_volume):
    repositories = tuple(
        model.VolumeRepository(name, model.Volume(CLAIM, name, "a", "/data"), tuple(backups))
        for name, backups in backups_by_volume.items()
    )
    return model.VolumeInventory(repositories=repositories).list_backups(CLAIM)


def list_choices(choose=choose_backup, **backups_by_volume):
    """Return the hour of the selected backup, or the hours of the suggested backups."""
    pairs = list_pairs(**backups_by_volume)
    try:
        return (choose(pairs, CLAIM, "restore")[1].created_at - START) / 3600
    except Refused as error:
        if error.reason != Reason.VOLUME_BACKUP_UNCERTAIN:
            raise
        return [int(hour) for hour in re.findall(r"--backup h(\d+)x", error.next_step)]


def test_default_keeps_the_first_backup_of_days_weeks_and_months():
    kept = add_backups([], range(100 * 24))
    assert kept[:14] == [build_backup(2399 - age) for age in range(14)]
    assert kept[14:] == [build_backup(24 * day) for day in (99, 98, 97, 96, 95, 94, 93, 90, 87, 80, 73, 59, 31)]


def test_manual_backups_do_not_replace_the_first_of_the_day():
    assert build_backup(0) in add_backups([build_backup(0)], (minute / 60 for minute in range(1, 100)))


def test_released_settings_keep_their_stored_form_and_their_count():
    stored = '{"enabled":true,"interval":"24h","retention":14,"maxFreezeSeconds":15}'
    assert VolumeBackupSettings().model_dump_json(by_alias=True) == stored
    assert len(add_backups([], range(200), retention=3)) == 3
    assert len(add_backups([], range(200), retention=3, keep_daily=2)) == 5
    assert len(add_backups([], range(200), keep_daily=0, keep_weekly=0, keep_monthly=0)) == 14


@pytest.mark.parametrize(("fields", "expired"), [({"size": 0}, [2]), ({"verified_at": 0}, []), ({}, [2, 3, 4])])
def test_only_verified_backups_with_data_replace_data(fields, expired):
    backups = [*(build_backup(hour, **fields) for hour in (5, 4, 3)), build_backup(2), build_backup(1)]
    assert list_expired_backups(backups, VolumeBackupSettings(retention=2)) == [backups[index] for index in expired]


@pytest.mark.parametrize("wrong_hour", [-240_000, 240_000])
def test_wrong_clock_costs_one_period_and_its_backups_expire(wrong_hour):
    kept = add_backups([], [*range(7 * 24), *range(wrong_hour, wrong_hour + 20)])
    assert {build_backup(24 * day) for day in range(1, 7)} <= set(kept)
    assert list_choices(only=kept) == wrong_hour + 19
    assert list_choices(only=add_backups(kept, [200])) == 200
    assert build_backup(wrong_hour) not in add_backups(kept, range(200, 3000, 24))


@pytest.mark.parametrize("choose", [choose_backup, choose_latest_backup])
@pytest.mark.parametrize("settings", [{}, {"retention": 1}, {"retention": 1, "keep_monthly": 2}])
def test_last_large_backup_is_kept_and_offered_until_the_seventh_day(settings, choose):
    kept = add_backups([], range(10), **settings)
    for hour in range(10, 20 * 24):
        kept = add_backups(kept, [hour], 3, **settings)
        assert list_choices(choose, only=kept) == ([hour, 9] if hour < 7 * 24 else hour)
    assert build_backup(9) not in kept


def test_clock_jump_does_not_end_the_doubt_but_a_recovery_does():
    kept = add_backups([build_backup(0)], range(240_000, 240_020), 3, retention=1)
    assert list_choices(only=kept) == [240_019, 0]
    assert add_backups(kept, [30], retention=1) == [build_backup(30)]


def test_changing_size_keeps_few_backups():
    kept = [build_backup(0)]
    for hour in range(1, 300):
        kept = add_backups(kept, [hour], 3 if hour % 2 else LARGE // 4, retention=1)
        assert len(kept) <= 10
    assert build_backup(0) not in kept


@pytest.mark.parametrize(("before", "after", "hour"), [(LARGE, LARGE // 2, 1), (5000, 3, 1), (LARGE, 0, 0)])
def test_ordinary_change_or_empty_backup_needs_no_decision(before, after, hour):
    assert list_choices(only=[build_backup(1, after), build_backup(0, before)]) == hour


def test_recreated_claim_needs_a_decision_for_a_limited_time():
    old = add_backups([], range(3))
    assert list_choices(old=old, new=[]) == 2
    assert list_choices(old=old, new=add_backups([], range(3, 100))) == [99, 2]
    assert list_choices(old=old, new=add_backups([], range(3, 200))) == 199
    assert list_choices(old=old, new=add_backups([], range(3, 900), retention=1)) == 899


def test_new_repository_of_the_same_volume_is_not_a_recreation():
    [(record, backup)] = list_pairs(only=[build_backup(1)])
    earlier = replace(record, path="earlier", backups=(build_backup(0),))
    assert choose_backup([(record, backup), (earlier, build_backup(0))], CLAIM, "restore") == (record, backup)


@pytest.mark.parametrize("choose", [choose_backup, choose_latest_backup])
def test_damaged_backup_comes_after_all_other_backups_with_data(choose):
    damaged = replace(build_backup(1, verified_at=0), is_damaged=True)
    assert list_choices(choose, only=[damaged, build_backup(0, verified_at=0)]) == 0
    assert list_choices(choose, only=[damaged, build_backup(0, 0)]) == 1


def test_notes_suggest_no_command_for_the_backup_of_an_accident():
    pairs = list_pairs(old=[build_backup(0)], new=[build_backup(1, 3)])
    [accident] = describe_unused_volume(pairs, "new", "restore", is_bound=True)
    [original] = describe_unused_volume(pairs, "old", "restore", is_bound=True)
    assert "--backup" not in accident
    assert "--backup h0x" in original


def test_higher_retention_deletes_no_more_backups():
    backups = [build_backup(24 * day) for day in reversed(range(100))]
    expired = [set(list_expired_backups(backups, VolumeBackupSettings(retention=count))) for count in range(1, 40)]
    assert all(after <= before for before, after in pairwise(expired))


@pytest.mark.parametrize("fields", [{"verified_at": 0.0}, {"size": 0}])
def test_unverified_or_empty_backups_do_not_use_up_the_daily_backups(fields):
    good = [build_backup(24), build_backup(0)]
    bad = [build_backup(hour, **fields) for hour in (72, 48)]
    settings = VolumeBackupSettings(retention=1, keepDaily=2, keepWeekly=0, keepMonthly=0)
    assert set(list_expired_backups([*bad, *good], settings)).isdisjoint(good)


def test_follow_up_backups_replace_only_each_other():
    manual = [replace(build_backup(hour), is_from_member=True) for hour in range(5, 0, -1)]
    follow_ups = [replace(build_backup(hour), is_from_member=True, is_follow_up=True) for hour in range(10, 5, -1)]
    backups = [*follow_ups, *manual, build_backup(0)]
    assert list_expired_backups(backups, VolumeBackupSettings(retention=1)) == follow_ups[2:]
