"""A cluster whose pods have no connectivity is not ready, even if every container runs."""

from __future__ import annotations

import json
from collections.abc import Iterator
from functools import partial
from typing import Any

import pytest

from fairlead_cli.bringup.wait import wait_until
from fairlead_cli.lab.spec import prepare_spec

from .conftest import RunningLab

TIMEOUT_SECONDS = 300.0  # Only ends a stuck test. `make bench` enforces how soon the failure is reported.
WORKER = "lab-2"
# Traffic that firewalls commonly block: VXLAN between nodes, and connections from pods to their own node.
RULES = {
    "pods on other nodes": "INPUT -p udp --dport 8472 -j DROP",
    "cluster DNS": "INPUT -s 10.244.0.0/16 -j DROP",
}


@pytest.fixture(params=RULES)
def blocked_target(lab: RunningLab, request: pytest.FixtureRequest) -> Iterator[str]:
    """Block traffic on the worker, and yield the target that its pods cannot reach.

    The cluster is ready again afterward.
    """
    rule = RULES[request.param]
    wait_until(
        partial(is_ready, lab),
        description="the cluster is ready",
        timeout=TIMEOUT_SECONDS,
        advice=partial(get_status_output, lab),
    )
    lab.on_server(f"iptables -I {rule}", node=WORKER)
    try:
        yield request.param
    finally:
        lab.on_server(f"iptables -D {rule}", node=WORKER)
    wait_until(
        partial(is_ready, lab),
        description="the cluster is ready again",
        timeout=TIMEOUT_SECONDS,
        advice=partial(get_status_output, lab),
    )


def test_pod_connectivity_failure_is_reported_with_node_and_remedy(lab: RunningLab, blocked_target: str) -> None:
    def list_pod_concerns() -> list[dict[str, Any]]:
        return [entry for entry in get_cluster(lab)["concerns"] if entry["subject"] == "pods"]

    last_event = max(int(event["id"]) for event in list_events(lab))
    [concern] = wait_until(
        list_pod_concerns,
        description="a concern about pod connectivity is reported",
        timeout=TIMEOUT_SECONDS,
        advice=partial(get_status_output, lab),
    )
    assert concern["nodes"] == [WORKER]
    assert blocked_target in concern["reason"]
    assert f"fairlead node check {WORKER}" in concern["cure"]
    assert get_cluster(lab)["state"] == "degraded"
    assert blocked_target in lab.fairlead("why", WORKER).output
    applied = lab.fairlead("apply", "-f", str(prepare_spec(lab.lab)), timeout=TIMEOUT_SECONDS)
    assert WORKER in applied.output, "apply must report the connectivity concern"
    kinds = [
        event["kind"]
        for event in list_events(lab)
        if int(event["id"]) > last_event
        if event["kind"] == "operation-failed" or (event["kind"], event["node"]) == ("concern-begun", WORKER)
    ]
    assert kinds == ["concern-begun", "operation-failed"]


def list_events(lab: RunningLab) -> list[dict[str, Any]]:
    """Return the latest events, oldest first."""
    return list(json.loads(lab.fairlead("events", "-o", "json", "--last", "500").output))


def get_cluster(lab: RunningLab) -> dict[str, Any]:
    """Return the lab's cluster as `fairlead status` reports it."""
    [status] = json.loads(lab.fairlead("status", "-o", "json").output)["clusters"]
    return dict(status)


def is_ready(lab: RunningLab) -> bool:
    return bool(get_cluster(lab)["state"] == "ready")


def get_status_output(lab: RunningLab) -> str:
    return lab.fairlead("status").output
