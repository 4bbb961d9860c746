"""Stores the started moves, with their time and operation."""

from __future__ import annotations

import json
from collections.abc import Iterable
from typing import Any

from sqlmodel import col, select

from fairlead_controller.model.move import Move, MoveAction
from fairlead_controller.model.operation import OperationState
from fairlead_controller.store.bulk import BulkInsert
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import MoveRow, OperationRow
from fairlead_wire.protocol.task import to_canonical_json

_INSERT = BulkInsert(
    MoveRow,
    (
        *("operation_id", "cluster", "at", "action", "node_id", "node", "component"),
        *("from_hash", "to_hash", "outage", "waits_for", "details_json"),
    ),
)


class SqlMoves(Repository):
    """Stores the planned changes on nodes (moves) that each cluster operation started."""

    def record(self, cluster: str, operation_id: str, moves: Iterable[Move], at: float) -> None:
        """Store the planned changes on nodes that an operation started at Unix time `at`."""
        _INSERT.execute(self._session.connection(), [_move_to_row(cluster, operation_id, move, at) for move in moves])

    def list_for_operation(self, operation_id: str) -> tuple[Move, ...]:
        query = select(MoveRow).where(MoveRow.operation_id == operation_id).order_by(col(MoveRow.id))
        return tuple(map(_row_to_move, self._session.exec(query)))

    def prune(self, before: float, max_count: int) -> int:
        """Delete the moves from before that time or beyond the newest `max_count`, and return their number.

        The moves of running operations stay.
        """
        running = select(OperationRow.id).where(OperationRow.state == OperationState.RUNNING.value)
        return self._prune_log(MoveRow, before, max_count, col(MoveRow.operation_id).not_in(running))


def _move_to_row(cluster: str, operation_id: str, move: Move, at: float) -> tuple[Any, ...]:
    """Return the values for `_INSERT`."""
    return (
        *(operation_id, cluster, at, move.action.value, move.node_id, move.node, move.component),
        *(move.from_hash, move.to_hash, move.outage, move.waits_for, to_canonical_json(list(move.details))),
    )


def _row_to_move(row: MoveRow) -> Move:
    return Move(
        MoveAction(row.action),
        row.node_id,
        row.node,
        row.component,
        row.from_hash,
        row.to_hash,
        row.outage,
        row.waits_for,
        tuple(json.loads(row.details_json)),
    )
