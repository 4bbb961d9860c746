"""Disk usage and backup status of the controller's data."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class ControllerDisk:
    """The space on the controller's data disk and the Unix time of its latest daily backup.

    All fields are 0 if the data is not stored on a disk.
    """

    free_bytes: int = 0
    total_bytes: int = 0
    backup_at: float = 0.0


@dataclass(frozen=True)
class ControllerBackup:
    """A backup of the controller's database in S3. `created_at` is a Unix time."""

    url: str
    created_at: float
    has_images: bool = False


@dataclass(frozen=True)
class ControllerBackupStatus:
    """The result of the latest attempts to back up the controller to S3.

    `latest` is None if there is no backup, or if the bucket could not be listed since the controller started. If the
    last attempt failed, `failure` and `next_step` describe the error, and `failing_since` is a Unix time.
    `other_writer` is the URL of a recent backup that another copy of this controller wrote, or empty.
    """

    is_configured: bool = False
    latest: ControllerBackup | None = None
    failure: str = ""
    next_step: str = ""
    failing_since: float = 0.0
    other_writer: str = ""
