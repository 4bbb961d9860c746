"""The controller's decoder of observations, which bypasses the generic codec."""

from dataclasses import fields

from fairlead.agent.v1 import session_pb2
from fairlead_controller.dispatch.session import _decode_observation
from fairlead_wire.protocol.assignment import Observation, ObservationReason, Subject
from fairlead_wire.protocol.codec import to_message
from fairlead_wire.protocol.snapshots import Snapshot
from fairlead_wire.protocol.task import TaskState


def test_every_field_of_an_observation_is_decoded():
    snapshot = Snapshot("lab-20270101-000000", "ab" * 32, 1, 500, 10, 4096, 7, "3.7.3")
    observation = Observation(
        Subject.ACTION,
        "save",
        "ab",
        TaskState.COMPLETED,
        "saved",
        1,
        2,
        3,
        ObservationReason.ROLLED_BACK,
        (snapshot,),
        4,
        "log",
    )
    assert all(getattr(observation, field.name) != field.default for field in fields(Observation))
    assert _decode_observation(to_message(observation, session_pb2.Observation)) == observation
