"""Stores the fleet's single sign-on settings, encrypted at rest."""

from __future__ import annotations

from pydantic import TypeAdapter
from sqlmodel import Session, delete

from fairlead_controller.model.security.sso import SsoSettings
from fairlead_controller.store.encryption import ValueCipher
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import SsoSettingsRow

_SETTINGS = TypeAdapter(SsoSettings)
_ROW = 1
_OWNER = "sso-settings"


class SqlSsoSettings(Repository):
    """Stores the fleet's single sign-on settings."""

    def __init__(self, session: Session, cipher: ValueCipher) -> None:
        super().__init__(session)
        self._cipher = cipher

    def get(self) -> SsoSettings | None:
        row = self._session.get(SsoSettingsRow, _ROW)
        return None if row is None else _SETTINGS.validate_json(self._cipher.decrypt(row.sealed, _OWNER))

    def put(self, settings: SsoSettings) -> None:
        self._put_row(SsoSettingsRow(row=_ROW, sealed=self._cipher.encrypt(_SETTINGS.dump_json(settings), _OWNER)))

    def remove(self) -> None:
        self._session.exec(delete(SsoSettingsRow))
