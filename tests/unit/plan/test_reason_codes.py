"""The controller decides by reason code whatever the wording is, and still understands agents that send no code."""

from __future__ import annotations

import pytest

from fairlead.agent.v1 import session_pb2
from fairlead_controller.fleet_state.events import make_observation_event
from fairlead_controller.model.concern import Concern
from fairlead_controller.model.event import Event
from fairlead_controller.model.operation import Operation, OperationKind, OperationState
from fairlead_controller.plan.status.causes import CONTAINER_DIED, EventHistory, find_causes
from fairlead_controller.plan.status.component_concerns import DOCKER_REMEDY, LOGS_REMEDY
from fairlead_testing.planner.concerns import list_concerns
from fairlead_testing.planner.world import World, build_cluster, build_node
from fairlead_wire.protocol.assignment import Observation, ObservationReason, Subject
from fairlead_wire.protocol.codec import from_message
from fairlead_wire.protocol.task import TaskState

NO_CODE = ObservationReason.UNSPECIFIED


def report(message: str, reason: ObservationReason, state: TaskState = TaskState.UNHEALTHY) -> Concern:
    """Return the concern that results from one report about the kubelet of a converged cluster."""
    world = World((build_node(1),), build_cluster())
    world.run()
    task = world.assignments["id-lab-1"].find_task("kubelet")
    assert task is not None
    world.record_observation("id-lab-1", Observation(Subject.TASK, "kubelet", task.hash, state, message, reason=reason))
    [concern] = list_concerns(
        world.snapshot(), Operation("op", "lab", OperationKind.APPLY, 1, OperationState.SUCCEEDED)
    )
    return concern


@pytest.mark.parametrize(
    ("message", "reason", "remedy"),
    [
        ("any text", ObservationReason.DOCKER_UNREACHABLE, DOCKER_REMEDY),
        ("probe failed; Docker does not answer", NO_CODE, DOCKER_REMEDY),
        ("a log line: Docker does not answer", ObservationReason.CONTAINER_EXITED, LOGS_REMEDY),
        ("any text", NO_CODE, LOGS_REMEDY),
    ],
)
def test_remedy_follows_the_code(message: str, reason: ObservationReason, remedy: str) -> None:
    assert report(message, reason).cure == remedy.format(node="lab-1", component="kubelet")


@pytest.mark.parametrize(
    ("message", "reason", "causes"),
    [
        ("any text", ObservationReason.CONTAINER_EXITED, 0),
        ("any text", ObservationReason.ROLLED_BACK, 0),
        ("exited with code 2, was restarted 3 times", NO_CODE, 0),
        ("any text", NO_CODE, 1),
    ],
)
def test_an_exit_is_explained_only_once(message: str, reason: ObservationReason, causes: int) -> None:
    place = ("lab-1", "kubelet")
    history = EventHistory({place: [Event(CONTAINER_DIED, "Any event.", "lab", *place)]})
    assert len(find_causes(history, place, 1.0, report(message, reason).describes_exit).facts) == causes


@pytest.mark.parametrize("state", [TaskState.FAILED, TaskState.UNHEALTHY])
def test_concern_records_whether_the_task_failed(state: TaskState) -> None:
    assert report("any text", NO_CODE, state).task_failed == (state is TaskState.FAILED)


def test_released_wait_reasons_and_log_excerpts_are_converted() -> None:
    assert "waiting for the controller" in report("waits for the controller", NO_CODE).reason
    reason = report("exited with code 1; its last log lines: first\nsecond\n", NO_CODE).reason
    assert "second" in reason
    assert "first" not in reason


@pytest.mark.parametrize(
    ("reason", "kind"), [(ObservationReason.OBJECT_KEPT, "object-kept"), (NO_CODE, "removal-done")]
)
def test_event_kind_of_a_removal_follows_the_code(reason: ObservationReason, kind: str) -> None:
    observation = Observation(Subject.REMOVAL, "secret/a/b", "r1", TaskState.REMOVED, "any text", reason=reason)
    event = make_observation_event("lab-1", "lab", None, observation, 0)
    assert event is not None
    assert event.kind == kind


def test_codes_match_the_proto_and_an_unknown_code_is_ignored() -> None:
    codes = {f"OBSERVATION_REASON_{reason.name}": reason.value for reason in ObservationReason}
    assert codes == dict(session_pb2.ObservationReason.items())
    assert from_message(session_pb2.Observation(reason=999), Observation).reason is NO_CODE
