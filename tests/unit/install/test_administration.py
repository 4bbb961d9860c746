"""`fairlead fleet controller` replaces the workstation's files in a command with the server's."""

import base64
from contextlib import nullcontext
from pathlib import Path
from unittest.mock import Mock

import pytest

from fairlead_cli.install.administration import DATA_DIRECTORY, parse_command, run_remotely
from fairlead_cli.install.plans import Plan
from fairlead_cli.main import main
from fairlead_controller import app
from fairlead_testing.cli_inventory import collect_inventory
from fairlead_testing.install_servers import build_server
from fairlead_wire.errors import Exists, FairleadError, Missing, Refused
from fairlead_wire.protocol.command_results import RESULT_FILE_VARIABLE
from fairlead_wire.reasons import Reason


@pytest.fixture(autouse=True)
def _files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("old.db", "key"):
        Path(name).touch()


@pytest.mark.parametrize(
    ("line", "sent", "inputs", "output"),
    [
        ("backup --out a=b.db", "backup --out /transfer/out", {}, Path("a=b.db")),
        ("admin-cert --context-file ci", "admin-cert --context-file /transfer/out", {}, Path("ci")),
        (
            "restore --from old.db --key-file key",
            f"restore --from /transfer/backup --key-file {DATA_DIRECTORY}seal.key",
            {"backup": Path("old.db"), "seal.key": Path("key")},
            None,
        ),
        *((line, line, {}, None) for line in ("restore --from s3://b/a", f"backup --out {DATA_DIRECTORY}a")),
    ],
)
def test_only_local_files_are_transferred(line, sent, inputs, output):
    command = parse_command(line.split())
    assert (command.arguments, command.inputs, command.output) == (sent.split(), inputs, output)


def test_only_restore_and_set_address_stop_the_controller():
    lines = ["restore", "set-address", "admin-cert", "backup", "version"]
    assert [line for line in lines if parse_command(line.split()).stops_controller] == lines[:2]


@pytest.mark.parametrize(
    ("line", "error"),
    [
        ("backup --out old.db", Exists),
        ("restore --from missing.db", Missing),
        ("restore --from .", Missing),
    ],
)
def test_unusable_command_is_rejected(line, error):
    with pytest.raises(error):
        parse_command(line.split())


@pytest.fixture
def calls(monkeypatch):
    recorded = []

    def open_servers(hosts, *_):
        recorded.extend(hosts)
        return nullcontext([build_server()])

    def plan_command(command, *_):
        recorded.append(" ".join(command.arguments))
        return Plan()

    monkeypatch.setattr("fairlead_cli.commands.controller.open_servers", open_servers)
    monkeypatch.setattr("fairlead_cli.install.administration.plan_command", plan_command)
    return recorded


@pytest.mark.parametrize(
    "line",
    [
        "--host backup --dry-run restore --from s3://b --advertise a",
        "restore --from=s3://b --host=backup --address a -y --dry-run -o json",
        "--host backup --dry-run -y restore --from s3://b --address a",
        "--dry-run --host backup -- restore --address=a --from s3://b",
    ],
)
def test_ssh_options_are_valid_in_any_position(calls, line):
    assert main(["controller", *line.split()]) == 0
    assert calls == ["backup", "restore --from s3://b --address a"]


@pytest.mark.parametrize(
    "line",
    ["serve", "backup --data=x", "restore --drill", "admin-cert --name ci", "restore --from=", "restore --s3-region x"],
)
def test_invalid_command_contacts_no_server(calls, line):
    assert main(["controller", *line.split()]) == 1
    assert not calls


def test_subcommands_accept_the_options_of_the_controller():
    inventory = collect_inventory()
    for name in ("admin-cert", "backup", "restore", "set-address", "version"):
        missing = inventory[f"fairlead-controller {name}"].takes - inventory[f"fairlead fleet controller {name}"].takes
        assert missing <= {"--data VALUE", "--database-url-file VALUE", "--drill"}


def read_remote_error(code, log="", result=b""):
    """Return the error for this output of `administer_controller`."""
    lines = [str(code), base64.b64encode(log.encode()).decode(), "", base64.b64encode(result).decode()]
    host = Mock(change=Mock(return_value="\n".join(lines).strip()))
    with pytest.raises(FairleadError) as raised:
        run_remotely(host, ["administer_controller"], parse_command(["take-over"]), Mock())
    return raised.value


def test_error_keeps_its_reason_and_the_warnings_before_it(tmp_path, monkeypatch, capsys):
    async def take_over(*arguments):
        arguments[-1]("Warning: a backup is damaged.")
        raise Refused("Error: twice.", "Stop it.", reason=Reason.CONTROLLER_SERVING)

    monkeypatch.setattr("fairlead_controller.process.takeover.restore.take_over", take_over)
    monkeypatch.setattr("os.umask", Mock())
    monkeypatch.setenv("GRPC_VERBOSITY", "NONE")
    monkeypatch.setenv(RESULT_FILE_VARIABLE, str(tmp_path / "result"))
    code = app.main(["take-over"])
    error = read_remote_error(code, "".join(capsys.readouterr()), (tmp_path / "result").read_bytes())
    assert (error.reason, error.message, error.next_step) == (Reason.CONTROLLER_SERVING, "Error: twice.", "Stop it.")
    assert [problem.what for problem in error.problems] == ["Warning: a backup is damaged."]


@pytest.mark.parametrize("result", [b"", b'{"error": {"rea'])
def test_killed_command_names_its_exit_code(result):
    assert "137" in read_remote_error(137, result=result).message


def test_printed_error_of_a_released_controller_is_understood():
    error = read_remote_error(1, "Warning: old.\nError: It failed.\n→ Fix it.")
    assert (error.message, error.next_step, len(error.problems)) == ("It failed.", "Fix it.", 1)
