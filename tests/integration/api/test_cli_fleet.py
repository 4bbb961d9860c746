"""`fairlead fleet` commands, as an admin runs them after a restore."""

from __future__ import annotations

import io
import json
import sys
from pathlib import Path

import pytest

from fairlead_controller.process.backup_restore import mark_restored
from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run


@pytest.fixture
def restored(beside: ThreadedServer) -> ThreadedServer:
    beside.store(lambda repositories: mark_restored(repositories, Path("backup.db"), None, beside.server.clock.now()))
    return beside


@pytest.mark.usefixtures("restored")
def test_fleet_show_reports_observe_only_mode_and_next_step(fairlead: Run) -> None:
    output = fairlead("fleet", "show").out
    assert "paused" in output
    assert "`fairlead fleet confirm`" in output
    fleet = json.loads(fairlead("fleet", "show", "-o", "json").out)
    assert (fleet["generation"], bool(fleet["restore_time"]), fleet["ahead_nodes"]) == (2, True, [])


@pytest.mark.usefixtures("restored")
@pytest.mark.parametrize(("typed", "code"), [("y\n", 0), ("n\n", 1), ("", 1)])
def test_fleet_confirm_does_nothing_without_a_yes(
    fairlead: Run, typed: str, code: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(sys, "stdin", io.StringIO(typed))
    result = fairlead("fleet", "confirm")
    assert result.code == code
    fleet = json.loads(fairlead("fleet", "show", "-o", "json").out)
    assert (fleet["restore_time"] is None) == (code == 0)
    assert code == 0 or "observe-only" in result.err


@pytest.mark.usefixtures("restored")
def test_fleet_confirm_with_yes_is_idempotent(fairlead: Run) -> None:
    assert fairlead("fleet", "confirm", "-y", "--dry-run").code == 0
    assert "Restore confirmed" in fairlead("fleet", "confirm", "--yes").out
    assert "Nothing to confirm" in fairlead("fleet", "confirm", "--yes").out
