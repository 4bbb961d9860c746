"""Disk checks and warnings use the eviction thresholds of the spec instead of Kubernetes' defaults."""

from __future__ import annotations

import json
from dataclasses import replace

import pytest
import yaml

from fairlead_cli.system.shipped_files import SPEC
from fairlead_controller.fleet_state.disk_reserve import DiskReserve, find_node_thresholds
from fairlead_controller.model.cluster_spec import ClusterConfig
from fairlead_controller.model.edition import LATEST_EDITION, Edition
from fairlead_controller.model.node import Node, NodeRole
from fairlead_controller.plan.desired.eviction import (
    EvictionThresholds,
    compute_threshold_bytes,
    find_eviction_thresholds,
)
from fairlead_controller.plan.status.checks import run_checks
from fairlead_controller.plan.status.facts import NodeFacts
from fairlead_controller.plan.validation.preflight.storage import check_disk_space
from fairlead_testing.planner.preflight import DISKS, GIB, build_case
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.usage import DOCKER, ETCD, KUBELET, Disk, Usage


def find_thresholds(pool="", **overrides):
    config = yaml.safe_load(SPEC.read_text(encoding="utf-8"))["spec"] | overrides
    return find_eviction_thresholds(ClusterConfig.model_validate(config), pool, False)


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


NODEFS, IMAGEFS = "nodefs.available", "imagefs.available"
BOUNDED = {NODEFS: "10Gi", IMAGEFS: "15Gi"}
HIGH, LOW = "imageGCHighThresholdPercent", "imageGCLowThresholdPercent"


def build_server(gib, edition=LATEST_EDITION, kubelet=None, **facts):
    """Return the kubelet's disk settings, and the thresholds that the controller assumes."""
    sizes = dict.fromkeys(("kubelet_disk_gib", "docker_disk_gib", "containerd_disk_gib"), gib)
    node = build_node(**sizes | facts)
    cluster = replace(build_cluster(components={"kubelet": kubelet or {}}), edition=edition)
    world = World((node,), cluster)
    world.run()
    [file] = (item for item in world.assignments[node.id].files if item.path.endswith("kubelet/config.yaml"))
    config = json.loads(file.content)
    settings = tuple(config.get(key) for key in ("evictionHard", HIGH, LOW))
    return settings, find_node_thresholds(cluster, node, NodeRole.CONTROL_PLANE)


@pytest.mark.parametrize(
    ("server", "settings", "reserve_gib"),
    [
        ({"gib": 100}, (None, None, None), 17),
        ({"gib": 200}, (BOUNDED, 93, 90), 17),
        ({"gib": 2048}, (BOUNDED, 99, 98), 17),
        ({"gib": 200, "kubelet_disk_gib": 20}, ({IMAGEFS: "15Gi"}, 93, 90), 17),
        ({"gib": 200, "edition": Edition.VERSION_0_6}, (None, None, None), 32),
        ({"gib": 200, "kubelet_disk_gib": 0}, (None, None, None), 32),
        ({"gib": 200, "kubelet": {"config": {HIGH: 85}}}, (BOUNDED, 85, None), 17),
        ({"gib": 200, "kubelet": {"args": {"image-gc-low-threshold": "70"}}}, (BOUNDED, None, None), 17),
        ({"gib": 200, "kubelet": {"args": {"eviction-hard": f"{NODEFS}<20%"}}}, (None, None, None), 42),
        ({"gib": 200, "kubelet": {"config": {"mergeDefaultEvictionSettings": False}}}, (None, None, None), 32),
        (
            {"gib": 200, "kubelet": {"config": {"evictionHard": {IMAGEFS: "15%"}}}},
            ({NODEFS: "10Gi", IMAGEFS: "15%"}, None, None),
            32,
        ),
    ],
)
def test_only_default_thresholds_are_bounded_and_the_reserve_follows_the_kubelet(server, settings, reserve_gib):
    actual, thresholds = build_server(**server)
    assert (actual, DiskReserve(thresholds).compute_bytes(server["gib"] * GIB)) == (settings, reserve_gib * GIB)


@pytest.mark.parametrize(
    ("total", "free", "is_low"), [(200, 36, False), (252, 40, False), (2048, 40, False), (2048, 14, True)]
)
def test_large_disk_is_low_only_near_the_bounded_threshold(total, free, is_low):
    _, eviction = build_server(total)
    case = build_case(disks=tuple(replace(disk, total_bytes=total * GIB, free_bytes=free * GIB) for disk in DISKS))
    usage = Usage(0, 0, tuple(Disk(purpose, free * GIB, total * GIB) for purpose in (DOCKER, KUBELET, ETCD)), 0, 0)
    concerns = run_checks(NodeFacts(Node("id", "web-1", Facts("web-1")), "", usage, eviction))
    assert (any(check_disk_space(replace(case, eviction=eviction))), bool(concerns)) == (is_low, is_low)
