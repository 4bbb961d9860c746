"""`fairlead node check`, and the preflight findings that `plan` and `apply` print for joining nodes."""

from __future__ import annotations

import json
import re
from pathlib import Path

from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import Run
from fairlead_testing.planner.preflight import build_inspection
from fairlead_wire.protocol.inspection import Listener

PORT_IN_USE = build_inspection(
    hostname="lab-1",
    listeners=(Listener("tcp", "0.0.0.0", 6443, "nginx (process 7)"),),
    live_restore=False,
)
EXPECTED_OUTPUT = """\
lab-1 as control-plane: 1 error, 1 warning
  error    ports         TCP port 6443 (0.0.0.0) is in use by nginx (process 7), but kube-apiserver requires it.
                         → Stop nginx (process 7), or move it to another port.
  warning  live-restore  Docker's live-restore is disabled, so restarting Docker stops every pod on this node.
                         → Set "live-restore": true in /etc/docker/daemon.json, then run `systemctl reload docker`.
"""


def test_node_check_prints_each_finding_with_reason_and_remedy(beside: ThreadedServer, fairlead: Run) -> None:
    beside.agent("lab-1", inspection=PORT_IN_USE)
    result = fairlead("node", "check")
    assert (result.code, result.err) == (1, "")
    assert result.out == EXPECTED_OUTPUT
    [check] = json.loads(fairlead("node", "check", "lab-1", "-o", "json").out)
    assert (check["node"], check["role"]) == ("nodes/lab-1", "control-plane")
    assert [(finding["check"], finding["severity"]) for finding in check["findings"]] == [
        ("ports", "error"),
        ("live-restore", "warning"),
    ]


def test_node_check_succeeds_with_only_warnings(beside: ThreadedServer, fairlead: Run) -> None:
    beside.agent("lab-1", inspection=PORT_IN_USE)
    result = fairlead("node", "check", "lab-1", "--role", "worker")
    assert result.code == 0
    assert result.out.startswith("lab-1 as worker: 1 warning\n")


def test_node_check_succeeds_without_findings(beside: ThreadedServer, fairlead: Run) -> None:
    beside.agent("lab-1")
    result = fairlead("node", "check")
    assert (result.code, result.out) == (0, "lab-1 as control-plane: all checks passed\n")


def test_node_check_reports_unknown_node_and_empty_fleet(fairlead: Run) -> None:
    assert "`fairlead node token create`" in fairlead("node", "check").out
    fairlead("node", "check", "none").expect_error("'none' not found", "`fairlead node ls`")


def test_apply_is_refused_until_the_failed_check_is_fixed(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    agent = beside.agent("lab-1", inspection=PORT_IN_USE)
    planned = fairlead("plan", "-f", "cluster.yaml")
    assert planned.code == 1
    assert fairlead("plan", "-f", "cluster.yaml", "--skip-check", "ports").code == 2
    assert re.search(r"1 error, 1 warning\.\n  error    ports         lab-1: .*nginx", planned.out)
    assert "\nFix the errors" in planned.out
    arguments = planned.out.rstrip().splitlines()[-1].split()[1:]

    refused = fairlead(*arguments)
    refused.expect_error("\n  lab-1: [ports] ", "6443", "nginx (process 7)", "`--skip-check ports`")
    assert json.loads(fairlead("cluster", "ls", "-o", "json").out) == []

    agent.inspection = build_inspection(hostname="lab-1", live_restore=False)
    applied = fairlead(*arguments)
    assert applied.code == 0, applied
    assert applied.err.startswith("warning  live-restore  lab-1: ")


def test_skip_check_bypasses_a_check_and_records_an_event(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    beside.agent("lab-1", inspection=PORT_IN_USE)
    fairlead("apply", "-f", "cluster.yaml", "--skip-check", "port").expect_error("skip_checks: port ")
    assert fairlead("apply", "-f", "cluster.yaml", "--skip-check", "ports").code == 0
    assert "ports on lab-1" in fairlead("events", "--kind", "checks-skipped").out
