"""The seed of a test run. Each commit tests other schedules, and a repeated run of a commit tests the same ones."""

from __future__ import annotations

import os
import subprocess
from functools import cache
from pathlib import Path

SEED_VARIABLE = "FAIRLEAD_SEED"


@cache
def get_seed() -> int:
    """Return FAIRLEAD_SEED, or the first digits of the commit. Outside a Git checkout, return 0."""
    if seed := os.environ.get(SEED_VARIABLE):
        return int(seed)
    try:
        commit = subprocess.run(
            ["git", "rev-parse", "HEAD"], cwd=Path(__file__).parent, capture_output=True, timeout=60, check=True
        ).stdout
    except (OSError, subprocess.CalledProcessError):
        return 0
    return int(commit[:7], 16)
