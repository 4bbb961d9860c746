"""A cluster whose pods have no connectivity is not ready, even if every container runs."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Any

import pytest

from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.workloads import eventually

WORKER = "lab-2"
# Traffic that firewalls commonly block: VXLAN between nodes, and connections from pods to their own node.
RULES = {
    "pods on other nodes": "INPUT -p udp --dport 8472 -j DROP",
    "cluster DNS": "INPUT -s 10.244.0.0/16 -j DROP",
}


@pytest.fixture(params=RULES)
def blocked_target(lab: LabCluster, request: pytest.FixtureRequest) -> Iterator[str]:
    """Block traffic on the worker, and yield the target that its pods cannot reach.

    The cluster is ready again afterward.
    """
    rule = RULES[request.param]
    lab.wait_until_ready()
    lab.shell(WORKER, f"iptables -I {rule}")
    try:
        yield request.param
    finally:
        lab.shell(WORKER, f"iptables -D {rule}")
    lab.wait_until_ready()


def test_pod_connectivity_failure_is_reported_with_node_and_remedy(lab: LabCluster, blocked_target: str) -> None:
    def list_pod_concerns() -> list[dict[str, Any]]:
        return [entry for entry in lab.get_cluster()["concerns"] if entry["subject"] == "pods"]

    last_event = lab.newest_event()
    [concern] = eventually(list_pod_concerns, "a concern about pod connectivity is reported")
    assert concern["nodes"] == [WORKER]
    assert blocked_target in concern["reason"]
    assert f"fairlead node check {WORKER}" in concern["cure"]
    assert lab.get_cluster()["state"] == "degraded"
    assert blocked_target in lab.fairlead("why", WORKER).output
    applied = lab.fairlead("apply", "-f", str(lab.spec_file))
    assert WORKER in applied.output, "apply must report the connectivity concern"
    kinds = [
        event["kind"]
        for event in lab.events(last_event)
        if event["kind"] == "operation-failed" or (event["kind"], event["node"]) == ("concern-begun", WORKER)
    ]
    assert kinds == ["concern-begun", "operation-failed"]
