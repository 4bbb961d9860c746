"""Every value survives a round trip through its protobuf message, field for field."""

from __future__ import annotations

from dataclasses import fields
from typing import Any

import pytest
from google.protobuf.message import Message
from hypothesis import given
from hypothesis import strategies as st

from fairlead.agent.v1 import applications_pb2, enrollment_pb2, inspection_pb2, session_pb2, snapshots_pb2, task_pb2
from fairlead_wire.protocol.applications import (
    ApplicationReport,
    AppReport,
    Diagnosis,
    PodPort,
    PodSockets,
    SummaryRequest,
    TenantNamespaces,
    TenantReport,
)
from fairlead_wire.protocol.assignment import CertificateSpec, FileSpec, ObjectSpec, Observation, Question, Removal
from fairlead_wire.protocol.codec import from_message, to_message
from fairlead_wire.protocol.facts import Facts
from fairlead_wire.protocol.inspection import InspectHost, Inspection
from fairlead_wire.protocol.snapshots import Snapshot
from fairlead_wire.protocol.task import TaskSpec

PAIRS: list[tuple[type[Any], type[Message]]] = [
    (TaskSpec, task_pb2.TaskSpec),
    (FileSpec, task_pb2.FileSpec),
    (CertificateSpec, task_pb2.CertificateSpec),
    (ObjectSpec, task_pb2.ObjectSpec),
    (Removal, task_pb2.Removal),
    (Question, task_pb2.Question),
    (Observation, session_pb2.Observation),
    (Facts, enrollment_pb2.Facts),
    (Inspection, inspection_pb2.Inspection),
    (InspectHost, inspection_pb2.InspectHost),
    (Snapshot, snapshots_pb2.Snapshot),
    (SummaryRequest, applications_pb2.SummarizeApplications),
    (TenantNamespaces, applications_pb2.TenantNamespaces),
    (TenantReport, applications_pb2.TenantReport),
    (PodSockets, applications_pb2.PodSockets),
    (PodPort, applications_pb2.PodPort),
    (Diagnosis, applications_pb2.Diagnosis),
    (AppReport, applications_pb2.AppReport),
    (ApplicationReport, applications_pb2.ApplicationReport),
]
st.register_type_strategy(int, st.integers(0, 2**31 - 1))
st.register_type_strategy(float, st.floats(allow_nan=False))


@pytest.mark.parametrize(("value_type", "message_type"), PAIRS)
def test_dataclass_and_message_have_same_fields(value_type: type[Any], message_type: type[Message]) -> None:
    assert {field.name for field in fields(value_type)} == {field.name for field in message_type.DESCRIPTOR.fields}


@pytest.mark.parametrize(("value_type", "message_type"), PAIRS)
def test_a_value_survives_the_wire(value_type: type[Any], message_type: type[Message]) -> None:
    @given(st.from_type(value_type))
    def check_round_trip(value: Any) -> None:
        received = message_type.FromString(to_message(value, message_type).SerializeToString())
        assert from_message(received, value_type) == value

    check_round_trip()


def test_unset_enum_defaults_to_first_member() -> None:
    assert from_message(task_pb2.TaskSpec(component="a", image="b"), TaskSpec).kind == "service"
