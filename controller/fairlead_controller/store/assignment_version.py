"""The value that the store caches for each node's assignment."""

from __future__ import annotations

from dataclasses import dataclass

from fairlead_wire.protocol.assignment import Assignment


@dataclass(slots=True)
class AssignmentVersion:
    """One version of a node's assignment. The store sets `decrypted` when any caller first reads that version."""

    revision: int
    decrypted: Assignment | None = None
