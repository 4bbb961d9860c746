"""Runs the script with which the local storage add-on deletes a volume's directory."""

import os
import subprocess
from pathlib import Path
from typing import Any

from fairlead_controller.plan.desired.addons import local_path, local_storage
from fairlead_testing.planner.world import build_spec


def tear_down(
    directory: Path,
    now: float,
    free_kib: int = 1 << 30,
    total_kib: int = 1 << 30,
    is_dedicated: bool = False,
    **overrides: Any,
) -> None:
    """Run the script as its helper pod does, with this time, disk and spec."""
    fakes = f"date() {{ echo {int(now)}; }}\n"
    sizes = f"%a*) echo {free_kib};; *%c) echo {'$4' if is_dedicated else 'shared'};; *) echo {total_kib};;"
    fakes += f"stat() {{ case $3 in {sizes} esac; }}\n"
    script = fakes + local_storage.build_rename_script(build_spec(**overrides).spec) + local_path._TEARDOWN_SCRIPT
    subprocess.run(["sh", "-c", script], env={"PATH": os.defpath, "VOL_DIR": str(directory)}, check=True)
