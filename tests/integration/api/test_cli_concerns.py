"""Every status command reports a cluster whose components run but whose pods have no connectivity."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable
from pathlib import Path

import pytest

from fairlead_testing.controller.api_server import ThreadedServer
from fairlead_testing.controller.cli_runner import SPEC, Run
from fairlead_testing.controller.fake_agent import report_all_healthy, report_failed_checks
from fairlead_wire.protocol.assignment import Assignment, Observation

REASON = "cannot reach the API server"
REMEDY = "`fairlead node check lab-1`"
TIME_PATTERN = r"\d{4}-\d\d-\d\d \d\d:\d\d:\d\d"


@pytest.fixture
def connectivity(beside: ThreadedServer, monkeypatch: pytest.MonkeyPatch) -> set[bool]:
    """A switch for node lab-1: its pods cannot reach the API server while this set is empty."""
    monkeypatch.setattr("fairlead_controller.reconcile.operations.CONNECTIVITY_TIMEOUT_SECONDS", 0.3)
    monkeypatch.setattr("fairlead_controller.reconcile.concern_events.SETTLE_SECONDS", 0.1)
    healthy: set[bool] = set()

    def report(assignment: Assignment) -> Iterable[Observation]:
        return (report_all_healthy if healthy else report_failed_checks("apiserver"))(assignment)

    beside.agent("lab-1", report=report)
    return healthy


def test_cluster_without_pod_connectivity_is_not_ready(fairlead: Run, spec: Path, connectivity: set[bool]) -> None:
    applied = fairlead("apply", "-f", "cluster.yaml")
    assert applied.code == 1
    assert re.search(r"lab-1  pods  unhealthy: .*API server\n", applied.out)
    applied.expect_error(f"lab-1 {REASON}", REMEDY)

    status = fairlead("status")
    assert status.code == 0
    assert re.search(r"^lab +degraded +v1\.37\.2 +1 +1 +11/11 healthy", status.out, re.MULTILINE)
    concern_pattern = rf"\n\nConcerns:\n  .*lab-1 {REASON} \(since {TIME_PATTERN}\).*firewall.*\n    → .*{REMEDY}"
    for command in (("status",), ("node", "show", "lab-1"), ("cluster", "show", "lab")):
        output = fairlead(*command).out
        assert re.search(concern_pattern, output), command

    [concern] = json.loads(fairlead("status", "-o", "json").out)["clusters"][0]["concerns"]
    assert (concern["nodes"], concern["subject"]) == (["lab-1"], "pods")
    assert REMEDY in concern["cure"]


def test_status_of_one_cluster_shows_its_warnings(beside: ThreadedServer, fairlead: Run, spec: Path) -> None:
    beside.agent("lab-1")
    assert fairlead("apply", "-f", "cluster.yaml").code == 0
    assert fairlead("rollout", "pause", "lab").code == 0
    spec.write_text(SPEC + "  components: {kubelet: {config: {maxPods: 50}}}\n")
    assert fairlead("apply", "-f", "cluster.yaml", "--no-wait").code == 0

    for scope in ((), ("lab",)):
        assert fairlead("status", *scope).out.count("`fairlead rollout resume lab`") == 1, scope
    document = json.loads(fairlead("status", "lab", "-o", "json").out)
    assert document["concerns"] == []
    assert {warning["cluster"] for warning in document["warnings"]} == {"clusters/lab"}


def test_repeated_apply_rechecks_pod_connectivity(fairlead: Run, spec: Path, connectivity: set[bool]) -> None:
    assert fairlead("apply", "-f", "cluster.yaml").code == 1
    assert fairlead("apply", "-f", "cluster.yaml").code == 1, "an unchanged spec must not count as success"


def test_change_is_applied_despite_earlier_connectivity_failure(
    beside: ThreadedServer, fairlead: Run, spec: Path, connectivity: set[bool]
) -> None:
    fairlead("apply", "-f", "cluster.yaml")
    spec.write_text(SPEC + "  components: {kubelet: {config: {maxPods: 50}}}\n")
    changed = fairlead("apply", "-f", "cluster.yaml")
    assert (changed.code, REASON in changed.err) == (1, True)
    assert fairlead("plan", "-f", "cluster.yaml").code == 0, "the whole change was applied"

    connectivity.add(True)
    spec.write_text(SPEC + "  components: {kubelet: {config: {maxPods: 60}}}\n")
    recovered = fairlead("apply", "-f", "cluster.yaml")
    assert recovered.code == 0, recovered
    assert "==> Cluster lab is ready" in recovered.out
    events = fairlead("events").out
    assert re.search(rf"concern-begun  lab lab-1 pods: .*{REASON}", events)
    assert "concern-over  lab lab-1 pods:" in events
