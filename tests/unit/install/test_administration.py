"""`fairlead controller` replaces the workstation's files in a command with the server's."""

from pathlib import Path

import pytest

from fairlead_cli.install.administration import DATA_DIRECTORY, parse_command
from fairlead_wire.errors import Exists, Invalid, Missing


@pytest.fixture(autouse=True)
def _files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    for name in ("old.db", "key"):
        Path(name).touch()


@pytest.mark.parametrize(
    ("line", "sent", "inputs", "output"),
    [
        ("backup --out=a=b.db", "backup --out /transfer/out", {}, Path("a=b.db")),
        ("admin-cert --context-file ci", "admin-cert --context-file /transfer/out", {}, Path("ci")),
        (
            "restore --from old.db --key-file=key",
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
    lines = ["restore", "set-address", "restore --help", "admin-cert -h", "backup", "version"]
    assert [line for line in lines if parse_command(line.split()).stops_controller] == lines[:2]


@pytest.mark.parametrize(
    ("line", "error"),
    [
        *((line, Invalid) for line in ("", "serve", "backup --data=other", "restore --drill", "admin-cert --name ci")),
        ("backup --out old.db", Exists),
        ("restore --from missing.db", Missing),
        ("restore --from .", Missing),
    ],
)
def test_unusable_command_is_rejected(line, error):
    with pytest.raises(error):
        parse_command(line.split())
