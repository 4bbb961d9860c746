"""Stores the agents' latest observations, so that a restarted controller knows the state of its nodes.

Reason codes are not stored. They only refine advice about connected nodes, and agents resend them in every session.
The logs of hooks are not stored either, because they can contain passwords.
"""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterable, Mapping
from typing import Any

from sqlalchemy import bindparam, select
from sqlmodel import col, delete

from fairlead_controller.store.bulk import BulkInsert
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import ObservationRow, Row
from fairlead_wire.protocol.assignment import Observation, Subject
from fairlead_wire.protocol.task import TaskState

_UPDATE_COLUMNS = ("hash", "state", "message", "restarts", "sequence", "observed_ms", "expires_at")
_UPSERT = BulkInsert(ObservationRow, ("node_id", "subject", "name", *_UPDATE_COLUMNS), _UPDATE_COLUMNS)
_SELECT_BY_NODES = (
    select(*(Row.metadata.tables["observation"].columns[name] for name in _UPSERT.columns))
    .where(col(ObservationRow.node_id).in_(bindparam("nodes", expanding=True)))
    .order_by(col(ObservationRow.node_id), col(ObservationRow.subject), col(ObservationRow.name))
)


class SqlObservations(Repository):
    """Stores the latest observations of each node."""

    def list_for_node(self, node_id: str) -> tuple[Observation, ...]:
        return tuple(self.list_for_nodes([node_id])[node_id])

    def list_for_nodes(self, node_ids: Collection[str]) -> dict[str, list[Observation]]:
        observations: dict[str, list[Observation]] = {node_id: [] for node_id in node_ids}
        if observations:
            for row in self._session.connection().execute(_SELECT_BY_NODES, {"nodes": list(observations)}).all():
                observations[row[0]].append(_row_to_observation(row))
        return observations

    def put(self, node_id: str, observations: Iterable[Observation]) -> None:
        """Store a node's status reports, keeping only the newest one for each item, such as a container."""
        self.put_many({node_id: observations})

    def put_many(self, by_node: Mapping[str, Iterable[Observation]]) -> None:
        newest = {
            (node_id, observation.subject, observation.name): _observation_to_row(node_id, observation)
            for node_id, observations in by_node.items()
            for observation in observations
        }
        _UPSERT.execute(self._session.connection(), list(newest.values()))

    def clear(self, node_id: str) -> None:
        """Delete all stored status reports of a node."""
        self.clear_many([node_id])

    def clear_many(self, node_ids: Collection[str]) -> None:
        if node_ids:
            self._session.connection().execute(delete(ObservationRow).where(col(ObservationRow.node_id).in_(node_ids)))


def _observation_to_row(node_id: str, observation: Observation) -> tuple[Any, ...]:
    """Return the values for `_UPSERT`."""
    return (
        node_id,
        int(observation.subject),
        observation.name,
        observation.hash,
        int(observation.state),
        observation.message,
        observation.restarts,
        observation.sequence,
        observation.observed_ms,
        observation.expires_at,
    )


def _row_to_observation(row: Any) -> Observation:
    """Convert a selected row to an observation. Names and hashes are interned, because most nodes share them."""
    _, subject, name, digest, state, message, restarts, sequence, observed_ms, expires_at = row
    return Observation(
        Subject(subject),
        sys.intern(name),
        sys.intern(digest),
        TaskState(state),
        message,
        restarts,
        sequence,
        observed_ms,
        expires_at=expires_at,
    )
