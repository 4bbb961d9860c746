"""Stores the notification settings and the record of sent messages, encrypted at rest."""

from __future__ import annotations

from pydantic import TypeAdapter
from sqlmodel import Session

from fairlead_controller.model.notifications import NotificationSettings, NotificationState
from fairlead_controller.store.encryption import ValueCipher
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import NotificationRow

STATE_CODEC = TypeAdapter(NotificationState)
_SETTINGS_CODEC = TypeAdapter(NotificationSettings)
_SETTINGS_ROW = 1
_STATE_ROW = 2


class SqlNotifications(Repository):
    """Stores the notification settings and the record of sent messages."""

    def __init__(self, session: Session, cipher: ValueCipher) -> None:
        super().__init__(session)
        self._cipher = cipher

    def get_settings(self) -> NotificationSettings:
        return _SETTINGS_CODEC.validate_json(self._read(_SETTINGS_ROW))

    def put_settings(self, settings: NotificationSettings) -> None:
        self._write(_SETTINGS_ROW, _SETTINGS_CODEC.dump_json(settings))

    def get_state(self) -> NotificationState:
        return STATE_CODEC.validate_json(self._read(_STATE_ROW))

    def put_state(self, state: NotificationState) -> None:
        self._write(_STATE_ROW, STATE_CODEC.dump_json(state))

    def _read(self, number: int) -> bytes:
        row = self._read_row(NotificationRow, row=number)
        return b"{}" if row is None else self._cipher.decrypt(row.sealed, f"notification-{number}")

    def _write(self, number: int, content: bytes) -> None:
        self._put_row(NotificationRow(row=number, sealed=self._cipher.encrypt(content, f"notification-{number}")))
