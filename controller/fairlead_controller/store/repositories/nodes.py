"""Stores nodes, with the last-seen time and the session count of each."""

from __future__ import annotations

from collections.abc import Mapping

from sqlalchemy import bindparam
from sqlmodel import Session, col, delete, select

from fairlead_controller.model.node import Node, NodeRecovery
from fairlead_controller.store.repositories.base import (
    Repository,
    facts_from_json,
    facts_to_json,
    pairs_from_json,
    pairs_to_json,
)
from fairlead_controller.store.sqlite.table_cache import CachedTable, TableCacheView
from fairlead_controller.store.tables import NodeRow, PresenceRow
from fairlead_wire.errors import Exists

_SELECT_EPOCH = select(PresenceRow.epoch).where(PresenceRow.node_id == bindparam("node"))


class SqlNodes(Repository):
    """The SQL implementation of `port.NodeRepository`, with an in-memory cache."""

    def __init__(self, session: Session, cache_view: TableCacheView) -> None:
        super().__init__(session)
        self._nodes = CachedTable(cache_view, session, "node", _load_nodes)

    def get(self, node_id: str) -> Node | None:
        return self._nodes.get_values().get(node_id)

    def get_all_by_id(self) -> Mapping[str, Node]:
        """Return all nodes by ID."""
        return self._nodes.get_values()

    def get_by_name(self, name: str) -> Node | None:
        row = self._session.exec(select(NodeRow).where(NodeRow.name == name)).first()
        return None if row is None else _row_to_node(row)

    def get_by_token_and_key(self, token_id: str, key_digest: str) -> Node | None:
        query = select(NodeRow).where(NodeRow.key_digest == key_digest, NodeRow.token_id == token_id)
        row = self._session.exec(query).first()
        return None if row is None else _row_to_node(row)

    def all(self) -> tuple[Node, ...]:
        return self._nodes.get_sorted(lambda node: node.name)

    def put(self, node: Node) -> None:
        existing = self.get_by_name(node.name)
        if existing is not None and existing.id != node.id:
            raise Exists(f"A node named {node.name!r} already exists.", "Change the server's hostname.")
        nodes, row = self._nodes.prepare_write(), _node_to_row(node)
        self._put_row(row)
        nodes[node.id] = _row_to_node(row)

    def remove(self, node_id: str) -> None:
        nodes = self._nodes.prepare_write()
        self._session.exec(delete(PresenceRow).where(col(PresenceRow.node_id) == node_id))
        self._session.exec(delete(NodeRow).where(col(NodeRow.id) == node_id))
        nodes.pop(node_id, None)

    def get_last_seen(self) -> Mapping[str, float]:
        query = select(PresenceRow.node_id, PresenceRow.last_seen).where(PresenceRow.last_seen > 0)
        return dict(self._session.exec(query).all())

    def set_last_seen(self, last_seen: Mapping[str, float]) -> None:
        rows = [{"node_id": node_id, "epoch": 0, "last_seen": at} for node_id, at in last_seen.items()]
        self._upsert_rows(PresenceRow, rows, ("last_seen",))

    def increment_epoch(self, node_id: str) -> int:
        epoch: int = (self._session.connection().scalar(_SELECT_EPOCH, {"node": node_id}) or 0) + 1
        self._upsert_rows(PresenceRow, [{"node_id": node_id, "epoch": epoch, "last_seen": 0.0}], ("epoch",))
        return epoch


def _load_nodes(session: Session) -> dict[str, Node]:
    return {row.id: _row_to_node(row) for row in session.exec(select(NodeRow).order_by(col(NodeRow.name)))}


def _node_to_row(node: Node) -> NodeRow:
    return NodeRow(
        id=node.id,
        name=node.name,
        facts_json=facts_to_json(node.facts),
        labels_json=pairs_to_json(node.labels),
        wanted_cluster=node.wanted_cluster,
        enrolled_at=node.enrolled_at,
        certificate_ends=node.certificate_ends,
        key_digest=node.key_digest,
        token_id=node.token_id,
        revoked=node.revoked,
        leaves=node.leaves,
        drain_seconds=node.drain_seconds,
        recovery=node.recovery.value,
        lost=node.lost,
    )


def _row_to_node(row: NodeRow) -> Node:
    return Node(
        row.id,
        row.name,
        facts_from_json(row.facts_json),
        pairs_from_json(row.labels_json),
        row.wanted_cluster,
        row.enrolled_at,
        row.certificate_ends,
        row.key_digest,
        row.token_id,
        row.revoked,
        row.leaves,
        row.drain_seconds,
        NodeRecovery(row.recovery),
        row.lost,
    )
