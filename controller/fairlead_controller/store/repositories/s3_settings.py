"""Stores the fleet's S3 storage settings, encrypted at rest."""

from __future__ import annotations

from dataclasses import replace

from pydantic import TypeAdapter
from sqlmodel import Session, col, delete

from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_controller.store.encryption import ValueCipher
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import S3SettingsRow

_SETTINGS = TypeAdapter(S3Settings)
_ROW = 1
_OWNER = "s3-settings"
_DRILL_ROW = 2
"""An older controller ignores `is_read_only`, but never reads this row."""


class SqlS3Settings(Repository):
    """Stores the fleet's S3 storage settings."""

    def __init__(self, session: Session, cipher: ValueCipher) -> None:
        super().__init__(session)
        self._cipher = cipher

    def get(self) -> S3Settings | None:
        return self._read_settings(_ROW)

    def put(self, settings: S3Settings) -> None:
        self._write_settings(_ROW, settings)

    def remove(self) -> None:
        self._session.exec(delete(S3SettingsRow).where(col(S3SettingsRow.row) == _ROW))

    def get_drill_source(self) -> S3Settings | None:
        """Return a drill's read-only access to the original's storage. `get` hides it from everything that uploads."""
        return self._read_settings(_DRILL_ROW)

    def put_drill_source(self, settings: S3Settings) -> None:
        self._write_settings(_DRILL_ROW, replace(settings, is_read_only=True))

    def _read_settings(self, number: int) -> S3Settings | None:
        row = self._session.get(S3SettingsRow, number)
        return None if row is None else _SETTINGS.validate_json(self._cipher.decrypt(row.sealed, _OWNER))

    def _write_settings(self, number: int, settings: S3Settings) -> None:
        self._put_row(S3SettingsRow(row=number, sealed=self._cipher.encrypt(_SETTINGS.dump_json(settings), _OWNER)))
