"""The rollback of a controller upgrade when the database cannot be rewritten."""

import sqlite3
from contextlib import closing, suppress
from unittest.mock import Mock

import pytest

from fairlead_agent.upgrade.replacement import controller_state
from fairlead_cli.bringup.processes import StepError
from fairlead_cli.install import replacement
from fairlead_cli.install.access import FleetAccess
from fairlead_cli.install.administration import DATA_DIRECTORY, parse_command, plan_command
from fairlead_cli.install.images import choose_images
from fairlead_testing.install_servers import CONTROLLER, build_server
from fairlead_wire.errors import Refused

CAUSE = "database or disk is full"


def fail_to_copy(backup, database):
    raise OSError(CAUSE)


@pytest.mark.parametrize(("schema", "may_start"), [("old", True), ("migrated", False)])
def test_old_controller_may_start_only_on_its_own_schema(tmp_path, monkeypatch, schema, may_start):
    for name, version in (("backup.db", "old"), ("fairlead.db", schema)):
        with closing(sqlite3.connect(tmp_path / name)) as database:
            database.executescript(
                "CREATE TABLE event (id); CREATE TABLE audit (number);"
                f"CREATE TABLE alembic_version AS SELECT '{version}' AS version_num"
            )
    (tmp_path / "prepared").touch()
    error_file = tmp_path / "error"
    monkeypatch.setattr(controller_state, "ROLLBACK_ERROR_FILE", error_file)
    state = controller_state.ControllerState(tmp_path, (), tmp_path / "backup.db")
    with suppress(OSError), monkeypatch.context() as full_disk:
        full_disk.setattr(controller_state, "_copy_database", fail_to_copy)
        state.restore()
    assert state.needs_restore() != may_start
    if not may_start:
        assert error_file.read_text() == CAUSE
        state.restore()
    assert not state.needs_restore()
    assert not error_file.exists()


@pytest.mark.parametrize("code", ["SQLITE_IOERR_SHMSIZE", "SQLITE_FULL", "SQLITE_BUSY"])
def test_database_that_cannot_be_compared_yet_is_not_replaced(tmp_path, monkeypatch, code):
    error = sqlite3.OperationalError(CAUSE)
    error.sqlite_errorname = code
    run_command = Mock()
    monkeypatch.setattr(controller_state, "_open_database", Mock(side_effect=error))
    monkeypatch.setattr(controller_state, "_run_command", run_command)
    monkeypatch.setattr(controller_state, "ROLLBACK_ERROR_FILE", tmp_path / "error")
    with pytest.raises(OSError, match=CAUSE):
        controller_state.ControllerState(tmp_path, (), tmp_path / "backup.db").restore()
    run_command.assert_not_called()


def test_upgrade_reports_the_cause_and_leaves_the_updater_running(monkeypatch):
    monkeypatch.setattr(replacement, "REPLACEMENT_TIMEOUT_SECONDS", 0)
    # On a full disk, the record keeps its earlier phase, and the log is incomplete.
    outputs = {"read_updater": '0\n{"phase": "trial"}', "read_updater_log": "", "read_rollback_error": CAUSE}
    host = Mock(read=lambda function, *_: outputs[function], change=Mock(return_value=""))
    with pytest.raises(StepError, match=CAUSE):
        replacement.upgrade_controller(build_server(host=host, **CONTROLLER), "new", print)
    assert host.change.call_args.args[1] == "start_updater"


def test_only_a_restore_is_allowed_while_the_rollback_fails():
    def plan(line, **facts):
        images = choose_images(build_server(has_controller_updater=1, has_build=1, **facts), None, "")
        return plan_command(parse_command(line.split()), images, FleetAccess(""))

    restore = f"restore --from {DATA_DIRECTORY}backups/a.db"
    assert plan(restore, rollback_error=CAUSE).titles == ["fairlead-controller restore"]
    with pytest.raises(Refused):
        plan(restore)
    with pytest.raises(Refused) as raised:
        plan("backup", rollback_error=CAUSE)
    [problem] = raised.value.problems
    assert CAUSE in problem.what
