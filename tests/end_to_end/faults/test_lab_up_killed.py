"""`fairlead lab up` resumes after it is killed, with all its child processes, at the start of each step."""

from __future__ import annotations

import os
import signal
import subprocess
from collections.abc import Iterator

import pytest

from fairlead_cli.lab import bringup, product_cli
from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.labs import lab_command

NAME = "killed"
SEQUENTIAL_STEPS = {"controller", f"agent {NAME}-1", "cluster", "pod"}
STEPS = SEQUENTIAL_STEPS | {"registry", f"server {NAME}-1"}  # These two can finish while another step is killed.


def kill_lab_up_in_step(steps: set[str]) -> str:
    """Run `lab up` and kill it when one of these steps starts. Return that step, or "" if the command completed."""
    names_by_title = {step.title: step.name for step in bringup.build_steps(Lab(NAME, 1))}
    command = [
        str(product_cli.find_executable("fairlead")),
        "lab",
        "up",
        "--name",
        NAME,
        "--servers",
        "1",
        "--addons",
        "basic",
    ]
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, start_new_session=True) as process:
        assert process.stdout is not None
        for line in process.stdout:
            step = names_by_title.get(line.strip().removeprefix("… ").partition(":")[0], "")
            if step in steps and line.startswith("  … "):
                os.killpg(process.pid, signal.SIGKILL)
                return step
    assert process.returncode == 0
    return ""


@pytest.fixture
def _no_lab() -> Iterator[None]:
    lab_command("down", "--name", NAME)
    yield
    lab_command("down", "--name", NAME)


@pytest.mark.usefixtures("_no_lab")
@pytest.mark.timeout(900)
def test_lab_up_resumes_after_being_killed_in_every_step() -> None:
    remaining = set(STEPS)
    while step := kill_lab_up_in_step(remaining):
        remaining.remove(step)
    assert not remaining & SEQUENTIAL_STEPS
    status = lab_command("status", "--name", NAME)
    assert status.returncode == 0, status.stdout
