"""Two servers without agents, shared by the tests of host configurations. Each test starts and ends with no cluster."""

from __future__ import annotations

from collections.abc import Iterator

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.labs import run_bare_servers


@pytest.fixture(scope="session")
def conditions_lab() -> Iterator[LabCluster]:
    """The running servers, removed at the end of the session."""
    with run_bare_servers(Lab("conditions", 2)) as lab_servers:
        yield lab_servers


@pytest.fixture
def servers(conditions_lab: LabCluster) -> Iterator[LabCluster]:
    """The servers, with any cluster deleted before and after the test."""
    conditions_lab.delete_cluster()
    yield conditions_lab
    conditions_lab.delete_cluster()
