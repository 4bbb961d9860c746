"""containerd's entrypoint, with stand-ins for the commands that enter the host."""

import subprocess

import pytest

from fairlead_cli.system.shipped_files import ROOT


def run_functions(commands, *arguments, stdin=""):
    """Run shell commands that call the entrypoint's functions, and return the words that they print."""
    script = (ROOT / "deploy/images/containerd/entrypoint.sh").read_text(encoding="utf-8")
    functions, _ = script.split("\ninstall_programs\n")
    shell = ["sh", "-c", f"{functions}\n{commands}", "sh", *arguments]
    return subprocess.check_output(shell, input=stdin, text=True, timeout=60).split()


def test_daemon_does_not_inherit_dockers_low_limit_of_open_files(tmp_path):
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/setpriv").write_text("#!/bin/sh\nulimit -Sn; ulimit -Hn\n", encoding="utf-8")
    (tmp_path / "bin/setpriv").chmod(0o755)
    limits = run_functions("home=$1; cgroups=$1; ulimit -n 4096; ulimit -Sn 1024; run_daemon", tmp_path)
    assert limits in (["1048576", "1048576"], ["4096", "4096"])  # with and without CAP_SYS_RESOURCE


@pytest.mark.parametrize(
    "readings",
    [
        pytest.param("old old old new new", id="atomic-change"),
        pytest.param("old partial new new", id="read-during-an-update"),
        pytest.param("partial other-partial new new", id="slow-update"),
        pytest.param("partial old old partial old new new", id="updates-that-change-nothing"),
    ],
)
def test_daemon_restarts_only_when_an_update_of_its_settings_has_finished(readings):
    stand_ins = 'sleep() { :; }; read_settings() { read -r reading; echo "$reading"; }'
    lines = "\n".join([*readings.split(), "unread"])
    assert run_functions(f"{stand_ins}; wait_for_new_settings old; cat", stdin=lines) == ["unread"]
