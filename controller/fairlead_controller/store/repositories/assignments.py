"""Stores the newest assignment of each node. Assignments are encrypted because they contain secret files.

A node's row has its patch, and lists the base and the shared files in `assignment_part` (see `assignment_parts`). A row
that lists no parts is from an older release and has the whole assignment.
"""

from __future__ import annotations

import sys
from collections.abc import Collection, Iterable, Mapping
from dataclasses import dataclass
from functools import cache, lru_cache
from weakref import WeakValueDictionary

from sqlalchemy import bindparam, literal
from sqlmodel import Session, col, delete, select

from fairlead_controller.store.assignment_version import AssignmentVersion
from fairlead_controller.store.bulk import BulkInsert
from fairlead_controller.store.encryption import ValueCipher
from fairlead_controller.store.repositories import assignment_parts as parts
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.table_cache import CachedTable, TableCacheView
from fairlead_controller.store.tables import AssignmentPartRow, AssignmentRow
from fairlead_wire.protocol.assignment import Assignment, FileSpec, normalize_assignment
from fairlead_wire.protocol.assignment_messages import encode_shared_file

EMPTY_ASSIGNMENT = Assignment()
_BASE, _FILE_PREFIX = "base", "file/"
"""The entries of the column `parts`. `_BASE` stands for the node's own base."""
_SELECT_PART = select(AssignmentPartRow.sealed).where(AssignmentPartRow.id == bindparam("part"))
_SELECT_PATCHES_AND_BASES = (
    select(AssignmentRow.node_id, AssignmentRow.sealed, AssignmentPartRow.sealed)
    .outerjoin(AssignmentPartRow, col(AssignmentPartRow.id) == literal(f"{_BASE}/") + col(AssignmentRow.node_id))
    .where(col(AssignmentRow.node_id).in_(bindparam("nodes", expanding=True)))
)
_MAX_READ_ROWS = 250
_UPSERT_ROWS = BulkInsert(AssignmentRow, ("node_id", "revision", "sealed", "parts"), ("revision", "sealed", "parts"))
_UPSERT_PARTS = BulkInsert(AssignmentPartRow, ("id", "sealed"), ("sealed",))
_DELETE_PART = delete(AssignmentPartRow).where(col(AssignmentPartRow.id) == bindparam("part"))
_FILES_BY_ID: WeakValueDictionary[str, FileSpec] = WeakValueDictionary()
"""The decrypted shared files that are in use. An ID always stands for the same content."""


@dataclass(slots=True)
class _CachedAssignment(AssignmentVersion):
    """The cache entry for one version of an assignment row. It is decrypted on first use, which takes a millisecond.

    `part_ids` is the column `parts`. `patch_keys` is valid once `decrypted` is set.
    """

    part_ids: str = ""
    patch_keys: parts.PatchKeys = frozenset()


_UNASSIGNED = _CachedAssignment(0, EMPTY_ASSIGNMENT)


class SqlAssignments(Repository):
    """Stores the newest assignment of each node. Reads use an in-memory cache."""

    def __init__(self, session: Session, cipher: ValueCipher, cache_view: TableCacheView) -> None:
        super().__init__(session)
        self._cipher = cipher
        self._cache = CachedTable(cache_view, session, "assignment", _load_cache_entries)

    def get(self, node_id: str) -> Assignment:
        """Return the node's newest assignment, or an empty assignment with revision 0 if it has none."""
        entry = self._cache.get_values().get(node_id)
        if entry is None:
            return EMPTY_ASSIGNMENT
        return entry.decrypted or self.get_many([node_id])[node_id]

    def get_many(self, node_ids: Iterable[str]) -> Mapping[str, Assignment]:
        """Return what `get` returns for each node, by node ID. Uncached assignments are read together."""
        cached = self._cache.get_values()
        entries = {node_id: cached.get(node_id, _UNASSIGNED) for node_id in node_ids}
        unread = [node_id for node_id, entry in entries.items() if entry.decrypted is None]
        for first in range(0, len(unread), _MAX_READ_ROWS):
            parameters = {"nodes": unread[first : first + _MAX_READ_ROWS]}
            for node_id, patch, base in self._session.connection().execute(_SELECT_PATCHES_AND_BASES, parameters).all():
                entry = entries[node_id]
                if entry.decrypted is None:  # after a restart, several threads read the same assignments
                    entry.patch_keys, entry.decrypted = self._decrypt_assignment(node_id, entry.part_ids, patch, base)
        return {node_id: _require_decrypted(entry) for node_id, entry in entries.items()}

    def get_version(self, node_id: str) -> AssignmentVersion:
        """Return the version of the node's newest assignment, without decrypting it."""
        return self._cache.get_values().get(node_id, _UNASSIGNED)

    def put(self, node_id: str, assignment: Assignment) -> None:
        self.put_many({node_id: assignment})

    def put_many(self, assignments: Mapping[str, Assignment]) -> None:
        """Store assignments by node ID. The number of statements does not depend on the number of nodes."""
        if not assignments:
            return
        entries = self._cache.prepare_write()
        updates: dict[str, _CachedAssignment] = {}
        new_parts: dict[str, bytes] = {}
        files: dict[str, FileSpec] = {}
        patches = []
        compute_file_id = cache(self._compute_file_id)
        for node_id, unsorted in assignments.items():
            assignment = normalize_assignment(unsorted)
            shared = {compute_file_id(file): file for file in parts.list_shared_files(assignment)}
            files |= shared
            keys = _find_patch_keys(entries.get(node_id), assignment)
            if keys is None:
                keys = frozenset()
                new_parts[_format_base_id(node_id)] = parts.encode_base(assignment)
            part_ids = sys.intern(" ".join((_BASE, *shared)))
            updates[node_id] = _CachedAssignment(assignment.revision, assignment, part_ids, _share_keys(keys))
            patches.append((parts.encode_patch(assignment, keys), _format_owner(node_id, part_ids)))
        rows = [
            (node_id, assignments[node_id].revision, sealed, entry.part_ids)
            for (node_id, entry), sealed in zip(updates.items(), self._cipher.encrypt_many(patches), strict=True)
        ]
        stored_ids = _list_file_ids(entries[node_id] for node_id in updates if node_id in entries)
        if not files.keys() <= stored_ids:
            missing = files.keys() - _list_file_ids(entries.values())
            new_parts |= {file_id: encode_shared_file(files[file_id]) for file_id in sorted(missing)}
        self._write_parts(new_parts)
        _UPSERT_ROWS.execute(self._session.connection(), rows)
        entries.update(updates)
        self._delete_unused_files(stored_ids - files.keys())

    def remove(self, node_id: str) -> None:
        entries = self._cache.prepare_write()
        self._session.exec(delete(AssignmentRow).where(col(AssignmentRow.node_id) == node_id))
        self._delete_parts([_format_base_id(node_id)])
        if (removed := entries.pop(node_id, None)) is not None:
            self._delete_unused_files(_list_file_ids([removed]))

    def _decrypt_assignment(
        self, node_id: str, part_ids: str, sealed_patch: bytes, sealed_base: bytes | None
    ) -> tuple[parts.PatchKeys, Assignment]:
        """Decrypt a node's assignment, and return it with the keys of the entries in its patch."""
        patch = self._cipher.decrypt(sealed_patch, _format_owner(node_id, part_ids))
        if not part_ids:
            return frozenset(), parts.join_parts(patch, b"", ())
        files = map(self._read_file, part_ids.split()[1:])
        assignment = parts.join_parts(self._decrypt_part(_format_base_id(node_id), sealed_base), patch, files)
        return _share_keys(parts.decode_patch_keys(patch)), assignment

    def _read_file(self, file_id: str) -> FileSpec:
        """Return a shared file. It is read and decrypted only if no assignment in memory has it."""
        file = _FILES_BY_ID.get(file_id)
        if file is None:
            sealed = self._session.connection().execute(_SELECT_PART, {"part": file_id}).scalar()
            file = _FILES_BY_ID[file_id] = parts.decode_shared_file(self._decrypt_part(file_id, sealed))
        return file

    def _decrypt_part(self, part_id: str, sealed: bytes | None) -> bytes:
        """Decrypt a part. A missing part raises the same `Refused` as a modified one."""
        return self._cipher.decrypt(sealed or b"", _format_part_owner(part_id))

    def _compute_file_id(self, file: FileSpec) -> str:
        """Return the ID of a shared file. It is keyed, because a plain hash would allow guessing a secret file."""
        return _FILE_PREFIX + self._cipher.compute_fingerprint(parts.hash_shared_file(file))

    def _write_parts(self, contents: Mapping[str, bytes]) -> None:
        sealed = self._cipher.encrypt_many([(content, _format_part_owner(key)) for key, content in contents.items()])
        _UPSERT_PARTS.execute(self._session.connection(), list(zip(contents, sealed, strict=True)))

    def _delete_unused_files(self, candidates: set[str]) -> None:
        """Delete those of the shared files that no assignment refers to."""
        if candidates:
            self._delete_parts(sorted(candidates - _list_file_ids(self._cache.get_values().values())))

    def _delete_parts(self, part_ids: Collection[str]) -> None:
        if part_ids:
            self._session.connection().execute(_DELETE_PART, [{"part": part_id} for part_id in part_ids])


def _load_cache_entries(session: Session) -> dict[str, _CachedAssignment]:
    """Return an empty cache entry for each stored assignment, by node ID."""
    rows = session.exec(select(AssignmentRow.node_id, AssignmentRow.revision, AssignmentRow.parts))
    return {node_id: _CachedAssignment(revision, None, sys.intern(part_ids)) for node_id, revision, part_ids in rows}


def _require_decrypted(entry: _CachedAssignment) -> Assignment:
    assert entry.decrypted is not None, "the cache lists an assignment that the database does not have"
    return entry.decrypted


def _find_patch_keys(stored: _CachedAssignment | None, assignment: Assignment) -> parts.PatchKeys | None:
    """Return the keys of the entries that differ from the node's stored base, or None if it takes a new base."""
    if stored is None or stored.decrypted is None or not stored.part_ids:
        return None
    changed = parts.find_patch_keys(stored.decrypted, assignment)
    return None if changed is None else stored.patch_keys | changed


@lru_cache(maxsize=16)
def _share_keys(keys: parts.PatchKeys) -> parts.PatchKeys:
    """Return an equal set that was used recently, because most nodes have the same one."""
    return keys


def _list_file_ids(entries: Iterable[_CachedAssignment]) -> set[str]:
    """Return the IDs of the shared files that these assignments refer to."""
    return {file_id for part_ids in {entry.part_ids for entry in entries} for file_id in part_ids.split()[1:]}


def _format_base_id(node_id: str) -> str:
    return f"{_BASE}/{node_id}"


def _format_owner(node_id: str, part_ids: str) -> str:
    """Return the row name to which an encrypted patch is bound. With the parts in it, they cannot be exchanged."""
    return f"assignment/{node_id} ({part_ids})" if part_ids else f"assignment/{node_id}"


def _format_part_owner(part_id: str) -> str:
    return f"assignment_part/{part_id}"
