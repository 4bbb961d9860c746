"""Runs the script with which the local storage add-on deletes a volume's directory."""

import os
import subprocess
from pathlib import Path
from typing import Any

from fairlead_controller.plan.desired.addons import local_path, local_storage
from fairlead_testing.planner.world import build_spec


def tear_down(directory: Path, now: float, free_kib: int = 1 << 30, total_kib: int = 1 << 30, **overrides: Any) -> None:
    """Run the script as its helper pod does, with this time, disk and spec."""
    fakes = f"date() {{ echo {int(now)}; }}\n"
    fakes += f"stat() {{ case $3 in %a*) echo {free_kib};; *) echo {total_kib};; esac; }}\n"
    script = fakes + local_storage.build_rename_script(build_spec(**overrides).spec) + local_path._TEARDOWN_SCRIPT
    subprocess.run(["sh", "-c", script], env={"PATH": os.defpath, "VOL_DIR": str(directory)}, check=True)
