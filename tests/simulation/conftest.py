"""Sample the cases of `matrix` tests, and select the seeds for `test_schedules` from environment variables.

FAIRLEAD_SCHEDULES  How many schedules to run. Default: 2000.
FAIRLEAD_SHARD      Run that many schedules from another range of seeds. Shards start at 0 and do not overlap.
FAIRLEAD_FIRST      Skip the seeds below this one, to resume an interrupted run.
FAIRLEAD_SEED       Run only this seed, and print its whole trace if it fails.
"""

from __future__ import annotations

import os
from collections import defaultdict
from zlib import crc32

import pytest

BATCH_SIZE = 50
MATRIX_SAMPLE_SIZE = 2


@pytest.hookimpl(tryfirst=True)
def pytest_collection_modifyitems(items: list[pytest.Item]) -> None:
    """Mark the slow cases of each `matrix` test as exhaustive, except for a sample that is the same in every run."""
    matrices: defaultdict[str, list[pytest.Item]] = defaultdict(list)
    for item in items:
        if item.get_closest_marker("matrix") and item.get_closest_marker("slow"):
            matrices[item.nodeid.partition("[")[0]].append(item)
    for cases in matrices.values():
        for item in sorted(cases, key=lambda case: crc32(case.name.encode()))[MATRIX_SAMPLE_SIZE:]:
            item.add_marker(pytest.mark.exhaustive)


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    if "seeds" in metafunc.fixturenames:
        batches = _list_seed_batches()
        metafunc.parametrize("seeds", batches, ids=[f"{seeds.start}-{seeds.stop - 1}" for seeds in batches])


def _list_seed_batches() -> list[range]:
    if seed := os.environ.get("FAIRLEAD_SEED"):
        return [range(int(seed), int(seed) + 1)]
    count = int(os.environ.get("FAIRLEAD_SCHEDULES") or 2000)
    shard = int(os.environ.get("FAIRLEAD_SHARD") or 0)
    start, stop = max(shard * count, int(os.environ.get("FAIRLEAD_FIRST") or 0)), (shard + 1) * count
    return [range(first, min(first + BATCH_SIZE, stop)) for first in range(start, stop, BATCH_SIZE)]
