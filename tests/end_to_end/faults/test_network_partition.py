"""A one-way partition between a node and its controller is reported, and changes nothing else."""

from __future__ import annotations

from fairlead_testing.lab.cluster import LabCluster, Runs

DROP_RESPONSES = "INPUT -p tcp --sport 7070:7071 -j DROP"


def test_nothing_changes_while_a_node_is_unreachable(lab: LabCluster, before: Runs) -> None:
    last_event, since = lab.newest_event(), lab.server_time()
    lab.shell(lab.node, f"iptables -I {DROP_RESPONSES}")
    try:
        event = lab.wait_for_event("node-unreachable", last_event)
        assert lab.node in event["message"]
        assert not lab.is_agent_connected(lab.node)
        assert lab.runs() == before
        assert lab.kubectl("get", "--raw", "/readyz") == "ok"
    finally:
        lab.shell(lab.node, f"iptables -D {DROP_RESPONSES}")

    lab.wait_for_event("node-connected", event["id"])
    assert lab.wait_for_health() == before
    assert lab.created_since(since) == []
