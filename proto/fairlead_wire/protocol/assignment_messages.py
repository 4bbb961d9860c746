"""Encodes assignments as protobuf messages for the session, the controller's database and the agent's journal.

The message has the fields of an `Increment`. A complete assignment is an increment from the empty assignment.
"""

from __future__ import annotations

from dataclasses import replace
from weakref import WeakKeyDictionary

from fairlead.agent.v1 import session_pb2, task_pb2
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.assignment import Assignment, FileSpec, Increment, apply_increment, compute_increment
from fairlead_wire.protocol.codec import SharedTypes, from_message, to_message
from fairlead_wire.protocol.component_files import is_shared_file
from fairlead_wire.protocol.task import Footprint, Input, Limits, Mount, Probe, TaskSpec, Variable

COMPLETE = session_pb2.ASSIGNMENT_TYPE_COMPLETE
INCREMENTAL = session_pb2.ASSIGNMENT_TYPE_INCREMENTAL
SHARED_TASK_TYPES: SharedTypes = frozenset({TaskSpec, Footprint, Input, Limits, Mount, Probe, Variable})
"""Types whose values are small and mostly the same across nodes and revisions."""
_ENCODED_FILES: WeakKeyDictionary[FileSpec, bytes] = WeakKeyDictionary()


def encode_assignment(assignment: Assignment) -> session_pb2.Assignment:
    """Encode the whole desired state of a node as a protobuf message of type COMPLETE."""
    message = to_message(compute_increment(Assignment(), assignment), session_pb2.Assignment, SHARED_TASK_TYPES)
    message.type = COMPLETE
    return message


def encode_increment(increment: Increment) -> session_pb2.Assignment:
    """Encode the changes to a node's desired state as a protobuf message of type INCREMENTAL."""
    message = to_message(increment, session_pb2.Assignment, SHARED_TASK_TYPES)
    message.type = INCREMENTAL
    return message


def encode_update(previous: Assignment | None, newest: Assignment) -> session_pb2.SessionResponse:
    """Encode the message that brings an agent from `previous` to `newest`, or all of `newest` if `previous` is None.

    Only the node's own entries are encoded. Each shared file is appended as the same bytes for all nodes.
    """
    increment = compute_increment(previous or Assignment(), newest)
    shared = [file for file in increment.files if is_shared_file(file.path)]
    if shared:
        increment = replace(increment, files=tuple(file for file in increment.files if not is_shared_file(file.path)))
    response = session_pb2.SessionResponse(assignment=encode_increment(increment))
    response.assignment.type = COMPLETE if previous is None else INCREMENTAL
    for file in shared:
        response.assignment.MergeFromString(encode_shared_file(file))
    return response


def encode_shared_file(file: FileSpec) -> bytes:
    """Return a serialized assignment message that has only this file. The result is cached while the file is in use.

    Protobuf merges concatenated messages, so appending the result to an assignment adds the file.
    """
    encoded = _ENCODED_FILES.get(file)
    if encoded is None:
        message = session_pb2.Assignment(files=[to_message(file, task_pb2.FileSpec)])
        encoded = _ENCODED_FILES[file] = message.SerializeToString(deterministic=True)
    return encoded


def apply_assignment(
    current: Assignment, message: session_pb2.Assignment, shared: SharedTypes = SHARED_TASK_TYPES
) -> Assignment:
    """Return a node's desired state after applying a complete or incremental protobuf message to `current`.

    Raises `RevisionGapError` if an increment starts at another revision, and `Refused` if the message has a value that
    this release does not support.
    """
    try:
        increment = from_message(message, Increment, shared)
    except (KeyError, ValueError) as error:
        raise Refused(
            f"Node configuration revision {message.results_in} contains a value that this agent does not support "
            f"({error}). The agent keeps its current configuration.",
            "Upgrade the agent to the controller's version.",
        ) from None
    if message.type == INCREMENTAL:
        return apply_increment(current, increment)
    return apply_increment(Assignment(), replace(increment, applies_to=0))


def decode_assignment(message: session_pb2.Assignment, shared: SharedTypes = SHARED_TASK_TYPES) -> Assignment:
    """Decode the whole desired state of a node from a protobuf message of type COMPLETE."""
    return apply_assignment(Assignment(), message, shared)
