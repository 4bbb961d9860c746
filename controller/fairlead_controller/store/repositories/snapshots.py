"""Stores the records of etcd snapshots."""

from __future__ import annotations

from pydantic import TypeAdapter
from sqlmodel import col, delete

from fairlead_controller.model.backups.snapshot import SnapshotRecord
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import SnapshotRow

_RECORD = TypeAdapter(SnapshotRecord)


class SqlSnapshots(Repository):
    """Stores the records of etcd snapshots. Only `list_deleted` returns records that are marked as deleted."""

    def get(self, name: str) -> SnapshotRecord | None:
        row = self._read_row(SnapshotRow, name=name)
        record = None if row is None else _RECORD.validate_json(row.record_json)
        return None if record is None or record.is_deleted else record

    def all(self, cluster: str = "") -> tuple[SnapshotRecord, ...]:
        """Return the snapshots of one cluster, or of all clusters, newest first."""
        return tuple(record for record in self._list_records(cluster) if not record.is_deleted)

    def list_deleted(self, cluster: str = "") -> tuple[SnapshotRecord, ...]:
        """Return the deleted snapshots that still have copies, of one cluster or of all clusters."""
        return tuple(record for record in self._list_records(cluster) if record.is_deleted)

    def _list_records(self, cluster: str) -> tuple[SnapshotRecord, ...]:
        rows = self._read_rows(SnapshotRow, ("-created_at", "-name"), **({"cluster": cluster} if cluster else {}))
        return tuple(_RECORD.validate_json(row.record_json) for row in rows)

    def put(self, record: SnapshotRecord) -> None:
        text = _RECORD.dump_json(record).decode()
        self._put_row(
            SnapshotRow(name=record.name, cluster=record.cluster, created_at=record.created_at, record_json=text)
        )

    def remove(self, name: str) -> None:
        self._session.exec(delete(SnapshotRow).where(col(SnapshotRow.name) == name))
