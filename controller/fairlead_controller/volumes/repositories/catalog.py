"""The records of the repositories. They are stored beside the data, so they survive the loss of the database."""

from __future__ import annotations

import asyncio
import hashlib
import hmac
from math import inf

import structlog
from pydantic import TypeAdapter

from fairlead_controller.backups.objects.store import read_bytes, write_bytes
from fairlead_controller.backups.storages import Bucket, NodeBucket
from fairlead_controller.model.backups.volumes import (
    HOLDER_SEPARATOR,
    Volume,
    VolumeRepository,
)
from fairlead_wire.errors import Invalid, Missing

RECORD_NAME = "fairlead.json.enc"
RESCAN_SECONDS = 3600.0
_RECORD = TypeAdapter(VolumeRepository)
_log = structlog.get_logger(__name__)


def get_repository_path(cluster: str, volume: Volume, lineage: str, holder: str = "") -> str:
    """Return a volume's repository. A restored controller starts its own, because the original may still run.

    An emptied volume also starts its own, so that its backups cannot expire those of the lost contents. A path on
    a `holder` needs no lineage, because an agent follows only one controller.
    """
    if holder:
        digest = hashlib.sha256(f"{volume.claim} {volume.name} {volume.reset_id}".encode()).hexdigest()
        return f"volumes/{cluster}/{holder}{HOLDER_SEPARATOR}{digest[:24]}"
    name = f"{volume.name[:50]}-{volume.reset_id}" if volume.reset_id else volume.name[:63]
    return f"volumes/{cluster}/" + "_".join(filter(None, (volume.claim.replace("/", "_")[:180], name, lineage)))


def derive_password(bucket: Bucket, repository: str) -> str:
    """Return a repository's password, which opens no other backup. See docs/reference/formats.md."""
    return hmac.digest(bucket.key.secret, f"fairlead volume v1 {repository}".encode(), "sha256").hex()


class VolumeCatalog:
    """Reads and writes the records in one bucket, and caches their list."""

    def __init__(self, bucket: Bucket) -> None:
        self.bucket = bucket
        self._records: dict[str, VolumeRepository] = {}
        self._unreadable: set[str] = set()
        self._scanned_at: dict[str, float] = {}
        self._lock = asyncio.Lock()

    def list_cached(self, cluster: str) -> tuple[VolumeRepository, ...]:
        """Return a cluster's repositories as last read or written."""
        return tuple(record for path, record in self._records.items() if path.startswith(f"volumes/{cluster}/"))

    def list_all_cached(self) -> tuple[VolumeRepository, ...]:
        """Return the repositories of all clusters as last read or written."""
        return tuple(self._records.values())

    def list_unreadable(self, cluster: str) -> list[str]:
        """Return the repositories of a cluster whose records were invalid in the last scan."""
        return sorted(path for path in self._unreadable if path.startswith(f"volumes/{cluster}/"))

    async def scan(self, cluster: str, now: float) -> None:
        """List a cluster's repositories. Known records are read again every hour. A damaged one hides no other."""
        async with self._lock:
            paths = {
                f"volumes/{cluster}/{name}" for name in await self.bucket.files.list_directories(f"volumes/{cluster}")
            }
            cached = {record.path for record in self.list_cached(cluster)}
            is_due = not 0 <= now - self._scanned_at.get(cluster, -RESCAN_SECONDS) < RESCAN_SECONDS
            unreadable = set[str]()
            for path in sorted(paths | cached if is_due else paths ^ cached):
                before_read = self._records.get(path)  # a write during the read is newer
                try:
                    record = await self.read(path)
                    if self._records.get(path) is before_read:
                        self._records[path] = record
                except (Missing, Invalid) as error:
                    if self._records.get(path) is before_read:
                        self._records.pop(path, None)
                    if isinstance(error, Invalid):
                        unreadable.add(path)
                        if is_due:
                            _log.warning("cannot read the record of a volume's backups", error=error.message)
            self._unreadable = self._unreadable.difference(self.list_unreadable(cluster)) | unreadable
            if is_due:
                self._scanned_at[cluster] = now

    def expire_scan(self, cluster: str) -> None:
        """Make the next scan read all records of a cluster, which another copy of the controller may have changed."""
        self._scanned_at.pop(cluster, None)

    async def delete(self, path: str) -> None:
        """Delete a repository's record."""
        async with self._lock:
            await self.bucket.objects.delete(f"{path}/{RECORD_NAME}")
            self._records.pop(path, None)

    async def delete_copies(self, path: str) -> None:
        """Delete a whole repository from its node."""
        assert isinstance(self.bucket, NodeBucket)
        async with self._lock:
            await self.bucket.unencrypted.delete(f"{path}/deletion-check")  # Only the leader may delete.
            await self.bucket.files.delete_directory(path)
            self._records.pop(path, None)

    async def measure_room(self) -> float:
        """Return the bytes that new backups may use."""
        return await self.bucket.files.measure_room() if isinstance(self.bucket, NodeBucket) else inf

    async def read(self, path: str) -> VolumeRepository:
        """Return a repository's record from the bucket. Raises `Missing` or `Invalid`."""
        return _RECORD.validate_json(await read_bytes(self.bucket.objects, f"{path}/{RECORD_NAME}"))

    async def write(self, record: VolumeRepository) -> None:
        """Replace a repository's record. This can wait for the end of an outage, and must not block `scan`."""
        await write_bytes(self.bucket.objects, f"{record.path}/{RECORD_NAME}", _RECORD.dump_json(record))
        self._records[record.path] = record
