"""Translates SQLite errors into messages that users can act on."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from sqlalchemy.exc import DBAPIError, IntegrityError

from fairlead_controller.store.errors import StorageFault
from fairlead_wire.errors import Refused

_RESTORE_HINT = (
    "Stop the controller, then run `fairlead-controller restore --data {where} --from FILE` with the latest backup "
    "in {where}/backups."
)
# The message and next step for each primary result code of SQLite. {where} is the data directory.
_FAULTS: dict[str, tuple[str, str]] = {
    "SQLITE_FULL": ("The disk that contains {where} is full. Nothing was changed.", "Free disk space and try again."),
    "SQLITE_BUSY": (
        "The database in {where} is locked by another process. Nothing was changed.",
        "Find the process with `fuser {where}/fairlead.db`, stop it, and try again.",
    ),
    "SQLITE_READONLY": (
        "The database in {where} is read-only.",
        "Make the database writable for the user that runs the controller.",
    ),
    "SQLITE_CANTOPEN": (
        "Cannot open the database in {where}.",
        "Check that the directory exists and that the controller's user can write to it.",
    ),
    "SQLITE_IOERR": ("Disk I/O error in {where}. Nothing was changed.", "Check `dmesg` for disk errors."),
    "SQLITE_CORRUPT": ("The database in {where} is corrupted.", _RESTORE_HINT),
    "SQLITE_NOTADB": ("{where}/fairlead.db is not a SQLite database.", _RESTORE_HINT),
}


@contextmanager
def translate_database_errors(data_dir: Path | str) -> Iterator[None]:
    """Convert database exceptions in the block to a `FairleadError` with a next step."""
    try:
        yield
    except IntegrityError as error:
        raise Refused(
            f"The change conflicts with existing data in the database ({error.orig}). Nothing was changed.",
            "Check the current state with `fairlead status`, and try again.",
        ) from error
    except DBAPIError as error:
        raise _convert_driver_error(error, data_dir) from error


def _convert_driver_error(error: DBAPIError, data_dir: Path | str) -> StorageFault:
    name = str(getattr(error.orig, "sqlite_errorname", ""))
    for code in _FAULTS:
        if name.startswith(code):
            return make_storage_fault(code, data_dir)
    return StorageFault(f"Database error in {data_dir}: {error.orig}. Nothing was changed.", "Try again.")


def make_storage_fault(code: str, data_dir: Path | str) -> StorageFault:
    """Return the `StorageFault` for a SQLite result code of the database in `data_dir`."""
    message, next_step = _FAULTS[code]
    return StorageFault(message.format(where=data_dir), next_step.format(where=data_dir))
