"""The results of testing an etcd snapshot in temporary containers. `verification.proto` describes each field."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class VerificationReport:
    """The number of objects that were read from a snapshot, or the reason that it cannot be restored."""

    objects: int = 0
    failure: str = ""


@dataclass(frozen=True)
class ObjectGroup:
    """The objects of one resource type that a restore changes in the same way. `names` may be truncated."""

    resource: str
    count: int
    names: tuple[str, ...] = ()


@dataclass(frozen=True)
class SnapshotComparison:
    """The objects that restoring a snapshot would change, or the reason that it cannot be restored."""

    failure: str = ""
    is_complete: bool = False
    deleted: tuple[ObjectGroup, ...] = ()
    reverted: tuple[ObjectGroup, ...] = ()
    recreated: tuple[ObjectGroup, ...] = ()
