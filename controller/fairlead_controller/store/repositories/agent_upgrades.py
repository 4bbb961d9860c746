"""Stores the latest agent upgrade in a single row."""

from __future__ import annotations

from pydantic import TypeAdapter

from fairlead_controller.model.agent_upgrade import AgentUpgrade
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import AgentUpgradeRow

_UPGRADE = TypeAdapter(AgentUpgrade)
_ROW_ID = 1


class SqlAgentUpgrades(Repository):
    """Stores the latest agent upgrade."""

    def get(self) -> AgentUpgrade | None:
        row = self._session.get(AgentUpgradeRow, _ROW_ID)
        return None if row is None else _UPGRADE.validate_json(row.upgrade_json)

    def put(self, upgrade: AgentUpgrade) -> None:
        self._put_row(AgentUpgradeRow(row=_ROW_ID, upgrade_json=_UPGRADE.dump_json(upgrade).decode()))
