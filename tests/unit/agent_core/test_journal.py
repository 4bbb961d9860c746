"""The journal survives a kill at any moment, preserves its content, and rejects unreadable files."""

from __future__ import annotations

import json
import os
from base64 import b64encode
from dataclasses import fields, replace
from pathlib import Path
from typing import Any

import pytest
from google.protobuf import json_format

from fairlead.agent.v1 import session_pb2, task_pb2
from fairlead_agent.journal import FILE_NAME, KEY_FILE_NAME, Journal, decode_journal, encode_journal
from fairlead_agent.machine.view import FailedReplacement, Fallback, PersistentState
from fairlead_testing.agent.tasks import (
    build_assignment,
    build_job,
    build_service,
    with_certificate_input,
    with_file_input,
)
from fairlead_testing.released import FairleadRelease, each_release
from fairlead_wire.errors import Refused
from fairlead_wire.kubernetes.annotations import MANIFESTS, OWNER
from fairlead_wire.protocol.actions import Action, ActionKind, EtcdDataParameters, Reconciliation
from fairlead_wire.protocol.assignment import (
    CertificateSpec,
    FileSpec,
    ObjectSpec,
    Question,
    QuestionKind,
    Removal,
    RemovalKind,
    normalize_assignment,
)
from fairlead_wire.protocol.assignment_messages import decode_assignment
from fairlead_wire.protocol.snapshots import Snapshot

CONFIG = FileSpec.from_content("/etc/etcd.yaml", b"\xfb\xff\x00 binary", secret=True)
PUBLIC_FILE = FileSpec.from_content("/etc/ca.crt", "public")
PASSWORD = b"correct-horse-battery"
CERTIFICATE = CertificateSpec("/etc/a.crt", "etcd", "a", "o", ("n",), ("10.0.0.1",), True, True)
ETCD = with_certificate_input(with_file_input(build_service("etcd", port=2379), CONFIG), CERTIFICATE)
DNS = Question("dns", QuestionKind.RESOLVE, "", "10.0.0.10", 53)
ASSIGNMENT = build_assignment(
    ETCD, build_job("snapshot"), CONFIG, CERTIFICATE, ObjectSpec.from_manifest("a", "/a", "{}"), DNS, revision=7
)
FULL_STATE = PersistentState(
    replace(
        ASSIGNMENT,
        removals=(Removal(RemovalKind.TASK, "flannel", "4" * 64, "the cluster is deleted"),),
        actions=(Action(ActionKind.STAGE_ETCD_DATA, "op", EtcdDataParameters("etcd:1", revision=2**45)),),
        stopped=("etcd",),
    ),
    generation=3,
    fallbacks={"etcd": Fallback(build_service("etcd", "etcd:0"), "0" * 64, (CONFIG,))},
    failed={"etcd": FailedReplacement("1" * 64, 7, "exited with code 1", transient=True)},
    finished={"snapshot": "2" * 64},
    signalled={"id": "3" * 64},
    misled={"id": 1_800_000_000_000},
    halted=frozenset({"etcd"}),
    completed_actions={"action/save": (Snapshot("lab-20260724-101500", "5" * 64, 1, 2, 3, 4, 5, "3.7.0"),)},
    former_member="The cluster was restored.",
    removed="The node was deleted.",
    departure_proven=True,
    witnesses=("https://192.0.2.2:2380",),
)


def test_saved_journal_loads_unchanged(tmp_path: Path) -> None:
    empty_fields = [
        field.name
        for value in (FULL_STATE, FULL_STATE.assignment)
        for field in fields(value)
        if not getattr(value, field.name)
    ]
    assert empty_fields == [], "a new field has to be tried too"
    Journal(tmp_path).save(FULL_STATE)
    assert Journal(tmp_path).load() == FULL_STATE
    assert (tmp_path / FILE_NAME).stat().st_mode & 0o777 == 0o600


@each_release
def test_released_agent_can_read_journal_after_rollback(tmp_path: Path, release: FairleadRelease) -> None:
    """An agent rejects a journal with an unknown field, so connectivity checks are stored outside the assignment."""
    Journal(tmp_path).save(replace(FULL_STATE, assignment=replace(FULL_STATE.assignment, stopped=())))
    document = json.loads((tmp_path / FILE_NAME).read_text())
    assignment = json_format.ParseDict(document["assignment"], session_pb2.Assignment())
    assert release.understands(assignment)
    # The earlier revision makes the controller resend the secret file.
    expected = replace(FULL_STATE.assignment, revision=6, files=(), questions=(), actions=(), stopped=())
    assert decode_assignment(assignment) == expected
    [fallback] = document["fallbacks"].values()
    task = json_format.ParseDict(fallback["task"], task_pb2.TaskSpec())
    assert release.understands(task)
    assert task.image == "etcd:0"


def build_state_with_secrets() -> PersistentState:
    """Return a state that has `PASSWORD` in a Secret, another object of a manifest, a file and a fallback's file."""
    secret = json.dumps({"kind": "Secret", "data": {"a": b64encode(PASSWORD).decode()}})
    config_map = json.dumps(
        {"kind": "ConfigMap", "metadata": {"annotations": {OWNER: MANIFESTS}}, "data": {"a": PASSWORD.decode()}}
    )
    objects = (
        *ASSIGNMENT.objects,
        ObjectSpec.from_manifest("secret/default/a", "/api/v1/namespaces/default/secrets/a", secret),
        ObjectSpec.from_manifest("configmap/default/a", "/api/v1/namespaces/default/configmaps/a", config_map),
    )
    key = FileSpec.from_content("/etc/sa.key", PASSWORD, secret=True)
    assignment = normalize_assignment(replace(ASSIGNMENT, files=(key, PUBLIC_FILE), objects=objects))
    return PersistentState(assignment, 3, {"etcd": Fallback(ETCD, ETCD.hash, (key, PUBLIC_FILE))})


def has_password(state: Path) -> bool:
    content = (state / FILE_NAME).read_bytes()
    return PASSWORD in content or b64encode(PASSWORD) in content


def test_secrets_are_encrypted(tmp_path: Path) -> None:
    Journal(tmp_path).save(build_state_with_secrets())
    assert not has_password(tmp_path)
    assert (tmp_path / KEY_FILE_NAME).stat().st_mode & 0o777 == 0o600
    assert Journal(tmp_path).load() == build_state_with_secrets()


def test_journal_of_an_older_agent_is_encrypted_at_startup_but_not_by_a_dry_run(tmp_path: Path) -> None:
    (tmp_path / FILE_NAME).write_bytes(encode_journal(build_state_with_secrets()))
    journal = Journal(tmp_path)
    loaded = journal.load()
    assert has_password(tmp_path)
    journal.encrypt_plaintext(loaded)
    assert not has_password(tmp_path)
    assert Journal(tmp_path).load() == build_state_with_secrets()


@pytest.mark.parametrize("key", [None, b"", b"short", b"x" * 32])
def test_lost_key_keeps_the_components_and_requests_the_assignment_again(tmp_path: Path, key: bytes | None) -> None:
    state, journal = build_state_with_secrets(), Journal(tmp_path)
    journal.save(state)
    (tmp_path / KEY_FILE_NAME).unlink()
    if key is not None:
        (tmp_path / KEY_FILE_NAME).write_bytes(key)

    loaded = journal.load()
    assert KEY_FILE_NAME in journal.warning
    assert loaded.assignment == replace(state.assignment, revision=6, files=(PUBLIC_FILE,), objects=ASSIGNMENT.objects)
    assert (loaded.generation, loaded.fallbacks["etcd"].files) == (3, (PUBLIC_FILE,))

    journal.save(state)
    assert Journal(tmp_path).load() == state


def test_journal_without_secrets_needs_no_key(tmp_path: Path) -> None:
    state = PersistentState(replace(ASSIGNMENT, files=(PUBLIC_FILE,)))
    Journal(tmp_path).save(state)
    assert [path.name for path in tmp_path.iterdir()] == [FILE_NAME]
    assert Journal(tmp_path).load() == state


def test_missing_journal_loads_as_empty(tmp_path: Path) -> None:
    assert Journal(tmp_path).load() == PersistentState()


@pytest.mark.parametrize(
    "content", ['{"format": 2}', "{", "[]", '{"format": 1}', '{"format": 1, "assignment": {"x": 1}}']
)
def test_unreadable_journal_is_rejected_and_left_in_place(tmp_path: Path, content: str) -> None:
    (tmp_path / FILE_NAME).write_text(content)
    with pytest.raises(Refused) as refusal:
        Journal(tmp_path).load()
    assert FILE_NAME in str(refusal.value)
    assert (tmp_path / FILE_NAME).read_text() == content


class _Killed(BaseException):
    """Simulates a kill. It is a `BaseException`, so `except Exception` handlers cannot repair anything."""


@pytest.mark.parametrize("step", range(24))
def test_kill_during_save_leaves_old_or_new_journal(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, step: int) -> None:
    journal, old = Journal(tmp_path), PersistentState(generation=1)
    journal.save(old)
    remaining_calls = step

    def wrap_with_kill(name: str, call: Any) -> Any:
        def wrapped(*args: Any, **kwargs: Any) -> Any:
            nonlocal remaining_calls
            remaining_calls -= 1
            if remaining_calls < 0 and name != "unlink":
                raise _Killed
            if remaining_calls < 0:
                return None
            return call(*args, **kwargs)

        return wrapped

    for name in ("open", "fsync", "fchmod", "close"):
        monkeypatch.setattr(os, name, wrap_with_kill(name, getattr(os, name)))
    for name in ("replace", "unlink"):
        monkeypatch.setattr(Path, name, wrap_with_kill(name, getattr(Path, name)))
    try:
        journal.save(FULL_STATE)
        finished = True
    except _Killed:
        finished = False
    monkeypatch.undo()
    loaded = Journal(tmp_path).load()
    assert loaded in (old, FULL_STATE)
    assert loaded == FULL_STATE or not finished


@pytest.mark.parametrize("prunes", [False, True])
def test_empty_reconciliation_is_omitted_for_older_agents(prunes: bool) -> None:
    actions = (Action(ActionKind.REBOOT, "op-1", reconciliation=Reconciliation(prunes)),)
    content = encode_journal(PersistentState(assignment=replace(build_assignment(), actions=actions)))
    assert (b"reconciliation" in content, decode_journal(content).assignment.actions) == (prunes, actions)
