"""Stores the files of spec revisions as encrypted parts, which the revisions of a cluster share.

A revision's files are one JSON document. The document is cut between files and between Kubernetes objects, at places
that depend on the content. A changed, added or removed object therefore changes only the part around it. A part's ID
is an HMAC, which does not help to guess the content. The revision's row has the encrypted list of IDs. Unlike
with deltas, any revision can expire without rewriting another.

Releases up to 0.3.0 stored the whole document in the row. Periodic maintenance converts those rows, because a schema
migration runs without the encryption key.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, MutableMapping
from itertools import pairwise

from sqlmodel import Session, col, select

from fairlead_controller.store.bulk import BulkInsert
from fairlead_controller.store.encryption import FINGERPRINT_BYTES, ValueCipher
from fairlead_controller.store.repositories.base import Repository
from fairlead_controller.store.tables import RevisionPartRow, RevisionRow
from fairlead_wire.protocol.task import to_canonical_json

PART_BYTES = 8192
"""The typical size of a part. With 4 MB of files, the list of IDs is about as large."""
_OBJECT_OR_FILE_START = re.compile(rb',(?:"|\{\\"apiVersion\\")')
_INSERT = BulkInsert(RevisionPartRow, ("cluster", "id", "sealed"))


class _Files(dict[str, str]):
    """File contents by path. Unlike a plain dictionary, this class supports weak references."""


class RevisionFiles(Repository):
    """Reads and writes the files of revision rows. `in_use` has the decoded files that any caller still refers to."""

    def __init__(
        self, session: Session, cipher: ValueCipher, in_use: MutableMapping[tuple[str, bytes], Mapping[str, str]]
    ) -> None:
        super().__init__(session)
        self._cipher = cipher
        self._in_use = in_use

    def read(self, row: RevisionRow) -> Mapping[str, str]:
        """Return the files of a revision. Raises `Refused` if a part is missing or was modified."""
        if row.sealed_parts is None:
            document = self._cipher.decrypt(row.sealed_files, _format_owner(row)) if row.sealed_files else None
            return dict(json.loads(document or row.files_json))
        key = (_format_owner(row), row.sealed_parts)
        files = self._in_use.get(key)
        if files is None:
            files = _Files(json.loads(self._read_document(row)))
            self._in_use[key] = files
        return files

    def write(self, row: RevisionRow, files: Mapping[str, str]) -> None:
        """Store a revision's row, and those parts of its files that the cluster does not have yet."""
        parts = list(_split_document(to_canonical_json(dict(files)).encode(), self._cipher)) if files else []
        ids = [self._cipher.compute_fingerprint(f"revision/{row.cluster}/".encode() + part) for part in parts]
        stored_ids = self._list_stored_ids(row.cluster)
        new = {part_id: part for part_id, part in zip(ids, parts, strict=True) if part_id not in stored_ids}
        encrypted = self._cipher.encrypt_many([(part, _format_part_owner(part_id)) for part_id, part in new.items()])
        _INSERT.execute(self._session.connection(), [(row.cluster, *pair) for pair in zip(new, encrypted, strict=True)])
        row.files_json = "{}"
        row.sealed_files = None
        if ids:
            row.sealed_parts = self._cipher.encrypt(bytes.fromhex("".join(ids)), f"{_format_owner(row)}/parts")
        self._put_row(row)

    def remove_unused_parts(self, cluster: str) -> None:
        """Delete the parts that no revision of the cluster refers to."""
        query = select(RevisionRow).where(RevisionRow.cluster == cluster, col(RevisionRow.sealed_parts).is_not(None))
        used_ids = {part_id for row in self._session.exec(query) for part_id in self._decrypt_ids(row)}
        self._delete_by_id(RevisionPartRow, self._list_stored_ids(cluster) - used_ids)

    def _list_stored_ids(self, cluster: str) -> set[str]:
        return set(self._session.exec(select(RevisionPartRow.id).where(RevisionPartRow.cluster == cluster)))

    def _decrypt_ids(self, row: RevisionRow) -> list[str]:
        packed = self._cipher.decrypt(row.sealed_parts or b"", f"{_format_owner(row)}/parts")
        return packed.hex(" ", FINGERPRINT_BYTES).split()

    def _read_document(self, row: RevisionRow) -> bytes:
        ids = self._decrypt_ids(row)
        query = select(RevisionPartRow.id, RevisionPartRow.sealed).where(col(RevisionPartRow.id).in_(ids))
        parts = dict(self._session.exec(query).all())
        return b"".join(self._cipher.decrypt(parts.get(part_id, b""), _format_part_owner(part_id)) for part_id in ids)


def _split_document(document: bytes, cipher: ValueCipher) -> Iterator[bytes]:
    """Yield consecutive parts of a revision's document.

    An object starts a part with a probability in proportion to its size. A large object is a part of its own, so that
    it is not stored again with a small neighbor.
    """
    starts = (match.start() for match in _OBJECT_OR_FILE_START.finditer(document))
    part_start = 0
    for start, end in pairwise((*starts, len(document))):
        is_chosen = int(cipher.compute_fingerprint(document[start:end]), 16) % PART_BYTES < end - start
        if is_chosen or start - part_start >= 2 * PART_BYTES:
            yield document[part_start:start]
            part_start = start
    yield document[part_start:]


def _format_owner(row: RevisionRow) -> str:
    """Return the row name to which a revision's encrypted values are bound."""
    return f"revision/{row.cluster}/{row.number}"


def _format_part_owner(part_id: str) -> str:
    return f"revision-part/{part_id}"
