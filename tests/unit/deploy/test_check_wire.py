"""`make check` reports every change to the wire format that breaks the released API."""

from __future__ import annotations

import runpy
import shutil
from pathlib import Path

import pytest

from fairlead_cli.system.shipped_files import ROOT

pytestmark = pytest.mark.slow

DOCKER, TASK = "fairlead/api/v1/docker.proto", "fairlead/agent/v1/task.proto"


def check_with_edits(directory: Path, *edits: tuple[str, str, str]) -> int:
    """Run the check on a copy of the .proto files, and return its exit code. An edit is (file, old text, new text)."""
    shutil.copytree(ROOT / "proto", directory / "proto", ignore=shutil.ignore_patterns("*.py*"))
    for file, old, new in edits:
        changed = directory / "proto" / file
        text = changed.read_text()
        assert old in text
        changed.write_text(text.replace(old, new, 1))
    result: int = runpy.run_path(str(ROOT / "deploy/check_wire.py"))["main"](directory / "proto")
    return result


def test_additions_are_accepted(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert check_with_edits(tmp_path, (TASK, "message Mount {", "message Mount {\n  bool new = 99;")) == 0
    assert capsys.readouterr().out == ""


def test_breaking_changes_are_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    edits = {
        'Previously present field "2" with name "target"': (TASK, "string target = 2;", "string target = 99;"),
        'changed name from "read_only" to "locked"': (TASK, "bool read_only = 3;", "bool locked = 3;"),
        'changed type from "string" to "bytes"': (TASK, "string source = 1;", "bytes source = 1;"),
        'to "repeated"': (DOCKER, "optional int32 local_volumes", "repeated int32 local_volumes"),
        # The oldest release does not have this file.
        "people.proto": ("fairlead/api/v1/people.proto", "string role = 2;", "string role = 99;"),
    }
    assert check_with_edits(tmp_path, *edits.values()) == 1
    output = capsys.readouterr().out
    assert [expected for expected in (*edits, "release 19ac166") if expected not in output] == []


def test_stale_exception_is_reported(tmp_path: Path, capsys: pytest.CaptureFixture[str]) -> None:
    assert check_with_edits(tmp_path, (DOCKER, "optional int64 tail = 4;", "int64 tail = 4;")) == 1
    assert "2d612c0/wire_changes.txt" in capsys.readouterr().out
