"""Samples the cases of `matrix` tests, and selects the seeds of the random schedules.

Both derive from `get_seed`. FAIRLEAD_SCHEDULES sets the number of seeds in the `exhaustive` part.
"""

from __future__ import annotations

import os
from collections import defaultdict
from zlib import crc32

import pytest

from fairlead_testing.seeds import get_seed, list_seeds

DEFAULT_SCHEDULES = 200
BATCH_SIZE = 10
MATRIX_SAMPLE_SIZE = 2


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark the slow cases of each `matrix` test as exhaustive, except for a sample that the seed selects."""
    matrices: defaultdict[str, list[pytest.Item]] = defaultdict(list)
    for item in items:
        if item.get_closest_marker("matrix") and item.get_closest_marker("slow"):
            matrices[item.nodeid.partition("[")[0]].append(item)
    for cases in matrices.values():
        for item in sorted(cases, key=lambda case: crc32(case.name.encode(), get_seed()))[MATRIX_SAMPLE_SIZE:]:
            item.add_marker(pytest.mark.exhaustive)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "seeds" in metafunc.fixturenames:
        batches = _list_seed_batches()
        metafunc.parametrize("seeds", batches, ids=[f"{seeds.start}-{seeds.stop - 1}" for seeds in batches])


def _list_seed_batches() -> list[range]:
    seeds = list_seeds(int(os.environ.get("FAIRLEAD_SCHEDULES") or DEFAULT_SCHEDULES))
    return [seeds[start : start + BATCH_SIZE] for start in range(0, len(seeds), BATCH_SIZE)]


def pytest_report_header() -> str:
    return f"FAIRLEAD_SEED={get_seed()}"
