"""Decides which copies of one volume expire, and which are dropped first if their node is short of space.

"A server is lost" needs the newest copy. "We made a mistake" needs older ones. Each purpose therefore has its own
limit, and no number of manual copies, releases or restores replaces an hourly or a daily copy.
"""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence

from fairlead_controller.model.backups.volumes import VolumeBackup
from fairlead_controller.model.backups.window import DAY_SECONDS
from fairlead_controller.plan.operations.volume_retention import (
    SETTLING_DAYS,
    get_day,
    list_backups_before_shrinks,
    list_first_of_periods,
    list_newest,
)
from fairlead_wire.protocol.projects import CopyPurpose, DataMark

KEPT_DAYS = 8
"""Today and the seven days before, so that the oldest copy is at least a week old."""
KEPT_RELEASES = 3
KEPT_REQUESTS = 5
"""Applies separately to manual copies, and to those from before a replacement of the contents."""


def list_expired_copies(copies: Sequence[VolumeBackup], count: int) -> list[VolumeBackup]:
    """Return the copies that no rule keeps. `copies` is newest first, and `count` is the number of scheduled ones."""
    by_purpose = defaultdict(list)
    for copy in copies:
        by_purpose[copy.purpose].append(copy)
    replaced = list_newest(by_purpose[CopyPurpose.BEFORE_REPLACEMENT], KEPT_REQUESTS)
    retained = {
        *list_essential_copies(copies),
        *list_newest(by_purpose[CopyPurpose.SCHEDULED], count),
        *_list_after_changes(copies, count),
        *_list_daily(copies),
        *list_newest(by_purpose[CopyPurpose.MANUAL], KEPT_REQUESTS),
        *(copy for copy in replaced if _is_recent(copy, copies)),
        *_list_before_releases(by_purpose[CopyPurpose.BEFORE_RELEASE]),
    }
    return [copy for copy in copies if copy not in retained]


def list_essential_copies(copies: Sequence[VolumeBackup]) -> list[VolumeBackup]:
    """Return the copies that stay even on a full disk: the newest good one, and those around a possible accident."""
    good = _list_good(copies)
    checked = [copy for copy in good if not copy.awaits_check]  # All newer copies may be incomplete.
    return [*list_newest(copies, 1), *checked[:1], *_list_around_shrinks(good)]


def rank_copy(copy: VolumeBackup, copies: Sequence[VolumeBackup]) -> tuple[int, float]:
    """Return the value of one of a volume's copies. A full node drops the lowest first."""
    is_newest = copy is next(item for item in copies if item.purpose is copy.purpose)
    undoes_change = copy.purpose is CopyPurpose.BEFORE_RELEASE or (
        is_newest and copy.purpose is CopyPurpose.BEFORE_REPLACEMENT
    )
    reasons = (
        copy.purpose is CopyPurpose.SCHEDULED,
        is_newest and copy.purpose is CopyPurpose.MANUAL,
        copy in _list_daily(copies),
        undoes_change and _is_recent(copy, copies),
    )
    return max((rank for rank, applies in enumerate(reasons, 1) if applies), default=0), copy.created_at


def _list_good(copies: Sequence[VolumeBackup]) -> list[VolumeBackup]:
    return [copy for copy in copies if copy.verified_at and copy.size]


def _list_daily(copies: Sequence[VolumeBackup]) -> list[VolumeBackup]:
    """Return the first copy of each day. The copy that precedes a restore must not expire the one to restore."""
    good = [copy for copy in _list_good(copies) if copy.purpose is not CopyPurpose.BEFORE_REPLACEMENT]
    return list_first_of_periods(good, get_day, KEPT_DAYS)


def _list_after_changes(copies: Sequence[VolumeBackup], count: int) -> list[VolumeBackup]:
    """Return the copies from after the latest changes. They expire like the scheduled copies of their time."""
    scheduled = [
        index for index, copy in enumerate(copies) if copy.purpose is CopyPurpose.SCHEDULED and copy.verified_at
    ]
    recent = copies[: scheduled[count - 1]] if len(scheduled) >= count else copies
    return list_newest([copy for copy in recent if copy.purpose is CopyPurpose.AFTER_CHANGE], KEPT_RELEASES)


def _is_recent(copy: VolumeBackup, copies: Sequence[VolumeBackup]) -> bool:
    return copies[0].created_at - copy.created_at < KEPT_DAYS * DAY_SECONDS


def _list_before_releases(copies: Sequence[VolumeBackup]) -> list[VolumeBackup]:
    """Return the first and the last copy of each recent attempt to replace a release.

    A CI job can repeat a failing migration many times, and only the first copy is from before its damage.
    """
    attempts = defaultdict(list)
    for copy in copies:
        attempts[DataMark.parse(copy.mark).release or str(copy.release)].append(copy)
    return [copy for items in list(attempts.values())[:KEPT_RELEASES] for copy in (items[0], items[-1])]


def _list_around_shrinks(copies: Sequence[VolumeBackup]) -> list[VolumeBackup]:
    """Return the copies on both sides of each recent shrink. The later one dates it.

    A full node has no copy of each day, so the days since a shrink are measured instead of counted.
    """
    retained = []
    for before in list_backups_before_shrinks(copies):
        after = copies[copies.index(before) - 1]
        if copies[0].created_at - after.created_at < SETTLING_DAYS * DAY_SECONDS:
            retained += [before, after]
    return retained
