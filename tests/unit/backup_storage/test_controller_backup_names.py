"""Controller backups in S3 are ordered by number, are due daily and after changes, and expire."""

from __future__ import annotations

from fairlead_controller.backups.controller_backup_names import (
    DATABASE_SUFFIX,
    DAY_SECONDS,
    BackupName,
    choose_image_index,
    is_backup_due,
    list_expired_backups,
    parse_backup_names,
)

NOW = 20_000 * DAY_SECONDS


def test_names_are_ordered_by_number_and_other_files_are_ignored() -> None:
    names = [BackupName(999_999, NOW, "aa"), BackupName(1_000_000, NOW - DAY_SECONDS, "bb")]
    files = [f"{name}{DATABASE_SUFFIX}" for name in (*reversed(names), "notes", "000001-20261301T000000Z-aa")]
    assert parse_backup_names(files, DATABASE_SUFFIX) == names


def test_backup_is_due_after_a_change_or_a_day() -> None:
    newest = BackupName(1, NOW, "aa")
    assert not is_backup_due(newest, "aa", NOW + DAY_SECONDS - 1)
    assert is_backup_due(None, "aa", NOW)
    assert is_backup_due(newest, "bb", NOW)
    assert is_backup_due(newest, "aa", NOW + DAY_SECONDS)
    assert is_backup_due(newest, "aa", NOW - 365 * DAY_SECONDS)


def test_many_changes_do_not_evict_the_daily_backups() -> None:
    daily = [BackupName(day, NOW + day * DAY_SECONDS, "aa") for day in range(10)]
    today = [BackupName(10 + change, NOW + 10 * DAY_SECONDS + change, "bb") for change in range(30)]
    assert list_expired_backups(daily + today) == daily[:4] + today[:20]


def test_nearest_image_index_is_restored() -> None:
    first, second, third = (BackupName(number, NOW, "aa") for number in (1, 2, 3))
    assert choose_image_index([first, second, third], second) == second
    assert choose_image_index([first, third], second) == first
    assert choose_image_index([third], second) == third
    assert choose_image_index([], second) is None
