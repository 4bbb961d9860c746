"""Runs the script with which the local storage add-on deletes a volume's directory."""

import os
import subprocess
from pathlib import Path

from fairlead_controller.plan.desired.addons import local_path, local_storage


def tear_down(directory: Path, now: float, free_kib: int = 1 << 30) -> None:
    """Run the script as its helper pod does, with this time and free space."""
    fakes = f"date() {{ echo {int(now)}; }}; stat() {{ echo {free_kib}; }}\n"
    script = fakes + local_storage._RENAME_SCRIPT + local_path._TEARDOWN_SCRIPT
    subprocess.run(["sh", "-c", script], env={"PATH": os.defpath, "VOL_DIR": str(directory)}, check=True)
