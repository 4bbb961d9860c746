"""Running subprocesses: output is streamed, children are stopped with the caller, and failures are reported clearly."""

from __future__ import annotations

import os
import sys
from pathlib import Path
from types import SimpleNamespace

import pytest

from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.process import run_tool

PYTHON = sys.executable


def test_output_lines_are_streamed_and_returned() -> None:
    lines: list[str] = []
    output = run_tool([PYTHON, "-c", "print('a'); print('b')"], timeout=60, advice="", on_line=lines.append)
    assert lines == ["a", "b"]
    assert output == "a\nb"


def test_a_missing_program_is_named_with_the_advice() -> None:
    with pytest.raises(ImageError, match="`no-such-program` is not installed") as caught:
        run_tool(["no-such-program"], timeout=5, advice="Install it.")
    assert caught.value.next_step == "Install it."


def test_a_failure_shows_the_last_lines() -> None:
    script = "import sys\nfor n in range(99): print('line', n)\nsys.exit(3)"
    with pytest.raises(ImageError) as caught:
        run_tool([PYTHON, "-c", script], timeout=60, advice="Look.")
    assert "code 3" in caught.value.message
    assert "line 98" in caught.value.message
    assert "line 9\n" not in caught.value.message


def test_a_deadline_ends_the_program() -> None:
    with pytest.raises(ImageError, match="timed out after 1 s"):
        run_tool(["sleep", "600"], timeout=1, advice="")


def test_an_interruption_ends_the_program_too() -> None:
    script = "import os, time; print(os.getpid(), flush=True); time.sleep(600)"
    pids: list[int] = []

    def interrupt(line: str) -> None:
        pids.append(int(line))
        raise KeyboardInterrupt

    with pytest.raises(KeyboardInterrupt):
        run_tool([PYTHON, "-c", script], timeout=60, advice="", on_line=interrupt)
    with pytest.raises(ProcessLookupError):
        os.kill(pids[0], 0)


def test_environment_and_directory_are_passed_on(tmp_path: Path) -> None:
    script = "import os; print(os.getcwd(), os.environ['WORD'])"
    output = run_tool([PYTHON, "-c", script], timeout=60, advice="", cwd=tmp_path, env={"WORD": "x"})
    assert output == f"{tmp_path} x"


def test_a_program_that_keeps_printing_outlasts_the_timeout(monkeypatch):
    lines = []
    monkeypatch.setattr("fairlead_cli.system.child_process.time", SimpleNamespace(monotonic=lambda: 40.0 * len(lines)))
    assert run_tool(["seq", "5"], timeout=60, advice="", on_line=lines.append).split() == list("12345")
