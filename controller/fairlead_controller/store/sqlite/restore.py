"""Replaces the database file with a backup. The previous database is kept under a timestamped name."""

from __future__ import annotations

import shutil
import sqlite3
from collections.abc import Iterator
from contextlib import closing, contextmanager
from itertools import zip_longest
from pathlib import Path

from fairlead_controller.store.errors import StorageFault
from fairlead_controller.store.sqlite import backup
from fairlead_controller.store.sqlite.engine import BUSY_TIMEOUT_SECONDS, DATABASE_FILE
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


def read_lineage(data_dir: Path) -> str:
    """Return the fleet's lineage in an existing database, or "" if its schema has none."""
    try:
        with closing(sqlite3.connect(data_dir / DATABASE_FILE, timeout=BUSY_TIMEOUT_SECONDS)) as connection:
            return "".join(connection.execute("SELECT lineage FROM fleet").fetchone() or ())
    except sqlite3.Error:
        return ""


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
    scratch_dir = data_dir / f".fairlead-{name}"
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
    replaced_path = keep_as_replaced(data_dir, data_dir, timestamp)
    (scratch_dir / DATABASE_FILE).rename(data_dir / DATABASE_FILE)
    sync_directory(data_dir)
    return replaced_path


def keep_as_replaced(source_dir: Path, data_dir: Path, timestamp: str) -> Path | None:
    """Move the database in `source_dir` and its auxiliary files into the data directory, under a timestamped name.

    Return the new path, or None if the database does not exist. Raises `OSError`.
    """
    suffixes = [suffix for suffix in _FILE_SUFFIXES if (source_dir / f"{DATABASE_FILE}{suffix}").exists()]
    replaced_path = _find_unused_path(data_dir, f"{DATABASE_FILE}.replaced-{timestamp}")
    for suffix in suffixes:
        # The WAL file may contain the newest changes, and it is only useful together with its database.
        (source_dir / f"{DATABASE_FILE}{suffix}").rename(f"{replaced_path}{suffix}")
    sync_directory(data_dir)
    return replaced_path if "" in suffixes else None


def has_same_content(data_dir: Path, scratch_dir: Path) -> bool:
    """Return whether the databases in both directories are readable and have the same rows."""
    if not (data_dir / DATABASE_FILE).is_file():
        return False
    try:
        with (
            closing(sqlite3.connect(data_dir / DATABASE_FILE, timeout=BUSY_TIMEOUT_SECONDS)) as current,
            closing(sqlite3.connect(scratch_dir / DATABASE_FILE)) as copy,
        ):
            return all(ours == theirs for ours, theirs in zip_longest(_read_rows(current), _read_rows(copy)))
    except sqlite3.Error:
        return False


def _read_rows(connection: sqlite3.Connection) -> Iterator[object]:
    """Yield the name and the rows of each table. A copy made by VACUUM keeps the order of the rows."""
    query = "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite_%' ORDER BY name"
    for (name,) in connection.execute(query).fetchall():
        yield name
        yield from connection.execute(f'SELECT * FROM "{name}" ORDER BY rowid')  # noqa: S608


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
