"""Stores the assignment and the rest of the state that must survive a restart of the agent.

The journal is one JSON document, so that users can read it when troubleshooting. Assignments use the protobuf JSON
mapping. Keys and field names are stable, and an agent refuses a journal in another format.

Secret files, Secrets and the objects of manifests and add-ons are stored under the key `encrypted`, with AES-256-GCM
and the key in journal.key. The rest of the document is a valid journal without them, at the previous revision. An older
agent, or one that has lost the key, therefore keeps every container and receives the whole assignment again.

Only the agent's loop saves changes, one at a time, and a lock on the state directory excludes a second agent. A save
replaces the whole file atomically, so a crash leaves either the old or the new state. A new key is written before the
document that needs it.
"""

from __future__ import annotations

import json
import os
from base64 import b64decode, b64encode
from dataclasses import asdict, replace
from itertools import filterfalse
from pathlib import Path
from typing import Any

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from google.protobuf import json_format

from fairlead.agent.v1 import session_pb2, task_pb2
from fairlead_agent.machine.view import FailedReplacement, Fallback, PersistentState
from fairlead_wire.errors import Refused
from fairlead_wire.kubernetes.annotations import get_object_policy
from fairlead_wire.protocol.agent_files import FORMAT, JOURNAL_FILE, decode_versioned
from fairlead_wire.protocol.assignment import Assignment, FileSpec, ObjectSpec, normalize_assignment
from fairlead_wire.protocol.assignment_messages import decode_assignment, encode_assignment
from fairlead_wire.protocol.codec import from_message, to_message
from fairlead_wire.protocol.snapshots import Snapshot
from fairlead_wire.protocol.task import TaskSpec
from fairlead_wire.util.atomic_files import read_or_empty, write_private

FILE_NAME = JOURNAL_FILE
KEY_FILE_NAME = "journal.key"
_KEY_BYTES = 32
_NONCE_BYTES = 12
_ENCRYPTED = "encrypted"


class Journal:
    """Loads and saves the `PersistentState` as journal.json in the agent's state directory.

    After `load`, `warning` explains why the state is incomplete, or is empty.
    """

    def __init__(self, state: Path) -> None:
        self._path = state / FILE_NAME
        self._key_path = state / KEY_FILE_NAME
        self._has_plaintext = False
        self.warning = ""

    def load(self) -> PersistentState:
        """Return the last saved state, or an empty state if there is none. Raises `Refused` for an unreadable file."""
        content = read_or_empty(self._path)
        if not content:
            return PersistentState()
        try:
            readable = decode_journal(content)
        except ValueError as error:
            raise Refused(
                f"The agent's state file {self._path} {error}. Nothing was changed.",
                "Run the agent version that wrote the file. Alternatively, move the file elsewhere and restart the "
                "agent, and the controller will resend the node's configuration.",
            ) from None
        encrypted = json.loads(content).get(_ENCRYPTED)
        self._has_plaintext = _split_secrets(readable)[1] is not None
        if encrypted is None:
            return readable
        try:
            return _merge_secrets(readable, self._decrypt(encrypted))
        except (InvalidTag, ValueError, TypeError):
            self.warning = (
                f"Cannot decrypt the secrets in {self._path}, because {self._key_path} is missing or one of the files "
                "is damaged. The components keep running. No action is needed: the controller resends the secrets, "
                "and the agent saves them with a valid key."
            )
            return readable

    def encrypt_plaintext(self, persistent: PersistentState) -> None:
        """Save the loaded state again if an older agent stored its secrets unencrypted. Raises `OSError`."""
        if self._has_plaintext:
            self.save(persistent)

    def save(self, persistent: PersistentState) -> None:
        """Write the state durably. Raises `OSError`, in which case the previous journal is intact."""
        readable, secrets = _split_secrets(persistent)
        document = _to_document(readable)
        if secrets is not None:
            document[_ENCRYPTED] = self._encrypt(secrets)
        write_private(self._path, json.dumps(document, sort_keys=True).encode())
        self._has_plaintext = False

    def _encrypt(self, secrets: PersistentState) -> str:
        """Return the nonce and the ciphertext as base64. A missing or damaged key is replaced first."""
        key = read_or_empty(self._key_path)
        nonce = os.urandom(_NONCE_BYTES)
        if len(key) != _KEY_BYTES:
            key = os.urandom(_KEY_BYTES)
            write_private(self._key_path, key)
        return b64encode(nonce + AESGCM(key).encrypt(nonce, encode_journal(secrets), FILE_NAME.encode())).decode()

    def _decrypt(self, encrypted: str) -> PersistentState:
        """Reverse `_encrypt`. Raises `InvalidTag` or `ValueError` if the key or the text is wrong."""
        raw = b64decode(encrypted)
        cipher = AESGCM(read_or_empty(self._key_path))
        return decode_journal(cipher.decrypt(raw[:_NONCE_BYTES], raw[_NONCE_BYTES:], FILE_NAME.encode()))


def encode_journal(persistent: PersistentState) -> bytes:
    """Serialize the persistent state to the journal's JSON, without encryption."""
    return json.dumps(_to_document(persistent), sort_keys=True).encode()


def decode_journal(content: bytes) -> PersistentState:
    """Parse the unencrypted part of the journal. Raises `ValueError` if it is damaged or has another format."""
    document = decode_versioned(content)
    try:
        return _from_document(document)
    except (ValueError, KeyError, TypeError, json_format.ParseError) as error:
        raise ValueError(f"is corrupt ({error})") from None


def _split_secrets(persistent: PersistentState) -> tuple[PersistentState, PersistentState | None]:
    """Return the state without its secrets, and a state with only the secrets, or None if there are none."""
    assignment = persistent.assignment
    secret_files = tuple(file for file in assignment.files if file.secret)
    secret_objects = tuple(filter(_may_contain_secret, assignment.objects))
    secret_fallbacks = {name: item for name, item in persistent.fallbacks.items() if _has_secret_file(item)}
    if not (secret_files or secret_objects or secret_fallbacks):
        return persistent, None

    readable_revision = assignment.revision
    if secret_files or secret_objects:
        # The controller sends the whole assignment to an agent that reports an earlier revision.
        readable_revision = max(0, assignment.revision - 1)
    readable_assignment = replace(
        assignment,
        revision=readable_revision,
        files=_omit_secret_files(assignment.files),
        objects=tuple(filterfalse(_may_contain_secret, assignment.objects)),
    )
    readable_fallbacks = {
        name: replace(item, files=_omit_secret_files(item.files)) for name, item in persistent.fallbacks.items()
    }
    readable = replace(persistent, assignment=readable_assignment, fallbacks=readable_fallbacks)
    secret_assignment = Assignment(revision=assignment.revision, files=secret_files, objects=secret_objects)
    return readable, PersistentState(secret_assignment, fallbacks=secret_fallbacks)


def _has_secret_file(fallback: Fallback) -> bool:
    return any(file.secret for file in fallback.files)


def _omit_secret_files(files: tuple[FileSpec, ...]) -> tuple[FileSpec, ...]:
    return tuple(file for file in files if not file.secret)


def _merge_secrets(readable: PersistentState, secrets: PersistentState) -> PersistentState:
    """Reverse `_split_secrets`."""
    assignment = replace(
        readable.assignment,
        revision=secrets.assignment.revision,
        files=readable.assignment.files + secrets.assignment.files,
        objects=readable.assignment.objects + secrets.assignment.objects,
    )
    fallbacks = {**readable.fallbacks, **secrets.fallbacks}
    return replace(readable, assignment=normalize_assignment(assignment), fallbacks=fallbacks)


def _may_contain_secret(spec: ObjectSpec) -> bool:
    """Return whether an object is a Secret or comes from the spec, where any kind of object can have a password."""
    return "/secrets/" in spec.path or bool(get_object_policy(spec).owner)


def _to_document(persistent: PersistentState) -> dict[str, Any]:
    """Convert the persistent state to the journal's JSON document."""
    assignment_json = json_format.MessageToDict(encode_assignment(persistent.assignment))
    return {
        "format": FORMAT,
        "generation": persistent.generation,
        # Stored separately, because an older agent refuses an assignment that contains these fields.
        "capabilities": {
            task["component"]: task.pop("capabilities")
            for task in assignment_json.get("tasks", ())
            if "capabilities" in task
        },
        "questions": assignment_json.pop("questions", []),
        # An older agent rejects even an empty unknown field.
        "actions": [
            {key: value for key, value in action.items() if value or key != "reconciliation"}
            for action in assignment_json.pop("actions", [])
        ],
        # `stopped` stays in the assignment. An older agent must refuse it, because it would start these components.
        "assignment": assignment_json,
        "fallbacks": {name: _fallback_to_document(item) for name, item in persistent.fallbacks.items()},
        "failed": {
            name: {"hash": item.hash, "revision": item.revision, "message": item.message, "passes": item.transient}
            for name, item in persistent.failed.items()
        },
        "finished": dict(persistent.finished),
        "signalled": dict(persistent.signalled),
        "misled": dict(persistent.misled),
        "halted": sorted(persistent.halted),
        "completed_actions": {
            key: [asdict(snapshot) for snapshot in snapshots] for key, snapshots in persistent.completed_actions.items()
        },
        "former_member": persistent.former_member,
        "witnesses": list(persistent.witnesses),
        "removed": persistent.removed,
        "departure_proven": persistent.departure_proven,
    }


def _from_document(document: dict[str, Any]) -> PersistentState:
    """Decode the JSON of the agent's journal file into the state that survives a restart of the agent."""
    assignment_json = {key: document.get(key, []) for key in ("questions", "actions")} | document["assignment"]
    files = assignment_json.pop("files", ())
    message = json_format.ParseDict(assignment_json, session_pb2.Assignment())
    message.files.extend(map(_parse_file, files))
    for task in message.tasks:
        task.capabilities.extend(document.get("capabilities", {}).get(task.component, ()))
    return PersistentState(
        assignment=decode_assignment(message),
        generation=int(document["generation"]),
        fallbacks={name: _fallback_from_document(item) for name, item in document["fallbacks"].items()},
        failed={
            name: FailedReplacement(item["hash"], int(item["revision"]), item["message"], item.get("passes", False))
            for name, item in document["failed"].items()
        },
        finished=dict(document["finished"]),
        signalled=dict(document["signalled"]),
        misled=dict(document.get("misled", {})),
        halted=frozenset(document.get("halted", ())),
        completed_actions={
            key: tuple(Snapshot(**item) for item in items)
            for key, items in document.get("completed_actions", {}).items()
        },
        former_member=document.get("former_member", ""),
        witnesses=tuple(document.get("witnesses", ())),
        removed=document.get("removed", ""),
        departure_proven=document.get("departure_proven", False),
    )


def _fallback_to_document(fallback: Fallback) -> dict[str, Any]:
    """Encode the task and files that a container update would roll back to as JSON for the journal."""
    return {
        "hash": fallback.hash,
        "task": json_format.MessageToDict(to_message(fallback.task, task_pb2.TaskSpec)),
        "files": [json_format.MessageToDict(to_message(file, task_pb2.FileSpec)) for file in fallback.files],
    }


def _fallback_from_document(document: dict[str, Any]) -> Fallback:
    """Decode the task and files that a container update would roll back to from the journal's JSON."""
    task = json_format.ParseDict(document["task"], task_pb2.TaskSpec())
    files = map(_parse_file, document["files"])
    return Fallback(
        from_message(task, TaskSpec), document["hash"], tuple(from_message(item, FileSpec) for item in files)
    )


def _parse_file(document: dict[str, Any]) -> task_pb2.FileSpec:
    """Decode a file. Protobuf writes standard Base64, but reads it with a decoder for the URL-safe alphabet."""
    file = json_format.ParseDict({**document, "content": ""}, task_pb2.FileSpec())
    file.content = b64decode(document.get("content", ""))
    return file
