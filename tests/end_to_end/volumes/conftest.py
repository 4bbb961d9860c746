"""Three nodes and a bucket behind a link that tests can slow down. Each test starts without pods or volumes."""

import math

import pytest

from fairlead_cli.lab.names import Lab
from fairlead_testing.lab.bucket_link import run_bucket_link
from fairlead_testing.lab.volume_lab import Disk, delete_workloads, run_volume_lab, set_bucket
from fairlead_testing.s3_server import run_s3_server

LAB = Lab("disks", 3)
# The third node has no loop device, so its volumes survive a power failure.
DISKS = (Disk(LAB.nodes[0], "xfs", 8), Disk(LAB.nodes[1], "ext4", 8, has_kubelet=True))


@pytest.fixture(scope="session")
def s3():
    with run_s3_server() as server:
        yield server


@pytest.fixture(scope="session")
def link(s3):
    with run_bucket_link(s3.endpoint) as running:
        yield running


@pytest.fixture(scope="session")
def shared_lab(s3, link):
    with run_volume_lab(LAB, DISKS) as running:
        set_bucket(running, s3, link.endpoint)
        yield running


@pytest.fixture
def lab(shared_lab, link):
    link.bytes_per_second = math.inf
    delete_workloads(shared_lab)
    return shared_lab


@pytest.fixture(params=DISKS, ids=lambda disk: disk.kind)
def disk(request):
    return request.param
