"""Decides when `restic check` reads which slice of a repository, so that its downloads depend on time alone.

`--read-data-subset=N/COUNT` selects the packs whose first ID byte leaves the remainder N - 1. The slices are read in
turn, which covers every pack. Each check also downloads all indexes, snapshots and directory listings, and small
repositories have uneven slices. The next check therefore waits until the weekly allowance has paid for the bytes that
the last check really downloaded.
"""

from __future__ import annotations

from collections.abc import Collection
from dataclasses import dataclass
from math import ceil

from fairlead_controller.model.backups.volumes import CheckProgress
from fairlead_controller.model.spec_sections.backups import VolumeBackupSettings

WEEK_SECONDS = 7 * 86_400.0
MIN_WEEKLY_BYTES = 1024**2
"""A tiny repository is mostly metadata, so a share of its size would pay for too few checks."""


@dataclass(frozen=True)
class CheckSchedule:
    """The checks of one repository. `pack_prefixes` has the first byte of each pack's ID."""

    settings: VolumeBackupSettings
    repository_bytes: int
    pack_prefixes: Collection[int]

    @property
    def slice_count(self) -> int:
        return ceil(100 / self.settings.weekly_verify_percent)

    @property
    def max_checks_per_backup(self) -> int:
        """The number of slices that one backup may read. Rare backups need several to reach the weekly share."""
        weeks = self.settings.interval_seconds / WEEK_SECONDS
        return min(self.slice_count, ceil(weeks * self.slice_count * self.settings.weekly_verify_percent / 100))

    def compute_due_time(self, progress: CheckProgress, now: float) -> float:
        """Return when the next check is due. A pause in the backups saves up the allowance of one interval at most."""
        has_clock_gone_back = progress.due_at > now
        if not progress.slice_count or has_clock_gone_back:
            return now
        # A repository that has shrunk would need years to pay for a slice of its former size.
        repository_bytes = max(self.repository_bytes, progress.repository_bytes)
        weekly_bytes = max(MIN_WEEKLY_BYTES, repository_bytes * self.settings.weekly_verify_percent / 100)
        paid_at = progress.due_at + WEEK_SECONDS * progress.downloaded_bytes / weekly_bytes
        return max(paid_at, now - self.settings.interval_seconds)

    def choose_slice(self, progress: CheckProgress) -> int:
        """Return the number of the next slice that has packs. A new number of slices starts a new cycle."""
        count = self.slice_count
        last = progress.slice_number if progress.slice_count == count else 0
        numbers = {prefix % count + 1 for prefix in self.pack_prefixes}
        return min((number for number in numbers if number > last), default=min(numbers, default=1))
