"""Changes an agent's files so that it uses a new controller address, and undoes that change."""

from __future__ import annotations

import json
from contextlib import suppress
from pathlib import Path

from fairlead_agent.upgrade.program_state import ProgramState
from fairlead_agent.upgrade.record import RECORD_FILE_NAME, Phase, UpgradeFiles
from fairlead_wire.util.atomic_files import read_or_empty, remove_file, write_private


class AgentState(ProgramState):
    """The agent's `state` directory. The installer passes the trial once the controller reports the connection."""

    def __init__(self, directory: Path, state: Path = Path("/var/lib/fairlead")) -> None:
        super().__init__(UpgradeFiles(directory))
        self._state = state
        self._endpoints = state / "endpoints.json"
        self._saved_endpoints = directory / "endpoints.json"

    def prepare(self) -> None:
        # A prepared upgrade would create the container with the old address. The agent prepares it again.
        upgrade = UpgradeFiles(self._state).load()
        if upgrade is not None and upgrade.phase is Phase.SWITCH:
            remove_file(self._state / RECORD_FILE_NAME)
        content = read_or_empty(self._endpoints)
        if not self._saved_endpoints.exists():
            write_private(self._saved_endpoints, content)
        # An agent ignores a --controller that equals its saved arguments, but a fleet can return to its first address.
        with suppress(ValueError, TypeError):  # the agent also ignores a missing or damaged file
            write_private(self._endpoints, json.dumps(json.loads(content) | {"arguments": [""]}, indent=2).encode())

    def needs_restore(self) -> bool:
        return self._saved_endpoints.exists()

    def restore(self) -> None:
        if content := self._saved_endpoints.read_bytes():
            write_private(self._endpoints, content)
        else:
            remove_file(self._endpoints)
        remove_file(self._saved_endpoints)
