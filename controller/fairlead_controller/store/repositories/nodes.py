"""Stores nodes, with the last-seen time and the session count of each, and the records of forgotten nodes."""

from __future__ import annotations

import json
from collections.abc import Iterable, Mapping, Sequence
from types import SimpleNamespace
from typing import Any

from sqlalchemy import bindparam
from sqlmodel import Session, col, delete, select

from fairlead_controller.model.node import ForgottenNode, Node, NodeRecovery
from fairlead_controller.store.bulk import BulkInsert
from fairlead_controller.store.repositories.base import (
    Repository,
    facts_from_json,
    facts_to_json,
    pairs_from_json,
    pairs_to_json,
)
from fairlead_controller.store.table_cache import CachedTable, TableCacheView
from fairlead_controller.store.tables import NodeRow, PresenceRow, RemovedNodeRow
from fairlead_wire.errors import Exists

MAX_FORGOTTEN_NODES = 1000
_UPDATE_COLUMNS = tuple(name for name in NodeRow.model_fields if name != "id")
_UPSERT = BulkInsert(NodeRow, ("id", *_UPDATE_COLUMNS), _UPDATE_COLUMNS)
_SET_LAST_SEEN = BulkInsert(PresenceRow, ("node_id", "epoch", "last_seen"), ("last_seen",))
_SET_PRESENCE = BulkInsert(PresenceRow, ("node_id", "epoch", "last_seen"), ("epoch", "last_seen"))
_SELECT_EPOCHS = select(PresenceRow.node_id, PresenceRow.epoch).where(
    col(PresenceRow.node_id).in_(bindparam("nodes", expanding=True))
)
_SELECT_NAME_OWNERS = select(NodeRow.name, NodeRow.id).where(col(NodeRow.name).in_(bindparam("names", expanding=True)))


class SqlNodes(Repository):
    """Stores the enrolled nodes, with their last-seen times and session epochs. Reads use an in-memory cache."""

    def __init__(self, session: Session, cache_view: TableCacheView) -> None:
        super().__init__(session)
        self._nodes = CachedTable(cache_view, session, "node", _load_nodes)

    def get(self, node_id: str) -> Node | None:
        return self._nodes.get_values().get(node_id)

    def get_all_by_id(self) -> Mapping[str, Node]:
        """Return all nodes by ID."""
        return self._nodes.get_values()

    def get_by_name(self, name: str) -> Node | None:
        row = self._read_row(NodeRow, name=name)
        return None if row is None else _row_to_node(row)

    def get_by_token_and_key(self, token_id: str, key_digest: str) -> Node | None:
        """Return the node that enrolled with this join token and key, or None."""
        query = select(NodeRow).where(NodeRow.key_digest == key_digest, NodeRow.token_id == token_id)
        row = self._session.connection().execute(query).first()
        return None if row is None else _row_to_node(row)

    def all(self) -> tuple[Node, ...]:
        """Return all nodes, sorted by name."""
        return self._nodes.get_sorted(lambda node: node.name)

    def put(self, node: Node) -> None:
        self.put_many([node])

    def put_many(self, nodes: Iterable[Node]) -> None:
        newest = {node.id: node for node in nodes}
        if not newest:
            return
        self._check_names_are_free(newest.values())
        cached = self._nodes.prepare_write()
        rows = [_node_to_row(node) for node in newest.values()]
        _UPSERT.execute(self._session.connection(), [[getattr(row, name) for name in _UPSERT.columns] for row in rows])
        cached.update((row.id, _row_to_node(row)) for row in rows)

    def remove(self, node_id: str) -> None:
        """Delete a node with its last-seen time and session epoch. The node must not have a claim."""
        nodes = self._nodes.prepare_write()
        self._session.exec(delete(PresenceRow).where(col(PresenceRow.node_id) == node_id))
        self._session.exec(delete(NodeRow).where(col(NodeRow.id) == node_id))
        nodes.pop(node_id, None)

    def add_forgotten(self, node: ForgottenNode) -> None:
        """Record that a node was forgotten. The oldest records beyond a limit are deleted."""
        # Older records are deleted first, so that a wrong clock cannot displace the new one.
        obsolete = [node.id, *(old.id for old in self.list_forgotten()[MAX_FORGOTTEN_NODES - 1 :])]
        self._session.exec(delete(RemovedNodeRow).where(col(RemovedNodeRow.id).in_(obsolete)))
        self._session.add(
            RemovedNodeRow(id=node.id, name=node.name, cluster=node.cluster, removed_at=node.forgotten_at)
        )
        self._session.flush()

    def is_forgotten(self, node_id: str) -> bool:
        return self._read_row(RemovedNodeRow, id=node_id) is not None

    def list_forgotten(self) -> tuple[ForgottenNode, ...]:
        """Return the forgotten nodes, newest first."""
        rows = self._session.connection().execute(
            select(RemovedNodeRow).order_by(col(RemovedNodeRow.removed_at).desc())
        )
        return tuple(ForgottenNode(row.id, row.name, row.cluster, row.removed_at) for row in rows)

    def get_last_seen(self) -> Mapping[str, float]:
        query = select(PresenceRow.node_id, PresenceRow.last_seen).where(PresenceRow.last_seen > 0)
        return dict(self._session.exec(query).all())

    def set_last_seen(self, last_seen: Mapping[str, float]) -> None:
        _SET_LAST_SEEN.execute(self._session.connection(), [(node_id, 0, at) for node_id, at in last_seen.items()])

    def start_sessions(self, node_ids: Sequence[str], at: float) -> list[int]:
        """Mark the nodes as seen, and return a new session number for each entry. A node's numbers start at 1."""
        connection = self._session.connection()
        epochs = []
        newest: dict[str, int] = dict(connection.execute(_SELECT_EPOCHS, {"nodes": list(node_ids)}).all())
        for node_id in node_ids:
            newest[node_id] = newest.get(node_id, 0) + 1
            epochs.append(newest[node_id])
        _SET_PRESENCE.execute(connection, [(node_id, epoch, at) for node_id, epoch in newest.items()])
        return epochs

    def _check_names_are_free(self, nodes: Iterable[Node]) -> None:
        """Raise `Exists` if a new or renamed node has the name of another node."""
        cached = self._nodes.get_values()
        renamed = [node for node in nodes if node.id not in cached or cached[node.id].name != node.name]
        if not renamed:
            return
        rows = self._session.connection().execute(_SELECT_NAME_OWNERS, {"names": [node.name for node in renamed]})
        owners: dict[str, str] = dict(rows.all())
        for node in renamed:
            if owners.setdefault(node.name, node.id) != node.id:
                raise Exists(f"A node named {node.name!r} already exists.", "Change the server's hostname.")


def _load_nodes(session: Session) -> dict[str, Node]:
    rows = session.connection().execute(select(NodeRow).order_by(col(NodeRow.name))).all()
    return {row.id: _row_to_node(row) for row in rows}


def _node_to_row(node: Node) -> SimpleNamespace:
    """Return the columns of a `NodeRow`. Creating the row object itself would take several times as long."""
    return SimpleNamespace(
        id=node.id,
        name=node.name,
        facts_json=facts_to_json(node.facts, pending_disks=dict(node.pending_disks)),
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


def _row_to_node(row: Any) -> Node:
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
        tuple(json.loads(row.facts_json).get("pending_disks", {}).items()),
    )
