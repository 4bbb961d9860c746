"""Stores the event log, in which each event can refer to the event that caused it."""

from __future__ import annotations

from collections.abc import Collection, Iterable
from dataclasses import replace
from typing import Any

from sqlmodel import col, func, select

from fairlead_controller.model.event import ALL_EVENTS, Event, EventFilter
from fairlead_controller.store.bulk import BulkInsert
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import EventRow, NodeRow
from fairlead_wire.util.storable_text import clean_key, clean_text

_INSERT = BulkInsert(EventRow, ("at", "kind", "message", "cluster", "node", "component", "cause_id", "principal"))


class SqlEvents(Repository):
    """Stores the event log."""

    def append(self, event: Event, at: float) -> Event:
        """Append an event and return it with its ID and time set."""
        return replace(event, id=self.append_many([event], at)[0], at=at)

    def append_many(self, events: Iterable[Event], at: float) -> list[int]:
        """Append events in order and return their IDs."""
        rows = [_event_to_row(event, at) for event in events]
        return _INSERT.execute_returning_ids(self._session.connection(), rows)

    def list_page(
        self, cluster: str = "", node: str = "", limit: int = 100, before_id: int = 0, only: EventFilter = ALL_EVENTS
    ) -> tuple[Event, ...]:
        """Return the newest `limit` matching events, oldest first. A nonzero `before_id` selects older events only."""
        query = _select_events(cluster, node, only)
        if before_id:
            query = query.where(col(EventRow.id) < before_id)
        rows = self._session.exec(query.order_by(col(EventRow.id).desc()).limit(limit)).all()
        return tuple(map(_row_to_event, reversed(rows)))

    def list_after(
        self, event_id: int, cluster: str = "", node: str = "", limit: int = 500, only: EventFilter = ALL_EVENTS
    ) -> tuple[Event, ...]:
        query = _select_events(cluster, node, only).where(col(EventRow.id) > event_id)
        return tuple(map(_row_to_event, self._session.exec(query.order_by(col(EventRow.id)).limit(limit))))

    def list_for_component(self, node: str, component: str, limit: int = 200) -> tuple[Event, ...]:
        """Return the newest events about a component on a node or about the node itself, newest first."""
        query = _select_events("", node).where(col(EventRow.component).in_(("", component)))
        return tuple(map(_row_to_event, self._session.exec(query.order_by(col(EventRow.id).desc()).limit(limit))))

    def get(self, event_id: int) -> Event | None:
        row = self._session.get(EventRow, event_id)
        return None if row is None else _row_to_event(row)

    def get_newest_id(self) -> int:
        return self._session.exec(select(func.max(EventRow.id))).first() or 0

    def list_newest_ids_of_nodes(self, kind: str) -> list[int]:
        """Return the ID of each enrolled node's newest event of this kind."""
        is_match = (col(EventRow.kind) == kind) & col(EventRow.node).in_(select(NodeRow.name))
        query = select(func.max(EventRow.id)).where(is_match).group_by(EventRow.node)
        return [event_id for event_id in self._session.exec(query) if event_id]

    def prune(self, before: float, max_count: int, kept_ids: Collection[int] = ()) -> int:
        """Delete the events from before that time or beyond the newest `max_count`, and return their number."""
        return self._prune_log(EventRow, before, max_count, col(EventRow.id).not_in(kept_ids))


def _select_events(cluster: str, node: str, only: EventFilter = ALL_EVENTS) -> Any:
    """Return the query for the events that match the cluster, node and filter. Empty values match everything."""
    query = select(EventRow)
    if only.clusters:
        query = query.where(col(EventRow.cluster).in_(only.clusters))
    if only.kinds:
        query = query.where(col(EventRow.kind).in_(only.kinds))
    if only.except_kinds:
        query = query.where(col(EventRow.kind).not_in(only.except_kinds))
    if cluster:
        query = query.where(EventRow.cluster == cluster)
    return query.where(EventRow.node == node) if node else query


def _event_to_row(event: Event, at: float) -> tuple[Any, ...]:
    """Return the values for `_INSERT`. The text is cleaned, because it can quote errors of any other program."""
    return (
        at,
        event.kind,
        clean_text(event.message),
        clean_key(event.cluster),
        clean_key(event.node),
        clean_text(event.component),
        event.cause_id,
        clean_text(event.principal),
    )


def _row_to_event(row: EventRow) -> Event:
    return Event(
        row.kind,
        row.message,
        row.cluster,
        row.node,
        row.component,
        row.cause_id,
        row.principal,
        row.id or 0,
        row.at,
    )
