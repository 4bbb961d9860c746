"""Stores the agents' latest observations, so that a restarted controller knows the state of its nodes.

Reason codes are not stored. They only refine advice about connected nodes, and agents resend them in every session.
"""

from __future__ import annotations

import sys
from collections.abc import Iterable
from typing import Any

from sqlalchemy import bindparam
from sqlmodel import col, delete, select

from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import ObservationRow
from fairlead_wire.protocol.assignment import Observation, Subject
from fairlead_wire.protocol.task import TaskState

_UPDATE_COLUMNS = ("hash", "state", "message", "restarts", "sequence", "observed_ms", "expires_at")
_SELECT_BY_NODE = (
    select(ObservationRow)
    .where(ObservationRow.node_id == bindparam("node"))
    .order_by(col(ObservationRow.subject), col(ObservationRow.name))
)


class SqlObservations(Repository):
    """The SQL implementation of `port.ObservationRepository`."""

    def list_for_node(self, node_id: str) -> tuple[Observation, ...]:
        return tuple(
            map(_row_to_observation, self._session.connection().execute(_SELECT_BY_NODE, {"node": node_id}).all())
        )

    def put(self, node_id: str, observations: Iterable[Observation]) -> None:
        newest = {observation.identity: observation for observation in observations}
        self._upsert_rows(
            ObservationRow,
            [_observation_to_row(node_id, observation) for observation in newest.values()],
            _UPDATE_COLUMNS,
        )

    def clear(self, node_id: str) -> None:
        self._session.exec(delete(ObservationRow).where(col(ObservationRow.node_id) == node_id))


def _observation_to_row(node_id: str, observation: Observation) -> dict[str, Any]:
    return {
        "node_id": node_id,
        "subject": int(observation.subject),
        "name": observation.name,
        "hash": observation.hash,
        "state": int(observation.state),
        "message": observation.message,
        "restarts": observation.restarts,
        "sequence": observation.sequence,
        "observed_ms": observation.observed_ms,
        "expires_at": observation.expires_at,
    }


def _row_to_observation(row: Any) -> Observation:
    """Convert a row of plain columns to an observation.

    Names and hashes are interned, because most nodes share them.
    """
    return Observation(
        Subject(row.subject),
        sys.intern(row.name),
        sys.intern(row.hash),
        TaskState(row.state),
        row.message,
        row.restarts,
        row.sequence,
        row.observed_ms,
        expires_at=row.expires_at,
    )
