"""Stores join tokens, each of which can enroll a fixed number of servers."""

from __future__ import annotations

import json

from sqlmodel import col, select

from fairlead_controller.model.fleet import TokenRecord
from fairlead_controller.store.repositories.base import Repository, pairs_from_json, pairs_to_json
from fairlead_controller.store.tables import NodeRow, TokenRow, WaitingServerRow
from fairlead_wire.errors import Missing, Refused
from fairlead_wire.protocol.task import to_canonical_json

REJOIN_HINT = "Run `fairlead node token create` to create a new join token."


class SqlTokens(Repository):
    """Stores join tokens."""

    def add(self, token: TokenRecord) -> None:
        self._session.add(_token_to_row(token))
        self._session.flush()

    def get(self, token_id: str) -> TokenRecord | None:
        row = self._session.get(TokenRow, token_id)
        return None if row is None else _row_to_token(row)

    def get_by_secret_hash(self, secret_hash: str) -> TokenRecord | None:
        row = self._session.exec(select(TokenRow).where(TokenRow.secret_hash == secret_hash)).first()
        return None if row is None else _row_to_token(row)

    def all(self) -> tuple[TokenRecord, ...]:
        """Return all join tokens, newest first."""
        return tuple(map(_row_to_token, self._read_rows(TokenRow, ("-created_at", "id"))))

    def use(self, token_id: str, node_id: str, at: float) -> None:
        """Count one use of the token by a node. A repeat by the most recent node is not counted.

        Raises `Refused` if the token is used up, revoked or expired, and `Missing` if it is unknown.
        """
        row = self._require_row(token_id)
        if row.joined and row.node_id == node_id:
            return
        for is_unusable, reason in (
            (_row_to_token(row).is_used_up, "has been used up"),
            (row.revoked_at, "was revoked"),
            (row.expires_at <= at, "has expired"),
        ):
            if is_unusable:
                raise Refused(f"Join token {token_id} {reason}.", REJOIN_HINT)
        row.used_at = at
        row.node_id = node_id
        row.joined = row.joined + 1
        self._session.add(row)
        self._session.flush()

    def revoke(self, token_id: str, at: float) -> None:
        """Revoke a token. Revoking it again has no effect. Raises `Missing` for an unknown token."""
        row = self._require_row(token_id)
        row.revoked_at = row.revoked_at or at
        self._session.add(row)
        self._session.flush()

    def prune(self, before: float) -> int:
        """Delete the tokens that expired before that time and that no server refers to. Return their number."""
        return self._delete_matching(
            TokenRow,
            col(TokenRow.expires_at) < before,
            col(TokenRow.id).not_in(select(NodeRow.token_id)),
            col(TokenRow.id).not_in(select(WaitingServerRow.token_id)),
        )

    def _require_row(self, token_id: str) -> TokenRow:
        """Return the token's row. Raises `Missing` for an unknown token."""
        row = self._session.get(TokenRow, token_id)
        if row is None:
            raise Missing(f"Join token {token_id!r} not found.", "Run `fairlead node token ls` to list tokens.")
        return row


def _token_to_row(token: TokenRecord) -> TokenRow:
    return TokenRow(
        id=token.id,
        secret_hash=token.secret_hash,
        created_at=token.created_at,
        expires_at=token.expires_at,
        creator=token.creator,
        labels_json=pairs_to_json(token.labels),
        cluster=token.cluster,
        used_at=token.used_at,
        node_id=token.node_id,
        revoked_at=token.revoked_at,
        count=token.count,
        joined=token.joined,
        label_rules_json=to_canonical_json(list(token.label_rules)),
        approve=token.approve,
    )


def _row_to_token(row: TokenRow) -> TokenRecord:
    return TokenRecord(
        row.id,
        row.secret_hash,
        row.created_at,
        row.expires_at,
        row.creator,
        pairs_from_json(row.labels_json),
        row.cluster,
        row.used_at,
        row.node_id,
        row.revoked_at,
        row.count,
        row.joined,
        tuple(json.loads(row.label_rules_json)),
        row.approve,
    )
