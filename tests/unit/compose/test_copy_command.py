"""The volumes that `fairlead app copy` accepts."""

from types import SimpleNamespace

import pytest
from typer.testing import CliRunner

from fairlead_cli.commands import app as commands
from fairlead_cli.deploy import volume_copy
from fairlead_wire.reasons import Reason


@pytest.fixture
def copy(monkeypatch, tmp_path):
    claims = [{"metadata": {"name": name}} for name in ("db", "dir-uploads")]
    namespace = SimpleNamespace(name="shop", list_objects=lambda kind, selector: claims, get=lambda kind, name: None)
    monkeypatch.setattr(commands, "require_kubectl", lambda: None)
    monkeypatch.setattr(commands, "open_project", lambda *arguments: (None, namespace))

    def run(*arguments, releases=(1,)):
        monkeypatch.setattr(volume_copy, "History", lambda _: SimpleNamespace(releases=releases))
        return CliRunner().invoke(commands.app, ["copy", str(tmp_path), *arguments, "--dry-run"])

    return run


def test_unknown_volume_of_a_deployed_project_is_refused_with_the_real_ones(copy):
    error = copy("uploads").exception
    assert error.reason == Reason.VOLUME_NOT_FOUND
    assert "db, dir-uploads" in error.message
    assert "dir-uploads" in error.next_step


def test_volume_is_created_before_the_first_release_or_on_request(copy):
    assert copy("dir-uploads").exit_code == 0
    assert copy("uploads", releases=()).exit_code == 0
    assert copy("uploads", "--create").exit_code == 0
