"""Stores the audit log. Lines are appended and never changed or deleted.

Anyone who can write to the database can also recompute the hashes or delete the newest lines. The end of the hash chain
is therefore stored encrypted. Each new line links to that end rather than to the table's last row, so a break in the
chain stays visible.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from typing import Any

from sqlmodel import Session, col, func, select

from fairlead_controller.store.bulk import BulkInsert
from fairlead_controller.store.encryption import ValueCipher
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.repositories.packed_audit_lines import unpack_line
from fairlead_controller.store.tables import AuditEndRow, AuditRow
from fairlead_wire.errors import Refused
from fairlead_wire.security.audit_chain import AuditLine, link_line
from fairlead_wire.util.storable_text import clean_key

_CHAIN_END_OWNER = "audit-end"
# Each change by a user appends two lines, so these statements avoid ORM objects and their extra queries.
_INSERT_LINE = BulkInsert(AuditRow, tuple(AuditRow.model_fields))
_UPSERT_END = BulkInsert(AuditEndRow, ("id", "sealed"), ("sealed",))
_SELECT_ENDS = select(
    select(AuditEndRow.sealed).where(AuditEndRow.id == 1).scalar_subquery(),
    select(func.max(AuditRow.number)).scalar_subquery(),
)


class SqlAudit(Repository):
    """The SQL implementation of `port.AuditRepository`."""

    def __init__(self, session: Session, cipher: ValueCipher) -> None:
        super().__init__(session)
        self._cipher = cipher

    def append(self, line: AuditLine, at: float) -> None:
        chain_end, highest_number = self._read_ends()
        time = datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")
        previous = replace(chain_end, number=max(chain_end.number, highest_number))
        linked = link_line(replace(_clean_line(line), time=time), previous)
        encrypted_end = self._cipher.encrypt(f"{linked.number} {linked.hash}".encode(), _CHAIN_END_OWNER)
        _INSERT_LINE.execute(self._session.connection(), [[getattr(linked, name) for name in _INSERT_LINE.columns]])
        _UPSERT_END.execute(self._session.connection(), [(1, encrypted_end)])

    def list_page(self, principal: str = "", limit: int = 100, before: int = 0) -> tuple[AuditLine, ...]:
        query = (
            _select_by_principal(principal).where(col(AuditRow.number) < before)
            if before
            else _select_by_principal(principal)
        )
        return self._fetch_lines(query.order_by(col(AuditRow.number).desc()).limit(limit))[::-1]

    def list_after(self, number: int, principal: str = "", limit: int = 500) -> tuple[AuditLine, ...]:
        query = _select_by_principal(principal).where(col(AuditRow.number) > number)
        return self._fetch_lines(query.order_by(col(AuditRow.number)).limit(limit))

    def get_chain_end(self) -> AuditLine:
        return self._read_ends()[0]

    def _read_ends(self) -> tuple[AuditLine, int]:
        """Return the end of the hash chain, and the highest line number in the table."""
        encrypted_end, highest_number = self._session.connection().execute(_SELECT_ENDS).one()
        return self._decrypt_chain_end(encrypted_end), highest_number or 0

    def _decrypt_chain_end(self, encrypted: bytes | None) -> AuditLine:
        if encrypted is None:
            return AuditLine()
        with suppress(Refused):
            number, digest = self._cipher.decrypt(encrypted, _CHAIN_END_OWNER).decode().split()
            return AuditLine(int(number), hash=digest)
        return AuditLine(hash="unsealed")

    def _fetch_lines(self, query: Any) -> tuple[AuditLine, ...]:
        return tuple(unpack_line(AuditLine(**row)) for row in self._session.connection().execute(query).mappings())


def _clean_line(line: AuditLine) -> AuditLine:
    """Return the line as both databases can store it. Changing its text after hashing would break the chain."""
    cleaned: dict[str, Any] = {name: clean_key(value) for name, value in vars(line).items() if isinstance(value, str)}
    return replace(line, **cleaned)


def _select_by_principal(principal: str) -> Any:
    """Return the query for the audit lines of one principal, or for all lines if `principal` is empty."""
    return select(AuditRow).where(AuditRow.principal == principal) if principal else select(AuditRow)
