"""Entries that many nodes have are encoded once and kept as one object."""

from __future__ import annotations

import gc
import weakref
from dataclasses import replace

import pytest

from fairlead.agent.v1 import session_pb2
from fairlead_testing.agent.tasks import build_assignment, build_service
from fairlead_wire.protocol.assignment import Assignment, FileSpec, normalize_assignment
from fairlead_wire.protocol.assignment_messages import (
    COMPLETE,
    INCREMENTAL,
    apply_assignment,
    encode_shared_file,
    encode_update,
)
from fairlead_wire.protocol.component_files import ZONES_DIRECTORY
from fairlead_wire.protocol.interning import intern_assignment, intern_entry
from fairlead_wire.protocol.task import Mount


def build_zone(content: str) -> FileSpec:
    return FileSpec.from_content(f"{ZONES_DIRECTORY}/example.internal.zone", content)


def build_node(port: int, zone: str, revision: int = 1) -> Assignment:
    own = replace(build_service("own", port=port), mounts=(Mount("/a", "/a"),))
    files = build_zone(zone), FileSpec.from_content("/last", f"{port} {zone}")
    return normalize_assignment(build_assignment(build_service("equal"), own, *files, revision=revision))


@pytest.mark.parametrize("is_complete", [True, False])
def test_update_with_a_shared_file_is_an_ordinary_assignment_message(is_complete: bool) -> None:
    old, new = build_node(1, "old"), build_node(1, "new", revision=2)
    sent = encode_update(None if is_complete else old, new).SerializeToString()
    message = session_pb2.SessionResponse.FromString(sent).assignment
    assert (message.type, len(message.tasks)) == ((COMPLETE, 2) if is_complete else (INCREMENTAL, 0))
    assert apply_assignment(old, message) == new


def test_unchanged_zone_is_not_sent_again() -> None:
    old = build_node(1, "zone")
    assert not encode_update(old, replace(old, revision=2, tasks=())).assignment.files


def test_zone_is_encoded_once_and_forgotten_when_unused() -> None:
    zone = intern_entry(build_zone("forgotten"))
    assert encode_shared_file(zone) is encode_shared_file(build_zone("forgotten"))
    reference = weakref.ref(zone)
    del zone
    gc.collect(0)
    assert reference() is None


def test_interned_assignments_share_their_equal_parts() -> None:
    built = [build_node(1, "zone"), build_node(2, "zone")]
    first, second = map(intern_assignment, built)
    assert [first, second] == built
    assert first.tasks[0] is second.tasks[0]
    assert first.files[0] is second.files[0]
    assert first.tasks[1].mounts is second.tasks[1].mounts


def test_entries_with_the_same_hash_stay_apart() -> None:
    first, second = (FileSpec("/file", b"", mode) for mode in (-1, -2))
    assert hash(first) == hash(second)
    assert (intern_entry(first), intern_entry(second)) == (first, second)
