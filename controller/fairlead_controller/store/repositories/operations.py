"""Stores operations, which record the changes that users requested."""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from pydantic import TypeAdapter
from sqlmodel import and_, col, or_, select

from fairlead_controller.model.operation import (
    RECENT_OPERATIONS,
    AutomaticUndo,
    Operation,
    OperationKind,
    OperationState,
)
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import NodeRow, OperationRow
from fairlead_wire.util.storable_text import clean_text

_UNDO: TypeAdapter[AutomaticUndo | None] = TypeAdapter(AutomaticUndo | None)


class SqlOperations(Repository):
    """Stores running and finished operations."""

    def add(self, operation: Operation) -> None:
        self._session.add(_operation_to_row(operation))
        self._session.flush()

    def put(self, operation: Operation) -> None:
        self._put_row(_operation_to_row(operation))

    def get(self, operation_id: str) -> Operation | None:
        row = self._read_row(OperationRow, id=operation_id)
        return None if row is None else _row_to_operation(row)

    def get_by_request(self, request_id: str) -> Operation | None:
        row = self._session.exec(select(OperationRow).where(OperationRow.request_id == request_id)).first()
        return None if row is None or not request_id else _row_to_operation(row)

    def get_running(self, cluster: str) -> Operation | None:
        """Return the cluster's first running operation in the order of `list_running`, or None."""
        return next(iter(self.list_running(cluster)), None)

    def list_running(self, cluster: str) -> tuple[Operation, ...]:
        """Return the cluster's running operations: the apply or deletion first, then node operations, newest first."""
        rows = self._read_rows(OperationRow, ("-created_at",), cluster=cluster, state=OperationState.RUNNING.value)
        return tuple(map(_row_to_operation, sorted(rows, key=lambda row: row.node != "")))

    def get_newest_for_node(self, node: str) -> Operation | None:
        """Return the latest removal or replacement of a node with this name, or None."""
        query = select(OperationRow).where(OperationRow.node == node)
        row = self._session.exec(query.order_by(col(OperationRow.created_at).desc()).limit(1)).first()
        return None if row is None else _row_to_operation(row)

    def all(
        self,
        cluster: str = "",
        limit: int = RECENT_OPERATIONS,
        before: float = 0.0,
        last: str = "",
        among: Sequence[str] = (),
        state: str = "",
    ) -> tuple[Operation, ...]:
        """Return a page of operations, newest first.

        `before` and `last` are the creation time and ID of the previous page's last operation. A `before` of 0 selects
        the first page. `among` limits the result to those clusters.
        """
        query = select(OperationRow)
        if cluster:
            query = query.where(OperationRow.cluster == cluster)
        if among:
            query = query.where(col(OperationRow.cluster).in_(among))
        if state:
            query = query.where(OperationRow.state == state)
        if before:
            same_time = and_(col(OperationRow.created_at) == before, col(OperationRow.id) > last)
            earlier = col(OperationRow.created_at) < before
            query = query.where(or_(earlier, same_time) if last else earlier)
        ordered = query.order_by(col(OperationRow.created_at).desc(), col(OperationRow.id)).limit(limit)
        return tuple(map(_row_to_operation, self._session.exec(ordered)))

    def list_cluster_names(self) -> set[str]:
        """Return the names of the clusters that have operations, including deleted clusters."""
        return set(self._session.exec(select(OperationRow.cluster).distinct()))

    def list_nodes_with_failed_replacement(self) -> set[str]:
        """Return the names of the nodes that a failed operation was replacing with a node that still exists."""
        failed = select(OperationRow.node).where(OperationRow.state == OperationState.FAILED.value)
        return set(self._session.exec(failed.where(col(OperationRow.successor).in_(select(NodeRow.name)))))

    def remove_many(self, operation_ids: Iterable[str]) -> None:
        self._delete_by_id(OperationRow, operation_ids)


def _operation_to_row(operation: Operation) -> OperationRow:
    return OperationRow(
        id=operation.id,
        cluster=operation.cluster,
        kind=operation.kind.value,
        revision=operation.revision,
        state=operation.state.value,
        error=clean_text(operation.error),
        request_id=operation.request_id,
        cause_id=operation.cause_id,
        created_at=operation.created_at,
        ended_at=operation.ended_at,
        principal=operation.principal,
        node=operation.node,
        successor=operation.successor,
        undo_json=_UNDO.dump_json(operation.undo).decode(),
    )


def _row_to_operation(row: OperationRow) -> Operation:
    return Operation(
        row.id,
        row.cluster,
        OperationKind(row.kind),
        row.revision,
        OperationState(row.state),
        row.error,
        row.request_id,
        row.cause_id,
        row.created_at,
        row.ended_at,
        row.principal,
        row.node,
        row.successor,
        _UNDO.validate_json(row.undo_json),
    )
