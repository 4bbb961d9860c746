"""Disk checks and warnings use the eviction thresholds of the spec instead of Kubernetes' defaults."""

from __future__ import annotations

from dataclasses import replace

import pytest
import yaml

from fairlead_cli.system.shipped_files import SPEC
from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.node import Node
from fairlead_controller.plan.desired.eviction import (
    EvictionThresholds,
    compute_threshold_bytes,
    find_eviction_thresholds,
)
from fairlead_controller.plan.status.checks import run_checks
from fairlead_controller.plan.status.facts import NodeFacts
from fairlead_controller.plan.validation.preflight.storage import check_disk_space
from fairlead_testing.planner.preflight import DISKS, GIB, build_case
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.usage import DOCKER, Disk, Usage


def find_thresholds(pool="", **overrides):
    config = yaml.safe_load(SPEC.read_text(encoding="utf-8"))["spec"] | overrides
    return find_eviction_thresholds(ClusterConfig.model_validate(config), pool)


@pytest.mark.parametrize(("overrides", "is_low"), [({}, False), ({"components": {}}, True)])
def test_lab_spec_accepts_a_large_disk_that_is_nearly_full(overrides, is_low):
    eviction = find_thresholds(**overrides)
    case = build_case(disks=tuple(replace(disk, total_bytes=500 * GIB, free_bytes=25 * GIB) for disk in DISKS))
    assert any(check_disk_space(replace(case, eviction=eviction))) is is_low
    assert (
        any(
            run_checks(
                NodeFacts(
                    Node("id", "web-1", Facts("web-1")),
                    "",
                    Usage(0, 0, (Disk(DOCKER, 25 * GIB, 500 * GIB),), 0, 0),
                    eviction,
                )
            )
        )
        is is_low
    )


@pytest.mark.parametrize(
    ("kubelet", "expected"),
    [
        ({"config": {"evictionHard": {"imagefs.available": "5%"}}}, ("1Gi", "5%")),
        ({"config": {"evictionHard": {"imagefs.available": "lots"}}}, ("1Gi", "15%")),
        ({"args": {"eviction-hard": "nodefs.available<2%,imagefs.available<3G"}}, ("2%", "3G")),
    ],
)
def test_pool_overrides_the_cluster(kubelet, expected):
    pools = {"big": {"match": {"disk": "big"}, "components": {"kubelet": kubelet}}}
    thresholds = find_thresholds("big", pools=pools)
    assert (thresholds.nodefs, thresholds.imagefs) == expected


def test_soft_and_inode_thresholds_are_read():
    kubelet = {
        "config": {"evictionHard": {"nodefs.inodesFree": "8%"}, "evictionSoft": {"nodefs.available": "50%"}},
        "args": {"eviction-soft": "imagefs.available<30%"},
    }
    expected = EvictionThresholds(nodefs_inodes="8%", soft_imagefs="30%")
    assert find_thresholds(components={"kubelet": kubelet}) == expected


@pytest.mark.parametrize(("threshold", "size"), [("2.5%", 250), ("1Ki", 1024), ("100%", 0), ("1e99999999", 10_000)])
def test_threshold_is_converted_to_bytes(threshold, size):
    assert compute_threshold_bytes(threshold, 10_000) == size
