"""Stores the assignment and the rest of the state that must survive a restart of the agent.

The journal is one JSON document, so that users can read it when troubleshooting. Assignments use the protobuf JSON
mapping. The file has mode 0600 because assignments contain secrets. Keys and field names are stable, and an agent
refuses a journal in another format.
"""

from __future__ import annotations

import json
from dataclasses import asdict
from pathlib import Path
from typing import Any

from google.protobuf import json_format

from fairlead.agent.v1 import session_pb2, task_pb2
from fairlead_agent.machine.view import FailedReplacement, Fallback, PersistentState
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.assignment import FileSpec
from fairlead_wire.protocol.assignment_messages import decode_assignment, encode_assignment
from fairlead_wire.protocol.codec import from_message, to_message
from fairlead_wire.protocol.snapshots import Snapshot
from fairlead_wire.protocol.task import TaskSpec
from fairlead_wire.util.atomic_files import read_or_empty, write_private

FORMAT = 1
FILE_NAME = "journal.json"


class Journal:
    """Loads and saves the `PersistentState` as journal.json in the agent's state directory."""

    def __init__(self, state: Path) -> None:
        self._path = state / FILE_NAME

    def load(self) -> PersistentState:
        """Return the last saved state, or an empty state if there is none. Raises `Refused` for an unreadable file."""
        content = read_or_empty(self._path)
        if not content:
            return PersistentState()
        try:
            return decode_journal(content)
        except ValueError as error:
            raise Refused(
                f"The agent's state file {self._path} {error}. Nothing was changed.",
                "Run the agent version that wrote the file. Alternatively, move the file elsewhere and restart the "
                "agent, and the controller will resend the node's configuration.",
            ) from None

    def save(self, persistent: PersistentState) -> None:
        """Write the state durably. Raises `OSError`, in which case the previous journal is intact."""
        write_private(self._path, encode_journal(persistent))


def encode_journal(persistent: PersistentState) -> bytes:
    """Serialize the persistent state to the journal's JSON."""
    return json.dumps(_to_document(persistent), sort_keys=True).encode()


def decode_journal(content: bytes) -> PersistentState:
    """Parse the journal's JSON. Raises `ValueError` if it is damaged or has another format."""
    try:
        document = json.loads(content)
        format_version = document["format"]
    except (ValueError, KeyError, TypeError):
        raise ValueError("is corrupt") from None
    if format_version != FORMAT:
        raise ValueError(f"has format version {format_version}, but this agent supports only version {FORMAT}")
    try:
        return _from_document(document)
    except (ValueError, KeyError, TypeError, json_format.ParseError) as error:
        raise ValueError(f"is corrupt ({error})") from None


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
        "actions": assignment_json.pop("actions", []),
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
    }


def _from_document(document: dict[str, Any]) -> PersistentState:
    """Decode the JSON of the agent's journal file into the state that survives a restart of the agent."""
    assignment_json = {key: document.get(key, []) for key in ("questions", "actions")} | document["assignment"]
    message = json_format.ParseDict(assignment_json, session_pb2.Assignment())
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
    files = [json_format.ParseDict(item, task_pb2.FileSpec()) for item in document["files"]]
    return Fallback(
        from_message(task, TaskSpec), document["hash"], tuple(from_message(item, FileSpec) for item in files)
    )
