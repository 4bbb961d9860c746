"""Provides restic to the lab's controller, which runs outside its image and prunes volume backups."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from fairlead_cli.lab.names import Lab

DIRECTORY = "controller-programs"


def install_binary(lab: Lab, program: Path) -> None:
    """Copy restic to the directory that `build_environment` adds to PATH."""
    (lab.directory / DIRECTORY).mkdir(parents=True, exist_ok=True)
    shutil.copy(program, lab.directory / DIRECTORY / "restic")


def build_environment(lab: Lab) -> dict[str, str]:
    """Return the environment variables with which the controller finds restic."""
    return {"PATH": f"{lab.directory / DIRECTORY}:{os.environ.get('PATH', os.defpath)}"}
