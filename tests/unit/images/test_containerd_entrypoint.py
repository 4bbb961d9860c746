"""containerd's entrypoint, with a stand-in for the command that enters the host."""

import subprocess

from fairlead_cli.shipped_files import ROOT


def test_daemon_does_not_inherit_dockers_low_limit_of_open_files(tmp_path):
    script = (ROOT / "deploy/images/containerd/entrypoint.sh").read_text(encoding="utf-8")
    functions, _ = script.split("\ninstall_programs\n")
    (tmp_path / "bin").mkdir()
    (tmp_path / "bin/setpriv").write_text("#!/bin/sh\nulimit -Sn; ulimit -Hn\n", encoding="utf-8")
    (tmp_path / "bin/setpriv").chmod(0o755)
    start = "home=$1; cgroups=$1; ulimit -n 4096; ulimit -Sn 1024; run_daemon"
    limits = subprocess.check_output(["sh", "-c", f"{functions}\n{start}", "sh", tmp_path], text=True, timeout=60)
    assert limits.split() in (["1048576", "1048576"], ["4096", "4096"])  # with and without CAP_SYS_RESOURCE
