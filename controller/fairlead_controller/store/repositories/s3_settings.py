"""Stores the fleet's S3 storage settings, encrypted at rest."""

from __future__ import annotations

from pydantic import TypeAdapter
from sqlmodel import Session, delete

from fairlead_controller.model.backups.s3_settings import S3Settings
from fairlead_controller.store.encryption import ValueCipher
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import S3SettingsRow

_SETTINGS = TypeAdapter(S3Settings)
_ROW, _OWNER = 1, "s3-settings"


class SqlS3Settings(Repository):
    """The SQL implementation of `port.S3SettingsRepository`."""

    def __init__(self, session: Session, cipher: ValueCipher) -> None:
        super().__init__(session)
        self._cipher = cipher

    def get(self) -> S3Settings | None:
        row = self._session.get(S3SettingsRow, _ROW)
        return None if row is None else _SETTINGS.validate_json(self._cipher.decrypt(row.sealed, _OWNER))

    def put(self, settings: S3Settings) -> None:
        self._put_row(S3SettingsRow(row=_ROW, sealed=self._cipher.encrypt(_SETTINGS.dump_json(settings), _OWNER)))

    def remove(self) -> None:
        self._session.exec(delete(S3SettingsRow))
