"""One single-node lab for all fault tests. Each test starts with a healthy cluster and must leave it healthy."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.cluster import LabCluster, Runs
from fairlead_testing.lab.labs import run_lab


@pytest.fixture(scope="session")
def lab() -> Iterator[LabCluster]:
    with run_lab(Lab("faults", 1), "--addons=basic") as cluster:
        yield cluster


@pytest.fixture
def before(lab: LabCluster) -> Runs:
    """The containers that run before the fault, once the cluster is healthy."""
    return lab.wait_for_health()
