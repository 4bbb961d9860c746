"""Stores certificate authorities (CAs) with their private keys encrypted."""

from __future__ import annotations

from sqlmodel import Session, col, delete

from fairlead_controller.model.fleet import FLEET, CaRecord
from fairlead_controller.store.encryption import ValueCipher
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import CaRow
from fairlead_wire.errors import Refused


class SqlCas(Repository):
    """Stores certificate authorities (CAs) and signing keys by scope and name. A scope is the fleet or a cluster."""

    def __init__(self, session: Session, cipher: ValueCipher) -> None:
        super().__init__(session)
        self._cipher = cipher

    def get(self, scope: str, name: str) -> CaRecord | None:
        row = self._read_row(CaRow, scope=scope, name=name)
        return None if row is None else self._decrypt_row(row)

    def list_scope(self, scope: str) -> tuple[CaRecord, ...]:
        """Return all CAs and keys of a scope, sorted by name."""
        rows = self._read_rows(CaRow, ("name",), scope=scope)
        return tuple(map(self._decrypt_row, rows))

    def _decrypt_row(self, row: CaRow) -> CaRecord:
        key = self._cipher.decrypt(row.sealed_key, _format_owner(row.scope, row.name))
        return CaRecord(row.scope, row.name, row.certificate, key)

    def put(self, ca: CaRecord) -> None:
        scope = ca.scope
        name = ca.name
        encrypted_key = self._cipher.encrypt(ca.key, _format_owner(scope, name))
        self._put_row(CaRow(scope=scope, name=name, certificate=ca.certificate, sealed_key=encrypted_key))

    def remove(self, scope: str, name: str) -> None:
        """Delete one CA or key, if it exists."""
        self._session.exec(delete(CaRow).where(col(CaRow.scope) == scope, col(CaRow.name) == name))

    def remove_scope(self, scope: str) -> None:
        """Delete all CAs of a cluster. Raises `Refused` for the fleet's scope, whose CA is needed for all renewals."""
        if scope == FLEET:
            raise Refused("The fleet's certificate authority cannot be deleted.", "Specify the name of a cluster.")
        self._session.exec(delete(CaRow).where(col(CaRow.scope) == scope))


def _format_owner(scope: str, name: str) -> str:
    """Return the row name to which the encrypted key is bound."""
    return f"authority/{scope}/{name}"
