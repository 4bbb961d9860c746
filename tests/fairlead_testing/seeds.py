"""The seed of a test run. Each commit tests other schedules, and a repeated run of a commit tests the same ones."""

from __future__ import annotations

import os
from functools import cache
from pathlib import Path

from suite_results import describe_checkout


@cache
def get_seed() -> int:
    """Return FAIRLEAD_SEED, or the first digits of the commit. Outside a Git checkout, return 0."""
    if seed := os.environ.get("FAIRLEAD_SEED"):
        return int(seed)
    return int(describe_checkout(Path(__file__).parents[2])[:7] or "0", 16)


def list_seeds(count: int) -> range:
    """Return `count` consecutive seeds, starting with `get_seed`."""
    return range(get_seed(), get_seed() + count)
