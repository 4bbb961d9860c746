"""Stores the servers that wait for approval to enroll, and those that were rejected."""

from __future__ import annotations

from sqlmodel import col, delete, select

from fairlead_controller.model.pending_node import WaitingServer
from fairlead_controller.store.repositories.base import Repository, facts_from_json, facts_to_json
from fairlead_controller.store.tables import WaitingServerRow


class SqlWaitingServers(Repository):
    """Stores the servers that wait for approval to enroll, and those that were rejected."""

    def get(self, key_digest: str) -> WaitingServer | None:
        row = self._session.get(WaitingServerRow, key_digest)
        return None if row is None else _row_to_server(row)

    def all(self) -> tuple[WaitingServer, ...]:
        """Return all waiting and rejected servers, longest waiting first."""
        query = select(WaitingServerRow).order_by(col(WaitingServerRow.since), col(WaitingServerRow.key_digest))
        return tuple(map(_row_to_server, self._session.exec(query)))

    def put(self, server: WaitingServer) -> None:
        self._put_row(
            WaitingServerRow(
                key_digest=server.key_digest,
                token_id=server.token_id,
                facts_json=facts_to_json(server.facts),
                since=server.since,
                asked_at=server.asked_at,
                accepted_at=server.accepted_at,
                refused_at=server.refused_at,
            )
        )

    def remove(self, key_digest: str) -> None:
        self._session.exec(delete(WaitingServerRow).where(col(WaitingServerRow.key_digest) == key_digest))

    def prune(self, before: float) -> int:
        """Delete the servers whose last request was before that time, and return their number."""
        statement = delete(WaitingServerRow).where(col(WaitingServerRow.asked_at) < before)
        return int(self._session.exec(statement).rowcount)


def _row_to_server(row: WaitingServerRow) -> WaitingServer:
    return WaitingServer(
        row.key_digest,
        row.token_id,
        facts_from_json(row.facts_json),
        row.since,
        row.asked_at,
        row.accepted_at,
        row.refused_at,
    )
