"""While the controller is down, the agent repairs its node. It reports the repairs afterward."""

from __future__ import annotations

from fairlead_testing.lab.cluster import LabCluster, Runs
from fairlead_testing.lab.controller_process import start_controller, stop_controller


def test_events_during_the_outage_are_reported_afterward(lab: LabCluster, before: Runs) -> None:
    last_event, since = lab.newest_event(), lab.server_time()
    stop_controller(lab.lab)
    try:
        lab.shell(lab.node, "docker rm -f fairlead-coredns")
        lab.wait_for_runs(lambda runs: runs["coredns"].id != before["coredns"].id, "coredns is recreated")
    finally:
        start_controller(lab.lab)
    lab.wait_for_event("container-missing", last_event, "coredns")
    after = lab.wait_for_health()
    assert {name for name in before if after[name] != before[name]} == {"coredns"}
    assert lab.created_since(since) == ["coredns"]
