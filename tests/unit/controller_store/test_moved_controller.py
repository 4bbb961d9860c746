"""A controller can move to another data directory and another address."""

from __future__ import annotations

import json
import shutil
from pathlib import Path

import pytest

from fairlead_controller.app import main


@pytest.fixture
def old(tmp_path: Path) -> Path:
    """A data directory, with a backup next to it."""
    data = tmp_path / "old"
    assert main(["init", "--data", str(data), "--address", "10.0.0.1", "--context-file", str(tmp_path / "c")]) == 0
    assert main(["backup", "--data", str(data), "--out", str(tmp_path / "backup.db")]) == 0
    return data


def read_new_context_endpoint(data: Path) -> str:
    context = data.with_suffix(".json")
    assert main(["admin-cert", "--data", str(data), "--name", "anna", "--context-file", str(context)]) == 0
    return json.loads(context.read_text())["endpoint"]


def test_restore_uses_the_key_in_the_new_directory_and_the_new_address(old: Path, tmp_path: Path) -> None:
    (new := tmp_path / "new").mkdir()
    shutil.copy(old / "seal.key", new)
    assert main(["restore", "--data", str(new), "--from", str(tmp_path / "backup.db"), "--address", "new.test"]) == 0
    shutil.rmtree(old)
    assert read_new_context_endpoint(new) == "new.test:7071"


def test_moved_directory_finds_its_key_and_gets_a_new_address(old: Path, tmp_path: Path) -> None:
    new = old.rename(tmp_path / "new")
    assert main(["set-address", "new.test:7071", "--data", str(new)]) == 1
    assert read_new_context_endpoint(new) == "10.0.0.1:7071"
    assert main(["set-address", "2001:db8::1", "--data", str(new)]) == 0
    assert read_new_context_endpoint(new) == "[2001:db8::1]:7071"


@pytest.mark.parametrize(
    ("arguments", "term"),
    [
        (["--from", "s3://bucket", "--s3-endpoint", "http://127.0.0.1:1"], "--s3-credentials-file"),
        (["--from", "backup.db", "--s3-region", "eu-1"], "s3://"),
        (["--from", "backup.db", "--address", "not a host"], "hostname"),
    ],
)
def test_invalid_restore_options_change_nothing(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], arguments: list[str], term: str
) -> None:
    assert main(["restore", "--data", str(tmp_path / "new"), *arguments]) == 1
    assert term in capsys.readouterr().err
    assert not (tmp_path / "new").exists()
