"""The fleet summary: its headline, the grouping of concerns, and concerns outside clusters."""

from __future__ import annotations

import pytest

from fairlead.api.v1.clusters_pb2 import Cluster
from fairlead.api.v1.concerns_pb2 import Concern
from fairlead.api.v1.nodes_pb2 import Node
from fairlead_controller.model.disk_usage import ControllerDisk
from fairlead_controller.model.fleet import FleetRecord
from fairlead_testing.planner.concerns import (
    list_fleet_concerns,
)
from fairlead_wire.display.fleet_summary import FleetSummary, group_concerns

DAY = 86_400


@pytest.mark.parametrize(
    ("second", "state", "severity", "headline"),
    [
        ("REACHABLE", "READY", "WARNING", "All 2 nodes are connected"),
        ("UNREACHABLE", "DEGRADED", "ERROR", "1 of 2 nodes are connected"),
        ("REACHABLE", "DEGRADED", "ERROR", "Cluster lab is degraded"),
        ("REACHABLE", "CHANGING", "ERROR", "1 concern"),
    ],
)
def test_headline_reflects_unhealthy_fleet(second, state, severity, headline):
    nodes = {"a": Node(state="NODE_STATE_REACHABLE"), "b": Node(state=f"NODE_STATE_{second}")}
    cluster, concern = (
        Cluster(name="clusters/lab", state=f"CLUSTER_STATE_{state}"),
        Concern(severity=f"CONCERN_SEVERITY_{severity}"),
    )
    assert FleetSummary(nodes, [cluster], [concern]).headline == headline


def test_only_similar_concerns_are_grouped():
    concerns = [
        Concern(nodes=[node], reason=f"etcd on {node} is {condition}.")
        for node, condition in zip("abcd", ("unhealthy", "unhealthy", "full", "unhealthy"), strict=True)
    ]
    assert [group.message for group in group_concerns(concerns)] == [
        "etcd on a is unhealthy. Also affects 2 other nodes.",
        "etcd on c is full.",
    ]


@pytest.mark.parametrize(
    ("housing", "subjects"),
    [
        (ControllerDisk(50, 100, 9 * DAY), []),
        (ControllerDisk(9, 100, 9 * DAY), ["disk"]),
        (ControllerDisk(50, 100, 7 * DAY), ["backup"]),
        (ControllerDisk(50, 100), ["backup"]),
    ],
)
def test_controller_reports_its_disk_and_backup_concerns(housing, subjects):
    assert [
        concern.subject
        for concern in list_fleet_concerns(
            "controller-disk-low",
            "controller-backup-stopped",
            record=FleetRecord("f", 1, "", "", DAY),
            disk=housing,
            now=10 * DAY,
        )
    ] == subjects
