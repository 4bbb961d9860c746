"""Keeps equal entries of assignments as one object in memory, as `sys.intern` does for strings.

Most tasks, files and certificates are equal on all nodes of a cluster. Sharing them saves memory, and their hashes are
computed only once. An entry is dropped when no assignment refers to it. This module has no I/O.
"""

from __future__ import annotations

import sys
from collections.abc import Hashable, Iterable
from dataclasses import replace
from functools import lru_cache
from typing import Any, TypeVar, cast
from weakref import WeakValueDictionary

from fairlead_wire.protocol.assignment import Assignment
from fairlead_wire.protocol.task import TaskSpec

T = TypeVar("T", bound=Hashable)
_MAX_TASK_FIELDS = 512
_ENTRIES_BY_HASH: WeakValueDictionary[int, Any] = WeakValueDictionary()


def intern_assignment(assignment: Assignment) -> Assignment:
    """Return an equal assignment whose tasks, files and certificates are shared with all other interned assignments."""
    return replace(
        assignment,
        cluster=sys.intern(assignment.cluster),
        tasks=tuple(map(_intern_task, assignment.tasks)),
        files=intern_entries(assignment.files),
        certificates=intern_entries(assignment.certificates),
    )


def intern_entries(entries: Iterable[T]) -> tuple[T, ...]:
    """Return equal entries, each of which is the object that is already in use if there is one."""
    return tuple(map(intern_entry, entries))


def intern_entry(entry: T) -> T:
    """Return the object that is already in use for an equal entry, or else `entry`."""
    existing = _ENTRIES_BY_HASH.setdefault(hash(entry), entry)
    return cast(T, existing) if existing is entry or existing == entry else entry


def _intern_task(task: TaskSpec) -> TaskSpec:
    """Intern a task. A task that only one node has, such as one with the node's address, shares its equal fields."""
    key = hash(task)
    existing = _ENTRIES_BY_HASH.get(key)
    if existing == task:
        return cast(TaskSpec, existing)
    compact = replace(
        task,
        image=_share_field(task.image),
        args=tuple(map(_share_field, task.args)),
        mounts=_share_field(task.mounts),
        inputs=intern_entries(task.inputs),
        probe=_share_field(task.probe),
        limits=_share_field(task.limits),
        footprint=_share_field(task.footprint),
        directories=_share_field(task.directories),
    )
    _ENTRIES_BY_HASH[key] = compact
    return compact


@lru_cache(maxsize=_MAX_TASK_FIELDS)
def _share_recent(value: Hashable) -> Any:
    return value


def _share_field(value: T) -> T:
    """Return an equal value that was used recently. Strings and tuples do not support weak references."""
    return cast(T, _share_recent(value))
