"""Finds the programs that deploy/test-packages.sh installs."""

from __future__ import annotations

import os
import shutil
from pathlib import Path

from suites import NO_PACKAGES_VARIABLE


def find_packaged_program(name: str, *directories: Path) -> str:
    """Return the path of a program, from the first of `directories` that has it or from the PATH.

    In a part that does not install the packages, this fails even if the program exists. Otherwise, a test with the
    wrong markers would pass on a machine that has run another part, and fail on a new one.
    """
    if part := os.environ.get(NO_PACKAGES_VARIABLE):
        raise RuntimeError(f"The part `{part}` does not install {name}. Add the marker `external` to this test.")
    if not (program := shutil.which(name, path=os.pathsep.join([*map(str, directories), *os.get_exec_path()]))):
        raise RuntimeError(f"{name} is not installed. Run deploy/test-packages.sh as root.")
    return program
