"""Replaces the database file with a backup. The previous database is kept under a timestamped name."""

from __future__ import annotations

import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from pathlib import Path

from fairlead_controller.store.sqlite import backup
from fairlead_controller.store.sqlite.engine import BUSY_TIMEOUT_SECONDS, DATABASE_FILE
from fairlead_controller.store.sqlite.errors import StorageFault
from fairlead_wire.errors import Invalid, Missing
from fairlead_wire.util.atomic_files import sync_directory, sync_file

SCRATCH_DIR = "restoring"
# The database itself and SQLite's auxiliary files.
_FILE_SUFFIXES = ("", "-wal", "-shm")


def read_fleet_identity(data_dir: Path) -> tuple[str, int] | None:
    """Return the ID and generation of the fleet in the current database, or None if the database is unreadable.

    An unreadable database is not an error here, because it is a reason to restore.
    """
    database = data_dir / DATABASE_FILE
    if not database.is_file():
        return None
    try:
        with closing(sqlite3.connect(database, timeout=BUSY_TIMEOUT_SECONDS)) as connection:
            row = connection.execute("SELECT id, generation FROM fleet").fetchone()
    except sqlite3.Error:
        return None
    return (str(row[0]), int(row[1])) if row else None


def read_revocation_epochs(data_dir: Path) -> dict[str, int] | None:
    """Return the epoch of each user who was ever revoked in the current database, or None if it is unreadable."""
    database = data_dir / DATABASE_FILE
    if not database.is_file():
        return None
    try:
        with closing(sqlite3.connect(database, timeout=BUSY_TIMEOUT_SECONDS)) as connection:
            return dict(connection.execute("SELECT name, epoch FROM person WHERE epoch > 0"))
    except sqlite3.Error:
        return None


@contextmanager
def use_scratch_dir(data_dir: Path, name: str = SCRATCH_DIR) -> Iterator[Path]:
    """Provide a temporary directory on the same disk as the database.

    Leftovers of an interrupted restore are deleted first.
    """
    scratch_dir = data_dir / name
    shutil.rmtree(scratch_dir, ignore_errors=True)
    try:
        scratch_dir.mkdir(mode=0o700)
        yield scratch_dir
    except OSError as error:
        raise StorageFault(
            f"Cannot restore the backup into {data_dir}: {error.strerror}. Nothing was changed.",
            "Free disk space, or check `dmesg` for disk errors.",
        ) from error
    finally:
        shutil.rmtree(scratch_dir, ignore_errors=True)


def copy_backup(source: Path, scratch_dir: Path) -> None:
    """Copy a backup into the scratch directory as its database, and verify it. Raises `Missing` or `Invalid`."""
    if not source.is_file():
        raise Missing(
            f"Backup file {source} not found.",
            "Choose a file from the `backups` subdirectory of the controller's data directory.",
        )
    target = scratch_dir / DATABASE_FILE
    target.touch(0o600)
    try:
        backup.vacuum_into(source, target)
    except sqlite3.Error as error:
        raise Invalid(
            f"{source} is not a valid controller backup: {error}.", "Choose another file with --from."
        ) from None


def replace_database(data_dir: Path, scratch_dir: Path, timestamp: str) -> Path | None:
    """Move the scratch database into the data directory, and return the new path of the previous database, if any.

    The caller must hold the data directory's lock. After an interruption between the two renames, the directory has no
    database, and the restore can be run again.
    """
    _merge_wal(scratch_dir / DATABASE_FILE)
    sync_file(scratch_dir / DATABASE_FILE)
    replaced_path = _move_database_aside(data_dir, timestamp)
    (scratch_dir / DATABASE_FILE).rename(data_dir / DATABASE_FILE)
    sync_directory(data_dir)
    return replaced_path


def _move_database_aside(data_dir: Path, timestamp: str) -> Path | None:
    """Rename the current database and its auxiliary files, and return its new path, or None if it does not exist."""
    suffixes = [suffix for suffix in _FILE_SUFFIXES if (data_dir / f"{DATABASE_FILE}{suffix}").exists()]
    replaced_path = _find_unused_path(data_dir, f"{DATABASE_FILE}.replaced-{timestamp}")
    for suffix in suffixes:
        # The WAL file may contain the newest changes, and it is only useful together with its database.
        (data_dir / f"{DATABASE_FILE}{suffix}").rename(f"{replaced_path}{suffix}")
    return replaced_path if "" in suffixes else None


def _find_unused_path(data_dir: Path, name: str) -> Path:
    """Return a path in the data directory that does not exist yet, adding a number to `name` if necessary."""
    number, path = 1, data_dir / name
    while path.exists():
        number, path = number + 1, data_dir / f"{name}.{number}"
    return path


def _merge_wal(database: Path) -> None:
    """Merge the write-ahead log into the database, so that the database is one file that can be renamed."""
    with closing(sqlite3.connect(database, timeout=BUSY_TIMEOUT_SECONDS)) as connection:
        connection.execute("PRAGMA journal_mode=DELETE")
