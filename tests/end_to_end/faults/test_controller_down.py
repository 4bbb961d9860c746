"""While the controller is down, the agent repairs its node. It reports the repairs afterward."""

from __future__ import annotations

from fairlead_testing.lab.fault_lab import FaultLab, Runs


def test_events_during_the_outage_are_reported_afterward(lab: FaultLab, before: Runs) -> None:
    last_event, since = lab.newest_event(), lab.server_time()
    lab.stop_controller()
    try:
        lab.on_server("docker rm -f fairlead-coredns")
        lab.until_runs(lambda runs: runs["coredns"].id != before["coredns"].id, "coredns is recreated")
    finally:
        lab.start_controller()
    lab.wait_for_event("container-missing", last_event, "coredns")
    after = lab.wait_for_health()
    assert {name for name in before if after[name] != before[name]} == {"coredns"}
    assert lab.created_since(since) == ["coredns"]
