"""Decides which backups of one repository in S3 expire. `copy_retention` has the rules for copies.

No rule reads the clock, and no rule compares two times. The repository's order shows which backup is newer, and
a rule counts only the days, weeks or months that have a backup. A jump of the clock or a long outage therefore costs
one period.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from datetime import UTC, datetime

from fairlead_controller.model.backups.volumes import VolumeBackup
from fairlead_controller.model.backups.window import DAY_SECONDS
from fairlead_controller.model.spec_sections.backups import VolumeBackupSettings

SETTLING_DAYS = 7
"""After backups on this many later days, a smaller or recreated volume no longer counts as a possible accident."""
MIN_SHRINK_BYTES = 1024**2
"""A smaller loss is normal for a volume with only a few state files."""
MEMBER_RETENTION = 5
"""The number of members' manual backups that are kept for each volume."""
FOLLOW_UP_RETENTION = 2
"""The number of automatic backups that are kept for each volume after members' actions, such as restores."""


def list_expired_backups(backups: Sequence[VolumeBackup], settings: VolumeBackupSettings | None) -> list[VolumeBackup]:
    """Return the backups that no rule keeps. `backups` is in the repository's order, newest first.

    Members' manual backups replace only each other, and so do follow-ups. Without a schedule, no others expire.
    """
    manual = [backup for backup in backups if backup.is_from_member and not backup.is_follow_up]
    follow_ups = [backup for backup in backups if backup.is_follow_up]
    expired = _list_expired(manual, MEMBER_RETENTION, (0, 0, 0))
    expired += _list_expired(follow_ups, FOLLOW_UP_RETENTION, (0, 0, 0))
    if settings:
        others = [backup for backup in backups if not backup.is_from_member]
        expired += _list_expired(others, settings.retention, settings.kept_periods)
    return expired


def _list_expired(backups: Sequence[VolumeBackup], count: int, periods: tuple[int, int, int]) -> list[VolumeBackup]:
    good = [backup for backup in backups if backup.verified_at and backup.size]
    checked = [backup for backup in good if not backup.awaits_check]
    days, weeks, months = periods
    retained = {
        *list_newest(backups, count),
        *checked[:1],  # all newer backups may be incomplete
        *list_first_of_periods(good, get_day, days),
        *list_first_of_periods(good, _get_week, weeks),
        *list_first_of_periods(good, _get_month, months),
        *list_backups_before_shrinks(good),
    }
    larger = [backup for backup in good if backup in retained and is_much_smaller(good[0], backup)]
    if larger:
        # Without one backup of each day, the days since the shrink could not be counted.
        since_shrink = set(good[: good.index(larger[-1])])
        retained.update(since_shrink.intersection(list_first_of_periods(good, get_day, SETTLING_DAYS)))
    return [backup for backup in backups if backup not in retained]


def is_much_smaller(backup: VolumeBackup, other: VolumeBackup) -> bool:
    """Return whether a backup has less than half the size of another, and the difference is not trivial."""
    return 2 * backup.size < other.size and other.size - backup.size >= MIN_SHRINK_BYTES


def list_recent_backups(backups: Sequence[VolumeBackup]) -> Sequence[VolumeBackup]:
    """Return the backups of the newest `SETTLING_DAYS` days that have a backup. Both lists are newest first."""
    days = set()
    for count, backup in enumerate(backups):
        days.add(get_day(backup))
        if len(days) > SETTLING_DAYS:
            return backups[:count]
    return backups


def list_backups_before_shrinks(backups: Sequence[VolumeBackup]) -> list[VolumeBackup]:
    """Return the last backup before each recent, sharp shrink from which the volume has not recovered.

    Each result has over twice the size of the previous one, so a volume whose size keeps changing has only a few.
    """
    steps = list(backups[:1])
    for backup in list_recent_backups(backups):
        if is_much_smaller(steps[-1], backup):
            steps.append(backup)
    return steps[1:]


def list_newest(backups: Sequence[VolumeBackup], count: int) -> list[VolumeBackup]:
    """Return the backups that fewer than `count` verified ones have replaced. An empty one replaces only empty ones."""
    retained = []
    newer = 0
    newer_with_data = 0
    for backup in backups:
        if (newer_with_data if backup.size else newer) >= count:
            continue
        retained.append(backup)
        if backup.verified_at:
            newer += 1
            if backup.size:
                newer_with_data += 1
    return retained


def list_first_of_periods(
    backups: Sequence[VolumeBackup], get_period: Callable[[VolumeBackup], int], count: int
) -> list[VolumeBackup]:
    """Return the first backup of the newest periods. Unlike the last, a backup of later damage cannot replace it."""
    first_by_period = {get_period(backup): backup for backup in backups}
    return list(first_by_period.values())[:count]


def get_day(backup: VolumeBackup) -> int:
    """Return the number of a backup's day in UTC."""
    return int(backup.created_at // DAY_SECONDS)


def _get_week(backup: VolumeBackup) -> int:
    return (get_day(backup) + 3) // 7  # Weeks start on Monday, and day 0 was a Thursday.


def _get_month(backup: VolumeBackup) -> int:
    date = datetime.fromtimestamp(backup.created_at, UTC)
    return 12 * date.year + date.month
