"""Ctrl-C while a program is still importing its modules."""

from __future__ import annotations

import signal
import subprocess
import sys
import tomllib

import pytest

from fairlead_cli.system.shipped_files import ROOT

SCRIPTS = tomllib.loads((ROOT / "pyproject.toml").read_text())["project"]["scripts"]
# Mimics the script that pip generates, with a Ctrl-C while the given module is being looked up.
SCRIPT = """
import os, signal, sys
class CtrlC:
    def find_spec(self, name, path=None, target=None):
        if name == {moment!r}:
            os.kill(os.getpid(), signal.SIGINT)
if {ignored}:
    signal.signal(signal.SIGINT, signal.SIG_IGN)
sys.meta_path.insert(0, CtrlC())
sys.argv = ["program", "--help"]
from {module} import run
sys.exit(run())
"""
INTERRUPTED_IMPORTS = [
    ("fairlead", "typer"),
    ("fairlead", "fairlead_cli.render.errors"),
    ("fairlead-controller", "asyncio"),
    ("fairlead-controller", "fairlead_controller.wiring.config"),
    ("fairlead-agent", "docker"),
    ("fairlead-agent", "grpc"),
]


def run_with_interrupt(program: str, moment: str, ignored: bool = False) -> subprocess.CompletedProcess[str]:
    module, _, function = SCRIPTS[program].partition(":")
    assert function == "run"
    code = SCRIPT.format(module=module, moment=moment, ignored=ignored)
    # A test run in the background inherits an ignored SIGINT.
    previous_handler = signal.signal(signal.SIGINT, signal.default_int_handler)
    try:
        return subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, timeout=60, check=False)
    finally:
        signal.signal(signal.SIGINT, previous_handler)


@pytest.mark.parametrize(("program", "moment"), INTERRUPTED_IMPORTS)
def test_ctrl_c_during_import_exits_silently(program: str, moment: str) -> None:
    result = run_with_interrupt(program, moment)
    assert (result.returncode, result.stdout, result.stderr) == (130, "", "")


def test_ignored_sigint_does_not_stop_program() -> None:
    result = run_with_interrupt("fairlead", "typer", ignored=True)
    assert (result.returncode, result.stderr) == (0, "")
    assert "Usage: fairlead" in result.stdout
