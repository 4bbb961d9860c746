"""Stores the fleet record in a single row, and the controller addresses that each node has saved."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from functools import lru_cache

from pydantic import TypeAdapter
from sqlmodel import col, delete, select

from fairlead_controller.model.fleet import FleetAddresses, FleetRecord
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import FleetRow, NodeEndpointsRow

_ADDRESSES = TypeAdapter(FleetAddresses)
_ROW_ID = 1
_DELETE_BATCH_SIZE = 500


class SqlFleets(Repository):
    """Stores the single fleet record."""

    def get(self) -> FleetRecord | None:
        row = self._read_row(FleetRow, row=_ROW_ID)
        if row is None:
            return None
        return FleetRecord(
            row.id,
            row.generation,
            row.enrolment_endpoint,
            row.fleet_endpoint,
            row.created_at,
            row.restored_at,
            _parse_addresses(row.addresses_json),
            row.lineage,
        )

    def put(self, fleet: FleetRecord) -> None:
        self._put_row(
            FleetRow(
                row=_ROW_ID,
                id=fleet.id,
                generation=fleet.generation,
                enrolment_endpoint=fleet.enrolment_endpoint,
                fleet_endpoint=fleet.fleet_endpoint,
                created_at=fleet.created_at,
                restored_at=fleet.restored_at,
                lineage=fleet.lineage,
                addresses_json=_ADDRESSES.dump_json(fleet.addresses, exclude_defaults=True).decode(),
            )
        )

    def get_node_endpoints(self) -> dict[str, tuple[str, ...]]:
        """Return the controller addresses that each agent last reported as saved, by node ID."""
        rows = self._session.exec(select(NodeEndpointsRow.node_id, NodeEndpointsRow.addresses))
        return {node_id: tuple(addresses.split()) for node_id, addresses in rows}

    def put_node_endpoints(self, addresses: Mapping[str, Sequence[str]]) -> None:
        rows = ({"node_id": node_id, "addresses": " ".join(saved)} for node_id, saved in addresses.items())
        self._upsert_rows(NodeEndpointsRow, rows, ("addresses",))

    def remove_node_endpoints(self, node_ids: Iterable[str]) -> None:
        remaining = list(node_ids)
        for start in range(0, len(remaining), _DELETE_BATCH_SIZE):
            batch = remaining[start : start + _DELETE_BATCH_SIZE]
            self._session.exec(delete(NodeEndpointsRow).where(col(NodeEndpointsRow.node_id).in_(batch)))


@lru_cache(maxsize=4)
def _parse_addresses(text: str) -> FleetAddresses:
    return _ADDRESSES.validate_json(text or "{}")
