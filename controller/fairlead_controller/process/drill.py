"""Turns a restored data directory into a recovery drill, which has no access to the original fleet's storage."""

from __future__ import annotations

from collections.abc import Callable
from contextlib import aclosing
from pathlib import Path

from fairlead_controller.backups.objects.directory import DirectoryStore
from fairlead_controller.backups.objects.encrypted import EncryptedStore
from fairlead_controller.backups.stored_snapshots import StoredSnapshots
from fairlead_controller.store.encryption import BackupKey
from fairlead_controller.store.key_sources import KEY_FILE
from fairlead_controller.store.sqlite.process_lock import LOCK_FILE
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.reasons import Reason

DEFAULT_ADDRESS = "localhost"
"""A context with the original's address would send the drill's commands to the original."""


def require_separate_storage(data_dir: Path, url_file: Path | None) -> None:
    """Raise unless the drill gets a new database and directory. Existing ones could lead to the original's data."""
    if url_file is not None:
        raise Invalid("A drill always restores into SQLite.", "Omit --database-url-file.")
    if {path.name for path in data_dir.glob("*")} - {KEY_FILE, LOCK_FILE, "lost+found"}:
        raise Refused(
            f"A drill requires an empty data directory, but {data_dir} has files.",
            "Choose a new directory with --data.",
            reason=Reason.STORAGE_NOT_OWNED,
        )


async def download_snapshots(
    objects: EncryptedStore, data_dir: Path, key: BackupKey, report: Callable[[str], None]
) -> None:
    """Copy each cluster's newest undamaged snapshot into the data directory, and verify its checksum."""
    source, target = StoredSnapshots(objects), StoredSnapshots(EncryptedStore(DirectoryStore(data_dir), key))
    newest = {record.cluster: record for record in await source.list_records() if not record.is_damaged}
    for record in newest.values():
        report(f"Downloading etcd snapshot {record.name}")
        async with aclosing(source.read(record)) as chunks:
            await target.write(record, chunks)
