"""Splits an assignment into the parts that are stored separately, and joins them again. This module has no I/O.

- Each shared file, such as a DNS zone, is stored once for all nodes. It exists while a node refers to it. Its ID
  is an HMAC, which does not help to guess the content.
- The base has the node's other entries.
- The patch has the revision, and the files and connectivity checks that changed after the base was written. A patch
  never removes an entry or contains a secret, so a replaced key cannot remain in a base.

Each is a serialized `Assignment` message. A changed DNS record writes one shared file and a small patch for each node.
Agents still receive ordinary assignments. A message for shared files would add a write per node and a second revision,
and would exclude released agents.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterable
from dataclasses import replace
from weakref import WeakKeyDictionary

from fairlead.agent.v1 import session_pb2, task_pb2
from fairlead_wire.protocol.assignment import Assignment, FileSpec, compute_increment
from fairlead_wire.protocol.assignment_messages import decode_assignment, encode_assignment, encode_shared_file
from fairlead_wire.protocol.codec import from_message, to_message
from fairlead_wire.protocol.component_files import is_shared_file
from fairlead_wire.protocol.interning import intern_assignment, intern_entry

PatchKeys = frozenset[str]
"""The keys of the entries in a patch."""
_FILE_HASHES: WeakKeyDictionary[FileSpec, bytes] = WeakKeyDictionary()


def list_shared_files(assignment: Assignment) -> list[FileSpec]:
    """Return the files of an assignment that are stored once for all nodes."""
    return [file for file in assignment.files if is_shared_file(file.path)]


def hash_shared_file(file: FileSpec) -> bytes:
    """Return the hash of all fields of a file. `file.digest` cannot identify it, because an agent may have set it."""
    digest = _FILE_HASHES.get(file)
    if digest is None:
        digest = _FILE_HASHES[file] = hashlib.sha256(encode_shared_file(file)).digest()
    return digest


def find_patch_keys(old: Assignment, new: Assignment) -> PatchKeys | None:
    """Return the keys of the entries that a patch needs to turn `old` into `new`, or None if it takes a new base.

    A changed secret file takes a new base, so that the database does not keep the previous content.
    """
    if replace(old, revision=new.revision, files=new.files, questions=new.questions) != new:
        return None
    increment = compute_increment(old, new)
    if any(not is_shared_file(key.removeprefix("file/")) for key in increment.dropped):
        return None
    files = [file for file in increment.files if not is_shared_file(file.path)]
    secret_paths = {file.path for file in old.files if file.secret}
    if any(file.secret or file.path in secret_paths for file in files):
        return None
    return frozenset((*(file.key for file in files), *(check.key for check in increment.questions)))


def encode_base(assignment: Assignment) -> bytes:
    """Serialize an assignment without its revision and its shared files."""
    files = tuple(file for file in assignment.files if not is_shared_file(file.path))
    return encode_assignment(replace(assignment, revision=0, files=files)).SerializeToString(deterministic=True)


def encode_patch(assignment: Assignment, keys: PatchKeys) -> bytes:
    """Serialize the revision of an assignment, and its files and connectivity checks that have these keys."""
    message = session_pb2.Assignment(results_in=assignment.revision)
    if keys:
        message.files.extend(to_message(file, task_pb2.FileSpec) for file in assignment.files if file.key in keys)
        message.questions.extend(
            to_message(check, task_pb2.Question) for check in assignment.questions if check.key in keys
        )
    return message.SerializeToString(deterministic=True)


def decode_patch_keys(patch: bytes) -> PatchKeys:
    """Return the keys of the entries in a serialized patch."""
    decoded = decode_assignment(session_pb2.Assignment.FromString(patch))
    return frozenset((*(file.key for file in decoded.files), *(check.key for check in decoded.questions)))


def decode_shared_file(content: bytes) -> FileSpec:
    """Parse the result of `encode_shared_file`."""
    return intern_entry(from_message(session_pb2.Assignment.FromString(content).files[0], FileSpec))


def join_parts(base: bytes, patch: bytes, shared_files: Iterable[FileSpec]) -> Assignment:
    """Return the assignment that consists of these parts. An entry of the patch replaces that of the base."""
    own = decode_assignment(session_pb2.Assignment.FromString(base + patch))
    files = sorted((*own.files, *shared_files), key=lambda file: file.key)
    return intern_assignment(replace(own, files=tuple(files)))
