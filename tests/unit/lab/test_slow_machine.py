"""`lab up` resumes a failed operation while it makes progress, and never resumes a user's operation."""

from __future__ import annotations

import asyncio
from contextlib import nullcontext
from functools import partial
from unittest.mock import Mock

import pytest

from fairlead.api.v1 import clusters_pb2, nodes_pb2, operations_pb2
from fairlead.api.v1.operations_pb2 import Operation, Step
from fairlead_cli.bringup import fleet
from fairlead_cli.lab import cluster
from fairlead_cli.lab.names import Lab
from fairlead_wire.errors import FairleadError, Problem, Refused
from fairlead_wire.reasons import Reason

SUCCEEDED = Operation(state=operations_pb2.OPERATION_STATE_SUCCEEDED)


def build_failed(healthy):
    return Operation(
        name="own", error="late", state=operations_pb2.OPERATION_STATE_FAILED, steps=[Step(state="healthy")] * healthy
    )


@pytest.mark.parametrize(
    ("recorded", "later", "unused"),
    [
        ("own", [*map(build_failed, (2, 3, 3, 3, 4, 5)), SUCCEEDED], []),
        ("own", [*[build_failed(2)] * fleet.MAX_RETRIES, SUCCEEDED], [SUCCEEDED]),
        ("earlier", [SUCCEEDED], [SUCCEEDED]),
    ],
    ids=["progress", "no progress", "a user's apply"],
)
def test_spec_is_applied_again_only_after_progress(tmp_path, monkeypatch, recorded, later, unused):
    monkeypatch.setenv("XDG_STATE_HOME", str(tmp_path))
    lab, results = Lab(), iter(later)
    lab.directory.mkdir(parents=True)
    lab.operation_file.write_text(recorded)
    monkeypatch.setattr(fleet, "find_unfinished_operation", lambda lab: build_failed(2))
    monkeypatch.setattr(fleet, "watch_operation", lambda lab, operation, *_: operation)
    monkeypatch.setattr(fleet, "submit_spec", lambda lab, spec: next(results))
    with pytest.raises(FairleadError) if unused and recorded == "own" else nullcontext():
        assert (cluster.wait_until_settled(lab, print) == "healthy") is (recorded == "own")
    assert list(results) == unused


def test_retry_waits_for_an_agent_that_has_missed_its_heartbeats(tmp_path, monkeypatch):
    (spec := tmp_path / "cluster.yaml").touch()
    states = [nodes_pb2.NODE_STATE_REACHABLE, *[nodes_pb2.NODE_STATE_UNREACHABLE] * 5]

    def respond(target, work):
        assert not target.skipped_checks
        if work is fleet.list_nodes:
            return [nodes_pb2.Node(name="nodes/lab-1", state=states.pop()), nodes_pb2.Node(name="nodes/unrelated")]
        if states:
            raise Refused("Failed.", "Retry.", [Problem("lab-1", "[reachable]")], Reason.CHECKS_FAILED)
        return clusters_pb2.ApplyClusterResponse(operation=SUCCEEDED)

    monkeypatch.setattr(fleet, "watch_operation", lambda target, operation, *_: operation)
    monkeypatch.setattr(fleet, "run_with_client", respond)
    monkeypatch.setattr(fleet, "wait_until", partial(fleet.wait_until, sleep=lambda _: None))
    fleet.finish_operation(fleet.ClusterTarget(None, "lab", "retry"), build_failed(2), spec, print)
    assert not states


@pytest.mark.parametrize(
    ("stalled", "ending"),
    [
        ([Step(component="ingress", state="starting", message="no space.")], " s: ingress starting: no space."),
        ([], " s."),
    ],
)
def test_stalled_operation_names_the_step_that_has_started(monkeypatch, stalled, ending):
    others = [Step(component="etcd", state=state, message="other") for state in ("healthy", "waiting", "pending")]
    client = Mock(context=Mock(file="ci.json"))

    async def follow_forever(client, operation, display, observe):
        observe(Operation(steps=[*others, *stalled]))
        await asyncio.Event().wait()

    monkeypatch.setattr(fleet, "OPERATION_STALL_SECONDS", 0)
    monkeypatch.setattr(fleet, "follow_operation", follow_forever)
    monkeypatch.setattr(fleet, "run_with_client", lambda target, work: asyncio.run(work(client)))
    with pytest.raises(FairleadError) as caught:
        fleet.watch_operation(fleet.ClusterTarget(None, "lab", "retry"), Operation(), print, lambda _: False)
    assert caught.value.message.endswith(ending)
