"""Stores the audit log. Lines are appended and never changed.

Anyone who can write to the database can also recompute the hashes or delete the newest lines. The end of the hash chain
is therefore stored encrypted. Each new line links to that end rather than to the table's last row, so a break in the
chain stays visible. The last expired line is recorded in the same way, so expiry cannot be mistaken for tampering.
"""

from __future__ import annotations

from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from itertools import takewhile
from typing import Any

from sqlmodel import Session, col, delete, func, select

from fairlead_controller.store.bulk import BulkInsert
from fairlead_controller.store.encryption import ValueCipher
from fairlead_controller.store.repositories.base import PRUNE_BATCH_ROWS, Repository
from fairlead_controller.store.repositories.packed_audit_lines import unpack_line
from fairlead_controller.store.tables import AuditEndRow, AuditRow
from fairlead_wire.errors import Refused
from fairlead_wire.security.audit_chain import AuditLine, ChainVerifier, link_line
from fairlead_wire.util.storable_text import clean_key

_CHAIN_END_OWNER = "audit-end"
_LAST_EXPIRED_OWNER = "audit-expired"
_CHAIN_END_ID = 1
_LAST_EXPIRED_ID = 2
# Each change by a user appends two lines, so these statements avoid ORM objects and their extra queries.
_INSERT_LINE = BulkInsert(AuditRow, tuple(AuditRow.model_fields))
_UPSERT_END = BulkInsert(AuditEndRow, ("id", "sealed"), ("sealed",))
_SELECT_ENDS = select(
    select(AuditEndRow.sealed).where(AuditEndRow.id == _CHAIN_END_ID).scalar_subquery(),
    select(func.max(AuditRow.number)).scalar_subquery(),
)


class SqlAudit(Repository):
    """Stores the append-only, hash-chained audit log."""

    def __init__(self, session: Session, cipher: ValueCipher) -> None:
        super().__init__(session)
        self._cipher = cipher

    def append(self, line: AuditLine, at: float) -> None:
        """Append a line and set its time, number and hashes."""
        chain_end, highest_number = self._read_ends()
        previous = replace(chain_end, number=max(chain_end.number, highest_number))
        linked = link_line(replace(_clean_line(line), time=_format_time(at)), previous)
        _INSERT_LINE.execute(self._session.connection(), [[getattr(linked, name) for name in _INSERT_LINE.columns]])
        self._put_marker(_CHAIN_END_ID, _CHAIN_END_OWNER, linked)

    def list_page(self, principal: str = "", limit: int = 100, before: int = 0) -> tuple[AuditLine, ...]:
        """Return the newest `limit` audit lines, oldest first. A nonzero `before` selects lower line numbers only."""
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
        """Return the number and hash of the last appended line, from their encrypted copy."""
        return self._read_ends()[0]

    def get_last_expired(self) -> AuditLine:
        """Return the number and hash of the line after which the stored log starts, from their encrypted copy."""
        row = self._read_row(AuditEndRow, id=_LAST_EXPIRED_ID)
        return self._decrypt_marker(row.sealed if row else None, _LAST_EXPIRED_OWNER)

    def prune(self, before: float, min_count: int) -> int:
        """Delete one batch of the lines from before that time, and return their number.

        The newest `min_count` lines stay, and so does a batch with a break in its hash chain.
        """
        verifier = ChainVerifier(self.get_last_expired())
        excess_count = self.get_chain_end().number - verifier.last.number - min_count
        if excess_count <= 0:
            return 0
        oldest = self.list_after(verifier.last.number, limit=min(excess_count, PRUNE_BATCH_ROWS))
        expired = list(takewhile(lambda line: str(line.time) < _format_time(before), oldest))
        verifier.verify_lines(expired)
        # A forged time must not expire a line, and expiry must not remove the evidence.
        if not expired or verifier.breaks:
            return 0
        self._session.exec(delete(AuditRow).where(col(AuditRow.number).between(expired[0].number, expired[-1].number)))
        self._put_marker(_LAST_EXPIRED_ID, _LAST_EXPIRED_OWNER, expired[-1])
        return len(expired)

    def _put_marker(self, row_id: int, owner: str, line: AuditLine) -> None:
        encrypted = self._cipher.encrypt(f"{line.number} {line.hash}".encode(), owner)
        _UPSERT_END.execute(self._session.connection(), [(row_id, encrypted)])

    def _read_ends(self) -> tuple[AuditLine, int]:
        """Return the end of the hash chain, and the highest line number in the table."""
        encrypted_end, highest_number = self._session.connection().execute(_SELECT_ENDS).one()
        return self._decrypt_marker(encrypted_end, _CHAIN_END_OWNER), highest_number or 0

    def _decrypt_marker(self, encrypted: bytes | None, owner: str) -> AuditLine:
        if encrypted is None:
            return AuditLine()
        with suppress(Refused):
            number, digest = self._cipher.decrypt(encrypted, owner).decode().split()
            return AuditLine(int(number), hash=digest)
        return AuditLine(hash="unsealed")

    def _fetch_lines(self, query: Any) -> tuple[AuditLine, ...]:
        return tuple(unpack_line(AuditLine(**row)) for row in self._session.connection().execute(query).mappings())


def _format_time(at: float) -> str:
    return datetime.fromtimestamp(at, UTC).isoformat(timespec="milliseconds").replace("+00:00", "Z")


def _clean_line(line: AuditLine) -> AuditLine:
    """Return the line as both databases can store it. Changing its text after hashing would break the chain."""
    cleaned: dict[str, Any] = {name: clean_key(value) for name, value in vars(line).items() if isinstance(value, str)}
    return replace(line, **cleaned)


def _select_by_principal(principal: str) -> Any:
    """Return the query for the audit lines of one principal, or for all lines if `principal` is empty."""
    return select(AuditRow).where(AuditRow.principal == principal) if principal else select(AuditRow)
