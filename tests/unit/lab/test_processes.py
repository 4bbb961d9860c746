"""Running subprocesses and waiting for conditions."""

from __future__ import annotations

import re
from pathlib import Path

import pytest

from fairlead_cli.bringup.processes import StepError, read_log_tail, run_checked, try_command
from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab.host.machine import CAP_SYS_RESOURCE, has_capability


def test_stdin_text_is_passed_to_program() -> None:
    assert try_command(["cat"], timeout=10, stdin="one\n").output == "one\n"


def test_file_is_passed_as_stdin(tmp_path: Path) -> None:
    (tmp_path / "file").write_text("two")
    assert try_command(["cat"], timeout=10, stdin_file=tmp_path / "file").output == "two"


def test_stdin_is_empty_by_default() -> None:
    assert try_command(["cat"], timeout=10).output == ""


def test_a_missing_program_is_named() -> None:
    result = try_command(["no-such-program-here"], timeout=10)
    assert result.code == 127
    assert "no-such-program-here" in result.last_message


def test_program_is_killed_at_timeout() -> None:
    result = try_command(["sleep", "60"], timeout=0.05)
    assert result.code == 124
    assert re.match(r"sleep .* 0\.05 s", result.last_message)


def test_failure_reports_last_error_line_and_advice() -> None:
    with pytest.raises(StepError) as caught:
        run_checked(["sh", "-c", "echo first >&2; echo the disk is full >&2; exit 3"], timeout=10, advice="Add space")
    assert str(caught.value).endswith("failed: the disk is full. Add space.")


def test_wait_returns_once_condition_holds() -> None:
    results = iter([None, None, "there"])
    result = wait_until(
        lambda: next(results), description="etcd is up", timeout=5, advice=str, clock=lambda: 0.0, sleep=lambda _: None
    )
    assert result == "there"


def test_wait_timeout_names_condition_and_advice() -> None:
    times = iter(range(100))
    with pytest.raises(StepError, match=r"5 s .*etcd is up\. Check the log\."):
        wait_until(
            lambda: None,
            description="etcd is up",
            timeout=5,
            advice=lambda: "Check the log",
            clock=lambda: float(next(times)),
            sleep=lambda _: None,
        )


def test_missing_log_yields_placeholder(tmp_path: Path) -> None:
    assert read_log_tail(tmp_path / "none.log") == "(no log)"


@pytest.mark.parametrize(
    ("bounding", "has"), [("000001fffeffffff", False), ("000001ffffffffff", True), ("0000000001000000", True)]
)
def test_capability_is_read_from_process_status(bounding: str, has: bool) -> None:
    assert has_capability(f"Name:\tx\nCapEff:\t0\nCapBnd:\t{bounding}\n", CAP_SYS_RESOURCE) is has


def test_output_lines_are_streamed() -> None:
    lines: list[str] = []
    result = try_command(["sh", "-c", "echo one; echo two; echo why >&2; exit 4"], timeout=10, on_line=lines.append)
    assert (lines, result.code, result.errors) == (["one", "two"], 4, "why\n")


def test_program_is_killed_at_timeout_while_streaming() -> None:
    result = try_command(["sh", "-c", "echo one; exec sleep 60"], timeout=0.2, on_line=lambda _: None)
    assert result.code == 124
    assert re.match(r"sh .* 0\.2 s", result.last_message)
