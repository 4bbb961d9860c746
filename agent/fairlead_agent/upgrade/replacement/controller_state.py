"""Backs up the controller's database before an upgrade, tests the new controller, and undoes its migration.

The backup is created while no controller runs. A rollback then has three cases:

- The new controller has served no agent or user. The backup is complete, and simply replaces the database.
- It has served, but has not changed the schema. The old controller keeps the database.
- Otherwise, agents can be ahead of the backup. `fairlead-controller restore` runs, and an admin must confirm it.

If that fails, no controller runs, and the updater retries until the cause is fixed. `fairlead fleet controller restore`
can end this state: it stops the updater, restores another backup, and replaces the marker file `prepared` with
`aborted`.
"""

from __future__ import annotations

import re
import sqlite3
import subprocess
import time
from collections.abc import Collection
from contextlib import closing
from pathlib import Path

from fairlead_agent.upgrade.program_state import ProgramState
from fairlead_agent.upgrade.record import Phase, UpgradeFiles, UpgradeRecord
from fairlead_agent.upgrade.replacement.controller_probe import is_responding
from fairlead_wire.util.atomic_files import read_or_empty, remove_file, replace_file, write_private

STABLE_SECONDS = 10.0
COMMAND_TIMEOUT_SECONDS = 600.0
UNIT = Path("/etc/systemd/system/fairlead-controller.service")
ROLLBACK_ERROR_FILE = Path("/dev/shm/fairlead-rollback-error")  # noqa: S108 (private to the updater's container)
"""The installer reads this file. It is in memory, because a full disk accepts neither the record nor the log."""
_SCHEMA_QUERY = "SELECT version_num FROM alembic_version"
_ACTIVITY_QUERY = "SELECT (SELECT max(id) FROM event), (SELECT max(number) FROM audit)"
"""Each connection of an agent records an event, and each change by a user records an audit entry."""
_LISTENING_PORT = re.compile(rb"^ *\d+: \w+:(\w+) \S+ 0A ", re.MULTILINE)


class ControllerState(ProgramState):
    """The controller's database and systemd unit.

    The new controller must listen on `ports`. `backup` is a new file in the data directory, or None for the same image.
    """

    def __init__(self, directory: Path, ports: Collection[int], backup: Path | None) -> None:
        super().__init__(UpgradeFiles(directory))
        self._ports = set(ports)
        self._backup = backup
        self._prepared_marker = directory / "prepared"
        self._unhealthy_at = time.monotonic()

    def prepare(self) -> None:
        if self._backup and not self._prepared_marker.exists():
            self._backup.unlink(missing_ok=True)  # from an interrupted attempt
            _run_command("fairlead-controller", "backup", "--out", self._backup)
            write_private(self._prepared_marker, b"")

    def has_passed(self, record: UpgradeRecord) -> bool:
        """Return whether the controller has kept responding. The upgrade therefore completes without the installer."""
        if record.phase is Phase.TRIAL and self._is_listening() and is_responding(record.body.get("Cmd") or ()):
            return time.monotonic() - self._unhealthy_at >= STABLE_SECONDS
        self._unhealthy_at = time.monotonic()
        return False

    def _is_listening(self) -> bool:
        sockets = b"".join(read_or_empty(Path("/proc/net", name)) for name in ("tcp", "tcp6"))
        return self._ports <= {int(port, 16) for port in _LISTENING_PORT.findall(sockets)}

    def needs_restore(self) -> bool:
        return self._prepared_marker.exists()

    def restore(self) -> None:
        try:
            self._restore_database()
        except OSError as error:
            cause = str(error).rpartition("Error: ")[2].partition("\n")[0]  # without the command's own next step
            write_private(ROLLBACK_ERROR_FILE, (cause or repr(error)).encode())
            raise
        ROLLBACK_ERROR_FILE.unlink(missing_ok=True)

    def _restore_database(self) -> None:
        assert self._backup is not None
        database = self._backup.with_name("fairlead.db")
        if _has_same_result(_ACTIVITY_QUERY, database, self._backup):
            try:
                _copy_database(self._backup, database)
            except OSError:
                # A full disk must not keep the old controller stopped if it can still read the database.
                if not _has_same_result(_SCHEMA_QUERY, database, self._backup):
                    raise
        elif not _has_same_result(_SCHEMA_QUERY, database, self._backup):
            _run_command("fairlead-controller", "restore", "--from", self._backup)
        remove_file(self._prepared_marker)

    def commit(self, record: UpgradeRecord) -> None:
        """Put the new image into the unit. Until now, a reboot has started the old image."""
        if not UNIT.exists():
            return
        for path in (UNIT, *UNIT.parent.glob(f"{UNIT.name}.d/*.conf")):
            content = read_or_empty(path)
            updated = re.sub(rb"fairlead/controller:[\w.-]+", record.image.encode(), content)
            if updated != content:
                replace_file(path, updated, path.stat().st_mode & 0o777)
        _run_command("nsenter", "--target=1", "--mount", "systemctl", "daemon-reload")


def _open_database(path: Path) -> closing[sqlite3.Connection]:
    """Open a database, and never create one."""
    return closing(sqlite3.connect(f"{path.as_uri()}?mode=rw", uri=True))


def _has_same_result(query: str, database: Path, backup: Path) -> bool:
    try:
        with _open_database(database) as current, _open_database(backup) as earlier:
            return current.execute(query).fetchall() == earlier.execute(query).fetchall()
    except sqlite3.Error as error:
        # Even a read needs disk space for the write-ahead log's index. Such an error proves no difference.
        if getattr(error, "sqlite_errorname", "").startswith(("SQLITE_IOERR", "SQLITE_FULL", "SQLITE_BUSY")):
            raise OSError(f"cannot compare {database} with {backup}: {error}") from None
        return False


def _copy_database(backup: Path, database: Path) -> None:
    """Replace a database's content in one transaction. Copying the file would leave its write-ahead log."""
    try:
        with _open_database(backup) as source, _open_database(database) as target:
            source.backup(target)
    except sqlite3.Error as error:
        raise OSError(f"cannot copy {backup} to {database}: {error}") from None


def _run_command(*command: str | Path) -> None:
    """Run a program of the old image. Raises `OSError`."""
    try:
        subprocess.run(command, capture_output=True, text=True, timeout=COMMAND_TIMEOUT_SECONDS, check=True)
    except subprocess.CalledProcessError as error:
        raise OSError(error.stderr.strip() or str(error)) from None
    except subprocess.TimeoutExpired as error:
        raise OSError(str(error)) from None
