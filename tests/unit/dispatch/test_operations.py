"""The state transitions of an operation, and their events."""

from __future__ import annotations

from dataclasses import replace

import pytest

from fairlead_controller.fleet_state.events import describe_move, make_observation_event
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase
from fairlead_controller.model.move import Move, MoveAction
from fairlead_controller.model.operation import Operation, OperationKind, OperationState, Step
from fairlead_controller.reconcile.operations import StepTimers, advance_operation, make_operation_end_event
from fairlead_testing.controller.lab_cluster import build_lab_spec
from fairlead_testing.planner.terms import assert_mentions
from fairlead_wire.protocol.assignment import Observation, Subject
from fairlead_wire.protocol.task import TaskState

LAB = Cluster("lab", 3, build_lab_spec())
APPLY = Operation("op", "lab", OperationKind.APPLY, 3, cause_id=9)
DELETE = replace(APPLY, kind=OperationKind.DELETE)
DELETING = replace(LAB, phase=ClusterPhase.DELETING)


@pytest.mark.parametrize(
    ("operation", "cluster", "done", "failure", "state"),
    [
        (APPLY, LAB, False, "", OperationState.RUNNING),
        (APPLY, LAB, True, "", OperationState.SUCCEEDED),
        (APPLY, LAB, False, "etcd failed", OperationState.FAILED),
        (APPLY, replace(LAB, revision=4), True, "etcd failed", OperationState.SUPERSEDED),
        (APPLY, DELETING, True, "", OperationState.SUPERSEDED),
        (DELETE, DELETING, True, "", OperationState.RUNNING),  # done only when the cluster is gone
        (DELETE, DELETING, False, "it failed", OperationState.FAILED),
    ],
)
def test_operation_state_follows_cluster_progress(
    operation: Operation, cluster: Cluster, done: bool, failure: str, state: OperationState
) -> None:
    after = advance_operation(operation, cluster, done, failure, 50.0)
    assert after.state is state
    assert after.ended_at == (0.0 if state is OperationState.RUNNING else 50.0)


def test_operation_end_event_includes_cause() -> None:
    event = make_operation_end_event(
        replace(APPLY, state=OperationState.FAILED, error="etcd on node-1 failed: no space")
    )
    assert (event.kind, event.cause_id) == ("operation-failed", 9)
    assert_mentions(event.message, "Revision 3 ... lab ... etcd on node-1 failed: no space")


def test_a_step_keeps_its_time_until_its_state_changes() -> None:
    times = iter([10.0, 20.0, 30.0])
    timers = StepTimers(lambda: next(times))
    starting = Step("node-1", "etcd", "starting")
    assert [step.since for step in timers.stamp_steps("lab", [starting])] == [10.0]
    assert [step.since for step in timers.stamp_steps("lab", [replace(starting, message="probing")])] == [10.0]
    assert [step.since for step in timers.stamp_steps("lab", [replace(starting, state="healthy")])] == [20.0]
    timers.forget("lab")
    assert [step.since for step in timers.stamp_steps("lab", [replace(starting, state="healthy")])] == [30.0]


def test_move_message_names_action_and_node() -> None:
    assert describe_move(Move(MoveAction.PLACE, "n1", "node-1", "etcd")) == "Deploy etcd on node-1."
    assert describe_move(Move(MoveAction.CLAIM, "n1", "node-1")) == "Add node-1 to the cluster."
    configure = Move(MoveAction.CONFIGURE, "n1", "node-1", details=("- remove a", "- remove b"))
    assert describe_move(configure) == "Configure node-1 (- remove a; - remove b)."


STARTING = Observation(Subject.TASK, "etcd", "h", TaskState.STARTING)
HEALTHY = replace(STARTING, state=TaskState.HEALTHY)


@pytest.mark.parametrize(
    ("before", "now", "kind"),
    [
        (None, STARTING, None),
        (STARTING, HEALTHY, "task-healthy"),
        (HEALTHY, replace(HEALTHY, restarts=1), None),
        (HEALTHY, replace(HEALTHY, hash="other"), "task-healthy"),
        (HEALTHY, replace(HEALTHY, state=TaskState.UNHEALTHY), "task-unhealthy"),
        (None, Observation(Subject.FILE, "/etc/a", "h", TaskState.HEALTHY), None),
        (None, Observation(Subject.FILE, "/etc/a", "h", TaskState.FAILED, "read-only"), "file-failed"),
        (None, Observation(Subject.QUESTION, "dns", "h", TaskState.UNHEALTHY, "no answer"), None),
        (None, Observation(Subject.ORPHAN, "old", "h", TaskState.HEALTHY), "orphan-seen"),
        (None, Observation(Subject.REMOVAL, "etcd", "h", TaskState.REMOVED), "removal-done"),
    ],
)
def test_only_significant_observation_changes_are_logged(
    before: Observation | None, now: Observation, kind: str | None
) -> None:
    event = make_observation_event("node-1", "lab", before, now, 4)
    assert (event.kind if event else None) == kind
