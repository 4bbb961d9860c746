"""Names the controller's backups in S3, and decides when one is due or has expired. No I/O."""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import UTC, datetime

DATABASES_DIR, IMAGE_INDEXES_DIR, IMAGE_BLOBS_DIR = "controller", "images/indexes", "images/blobs"
DATABASE_SUFFIX, INDEX_SUFFIX = ".db.enc", ".json.enc"
RETAINED_NEWEST, RETAINED_DAYS = 10, 7
DAY_SECONDS = 86_400
_TIME_FORMAT = "%Y%m%dT%H%M%SZ"
_NAME_PATTERN = re.compile(r"([0-9]{6}|[1-9][0-9]{6,})-([0-9]{8}T[0-9]{6}Z)-([0-9a-f]+)(?:-([0-9a-f]{8}))?")


@dataclass(frozen=True, order=True)
class BackupName:
    """Identifies a backup. Backups are numbered, so a wrong clock cannot reorder them.

    `created_at` is a Unix time, and `fingerprint` is a digest of the state that was backed up. `lineage` is the
    `FleetRecord.lineage` of the controller that wrote the backup. All lineages share one sequence of numbers.
    """

    number: int
    created_at: int
    fingerprint: str
    lineage: str = ""

    def __str__(self) -> str:
        name = f"{self.number:06}-{datetime.fromtimestamp(self.created_at, UTC):{_TIME_FORMAT}}-{self.fingerprint}"
        return f"{name}-{self.lineage}" if self.lineage else name

    @property
    def blobs_dir(self) -> str:
        """The directory of the image blobs. Lineages share no blobs, so each can delete its own at any time."""
        return f"{IMAGE_BLOBS_DIR}-{self.lineage}" if self.lineage else IMAGE_BLOBS_DIR

    @property
    def database_object(self) -> str:
        """The name of the object that contains the database."""
        return f"{DATABASES_DIR}/{self}{DATABASE_SUFFIX}"

    @property
    def index_object(self) -> str:
        """The name of the object that lists the registry's images at the time of the backup."""
        return f"{IMAGE_INDEXES_DIR}/{self}{INDEX_SUFFIX}"


def parse_backup_names(files: Iterable[str], suffix: str) -> list[BackupName]:
    """Return the backups among the files of a directory, oldest first. Other files are ignored."""
    names = []
    for file in files:
        if file.endswith(suffix) and (match := _NAME_PATTERN.fullmatch(file.removesuffix(suffix))):
            with suppress(ValueError):
                created = datetime.strptime(match[2], _TIME_FORMAT).replace(tzinfo=UTC)
                names.append(BackupName(int(match[1]), int(created.timestamp()), match[3], match[4] or ""))
    return sorted(names)


def select_lineage(names: Iterable[BackupName], lineage: str) -> list[BackupName]:
    """Return the backups of one lineage."""
    return [name for name in names if name.lineage == lineage]


def list_other_lineages(names: Iterable[BackupName], lineage: str) -> list[BackupName]:
    """Return the newest backup of each other lineage, oldest first."""
    return sorted({name.lineage: name for name in sorted(names) if name.lineage != lineage}.values())


def list_overlapping(names: Sequence[BackupName], lineage: str) -> list[BackupName]:
    """Return the newest backup of each other lineage that has written since this lineage's oldest backup."""
    oldest = min(select_lineage(names, lineage), default=None)
    return [name for name in list_other_lineages(names, lineage) if oldest and name.number >= oldest.number]


def is_backup_due(newest: BackupName | None, fingerprint: str, now: float) -> bool:
    """Return whether the state has changed since the newest backup, or that backup is a day old."""
    return newest is None or newest.fingerprint != fingerprint or abs(now - newest.created_at) >= DAY_SECONDS


def list_expired_backups(names: Sequence[BackupName]) -> list[BackupName]:
    """Return the backups to delete: all but the newest ones and the last one of each recent day with a backup."""
    ordered = sorted(names)
    last_by_day = {name.created_at // DAY_SECONDS: name for name in ordered}
    retained = {*ordered[-RETAINED_NEWEST:], *sorted(last_by_day.values())[-RETAINED_DAYS:]}
    return [name for name in ordered if name not in retained]


def choose_image_index(indexes: Sequence[BackupName], backup: BackupName) -> BackupName | None:
    """Return the image index to restore with a backup: its own, else the previous one, else the next one."""
    indexes = select_lineage(indexes, backup.lineage) or indexes
    return max((index for index in indexes if index <= backup), default=min(indexes, default=None))
