"""Expires the database copies that upgrades, migrations, restores and `uninstall` leave in the data directory.

A copy is deleted only if it is old and has several successors. The copy that a running upgrade needs for its rollback
is both new and the last one, so it survives a wrong clock on either the server or the workstation that named it.
"""

from __future__ import annotations

import re
from pathlib import Path

import structlog

from fairlead_controller.store.sqlite.backup import BACKUP_DIR

KEPT_COPIES = 3
MIN_AGE_SECONDS = 30 * 24 * 3600
_TIME = r"\d{8}T\d{6}Z"
_KINDS = (
    (".", rf"before-upgrade-{_TIME}\.db"),
    (".", rf"before-uninstall-{_TIME}\.db"),
    (".", rf"fairlead\.db\.replaced-{_TIME}(\.\d+)?"),
    (BACKUP_DIR, r"before-0\d{3}\.db"),
)
"""The directory and name of each kind. The patterns are exact, because users keep their own backups here too."""
_log = structlog.get_logger(__name__)


def prune_rollback_copies(data_dir: Path, now: float) -> None:
    """Delete the expired copies of each kind. A failure is only logged."""
    for directory, pattern in _KINDS:
        try:
            copies = sorted(path for path in (data_dir / directory).glob("*") if re.fullmatch(pattern, path.name))
            for path in copies[:-KEPT_COPIES]:
                # A restore renames the database, which updates only its change time.
                if now - path.stat().st_ctime >= MIN_AGE_SECONDS:
                    _delete_database(path)
        except OSError as error:
            _log.warning("cannot delete an expired database copy", error=str(error))


def _delete_database(path: Path) -> None:
    """Delete the main file last, so that the next run completes an interrupted deletion."""
    for suffix in ("-wal", "-shm", ""):
        Path(f"{path}{suffix}").unlink(missing_ok=True)
    _log.info("deleted an expired database copy", path=str(path))
