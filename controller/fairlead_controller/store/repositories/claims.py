"""Stores claims, which assign each node to at most one cluster."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from typing import Any

from sqlmodel import Session, col, delete, select

from fairlead_controller.model.node import Claim, EtcdBootstrap, NodeRole
from fairlead_controller.store.bulk import BulkInsert
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.table_cache import CachedTable, TableCacheView
from fairlead_controller.store.tables import ClaimRow
from fairlead_wire.errors import Refused

_UPDATE_COLUMNS = ("cluster", "role", "range_index", "born_with", "joined")
_UPSERT = BulkInsert(ClaimRow, ("node_id", *_UPDATE_COLUMNS), _UPDATE_COLUMNS)


class SqlClaims(Repository):
    """Stores claims, each of which assigns one node to a cluster. Reads use an in-memory cache."""

    def __init__(self, session: Session, cache_view: TableCacheView) -> None:
        super().__init__(session)
        self._claims = CachedTable(cache_view, session, "claim", _load_claims)

    def get(self, node_id: str) -> Claim | None:
        return self._claims.get_values().get(node_id)

    def all(self) -> tuple[Claim, ...]:
        return self._claims.get_sorted(lambda claim: (claim.cluster, claim.range_index))

    def add(self, claim: Claim) -> None:
        """Store a claim. Raises `Refused` if the node is in another cluster or another node has its pod CIDR."""
        self.add_many([claim])

    def add_many(self, claims: Iterable[Claim]) -> None:
        added: dict[str, Claim] = {}
        for claim in claims:
            existing = added.get(claim.node_id) or self.get(claim.node_id)
            if existing is not None and existing.cluster != claim.cluster:
                raise Refused(
                    f"Node {claim.node_id} is already in cluster {existing.cluster!r}.",
                    "Remove the node from that cluster first. A node can be in only one cluster.",
                )
            added[claim.node_id] = claim
        if added:
            cached = self._claims.prepare_write()
            _UPSERT.execute(self._session.connection(), [_claim_to_row(claim) for claim in added.values()])
            cached.update(added)

    def remove(self, node_id: str) -> None:
        self.remove_many([node_id])

    def remove_many(self, node_ids: Collection[str]) -> None:
        if node_ids:
            cached = self._claims.prepare_write()
            self._session.connection().execute(delete(ClaimRow).where(col(ClaimRow.node_id).in_(node_ids)))
            for node_id in node_ids:
                cached.pop(node_id, None)


def _load_claims(session: Session) -> dict[str, Claim]:
    return {row.node_id: _row_to_claim(row) for row in session.connection().execute(select(ClaimRow)).all()}


def _claim_to_row(claim: Claim) -> tuple[Any, ...]:
    """Return the values for `_UPSERT`."""
    return claim.node_id, claim.cluster, claim.role.value, claim.range_index, claim.birth.members, claim.birth.joined


def _row_to_claim(row: Any) -> Claim:
    bootstrap = EtcdBootstrap(row.born_with, row.joined)
    return Claim(row.node_id, row.cluster, NodeRole(row.role), row.range_index, bootstrap)
