"""Stores the latest fleet CA rotation in a single row, and the certificate holders that it tracks."""

from __future__ import annotations

from collections.abc import Iterable

from pydantic import TypeAdapter
from sqlmodel import col, delete, select

from fairlead_controller.model.security.fleet_ca import CaHolder, FleetCaRotation
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import CaHolderRow, FleetCaRotationRow

_ROTATION = TypeAdapter(FleetCaRotation)
_ROW_ID = 1
_DELETE_BATCH_SIZE = 500


class SqlFleetCa(Repository):
    """Stores the latest fleet CA rotation, and the nodes and users that it tracks."""

    def get_rotation(self) -> FleetCaRotation | None:
        row = self._session.get(FleetCaRotationRow, _ROW_ID)
        return None if row is None else _ROTATION.validate_json(row.rotation_json)

    def put_rotation(self, rotation: FleetCaRotation) -> None:
        self._put_row(FleetCaRotationRow(row=_ROW_ID, rotation_json=_ROTATION.dump_json(rotation).decode()))

    def get_holder(self, name: str) -> CaHolder | None:
        return self._select_holders(name).get(name)

    def get_holders(self) -> dict[str, CaHolder]:
        return self._select_holders()

    def _select_holders(self, name: str = "") -> dict[str, CaHolder]:
        """Read columns instead of row objects, which the session would cache across `put_holders`."""
        query = select(CaHolderRow.name, CaHolderRow.issuer_id, CaHolderRow.trusted_ids)
        rows = self._session.exec(query.where(CaHolderRow.name == name) if name else query)
        return {key: CaHolder(key, issuer_id, tuple(trusted_ids.split())) for key, issuer_id, trusted_ids in rows}

    def put_holders(self, holders: Iterable[CaHolder]) -> None:
        rows = ({**vars(holder), "trusted_ids": " ".join(holder.trusted_ids)} for holder in holders)
        self._upsert_rows(CaHolderRow, rows, ("issuer_id", "trusted_ids"))

    def remove_holders(self, names: Iterable[str]) -> None:
        remaining = list(names)
        for start in range(0, len(remaining), _DELETE_BATCH_SIZE):
            batch = remaining[start : start + _DELETE_BATCH_SIZE]
            self._session.exec(delete(CaHolderRow).where(col(CaHolderRow.name).in_(batch)))
