"""Stores the operations on volumes."""

from __future__ import annotations

from pydantic import TypeAdapter
from sqlmodel import col, delete

from fairlead_controller.model.backups.volumes import (
    VolumeOperation,
)
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import VolumeOperationRow

_OPERATION = TypeAdapter(VolumeOperation)


class SqlVolumeOperations(Repository):
    """Stores the operations on volumes. `all` returns the oldest first."""

    def get(self, operation_id: str) -> VolumeOperation | None:
        row = self._read_row(VolumeOperationRow, id=operation_id)
        return None if row is None else _OPERATION.validate_json(row.operation_json)

    def all(self, cluster: str) -> tuple[VolumeOperation, ...]:
        operations = (
            _OPERATION.validate_json(row.operation_json) for row in self._read_rows(VolumeOperationRow, cluster=cluster)
        )
        return tuple(sorted(operations, key=lambda operation: operation.created_at))

    def list_changing_nodes(self, cluster: str) -> frozenset[str]:
        """Return the names of the nodes on which a volume of the cluster is being restored or moved."""
        rows = self._read_rows(VolumeOperationRow, cluster=cluster, changes_volume=True)
        return frozenset(node for row in rows for node in _OPERATION.validate_json(row.operation_json).nodes)

    def put(self, operation: VolumeOperation) -> None:
        text = _OPERATION.dump_json(operation).decode()
        self._put_row(
            VolumeOperationRow(
                id=operation.id, cluster=operation.cluster, changes_volume=operation.changes_volume, operation_json=text
            )
        )

    def remove(self, operation_id: str) -> None:
        self._session.exec(delete(VolumeOperationRow).where(col(VolumeOperationRow.id) == operation_id))
