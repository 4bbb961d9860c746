"""Finds and records damaged files in a repository.

A damaged repository is not repaired, because `restic repair` rewrites or deletes the affected backups. It stays
available for restores, and the volume's next backup starts a new repository.
"""

from __future__ import annotations

import hashlib
from collections import deque
from collections.abc import Iterable, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field, replace

from fairlead_controller.backups.objects.store import RepositoryFiles
from fairlead_controller.model.backups.volumes import VolumeRepository
from fairlead_wire.errors import Missing, Refused
from fairlead_wire.reasons import Reason

MAX_REPOSITORIES = 3
"""The limit for one volume. A bucket that damages every backup must not receive a full copy on each retry."""
MAX_RECENT_READS = 256
MAX_SUSPECTS = 100
MAX_NAMED_FILES = 3


@dataclass
class ReadLog:
    """The files that one restic command could not use. restic requests data again if it cannot decrypt the data."""

    suspects: set[str] = field(default_factory=set)
    _recent: deque[tuple[str, str]] = field(default_factory=lambda: deque(maxlen=MAX_RECENT_READS))

    def add_read(self, path: str, byte_range: str) -> None:
        """Record a request for a file whose name is its SHA-256."""
        if (path, byte_range) in self._recent:
            self.add_suspect(path)
        self._recent.append((path, byte_range))

    def add_suspect(self, path: str) -> None:
        """Record a file that may be damaged or missing."""
        if len(self.suspects) < MAX_SUSPECTS:
            self.suspects.add(path)


async def describe_damage(files: RepositoryFiles, paths: Iterable[str]) -> list[str]:
    """Compare files with their names, and return a phrase for each of the first few that are damaged or missing."""
    findings = []
    for path in sorted(paths):
        digest = hashlib.sha256()
        try:
            async with aclosing(files.read(path)) as chunks:
                async for chunk in chunks:
                    digest.update(chunk)
            if not path.endswith(digest.hexdigest()):
                findings.append(f"{files.locate(path)} does not match its checksum")
        except Missing:
            findings.append(f"{files.locate(path)} is missing")
        if len(findings) == MAX_NAMED_FILES:
            break
    return findings


def mark_damaged(record: VolumeRepository, backup_id: str) -> VolumeRepository:
    """Return a repository's record after a restore has found one of its backups damaged."""
    backups = tuple(
        replace(item, is_damaged=True, verified_at=0.0) if item.id == backup_id else item for item in record.backups
    )
    return replace(record, backups=backups, is_suspect=True, is_damaged=True)


def list_repository_paths(first_path: str) -> list[str]:
    """Return the path of a volume's first repository, and those of its possible replacements."""
    return [first_path, *(f"{first_path}_{number}" for number in range(2, MAX_REPOSITORIES + 1))]


def choose_repository(first_path: str, repositories: Iterable[VolumeRepository]) -> str:
    """Return the path for a volume's next backup. An intact repository is preferred to a new one."""
    paths = list_repository_paths(first_path)
    records = {record.path: record for record in repositories}
    intact = [path for path in paths if path in records and not records[path].is_damaged]
    unused = [path for path in paths if path not in records]
    return next(iter(intact + unused), paths[-1])


def build_restore_error(backup_id: str, findings: Sequence[str], can_skip: bool) -> Refused:
    """Return the error for a restore that failed because of damage in the bucket."""
    next_step = "Restore another backup."
    if can_skip:
        next_step = (
            "Restore another backup, or restore the intact files by adding "
            f"`--backup {backup_id[:12]} --skip-damaged` to `fairlead volume restore PVC`."
        )
    return Refused(
        f"Backup {backup_id[:12]} is damaged: {', and '.join(findings)}.", next_step, reason=Reason.SNAPSHOT_DAMAGED
    )
