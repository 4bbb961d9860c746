"""The record of the labels and taints that Fairlead has set on a Node. No I/O.

A merge patch cannot remove a key without naming it. The record is an annotation on the Node itself, so it also stays
correct when etcd is restored from a snapshot.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

MANAGED_KEYS = "fairlead.dev/managed-keys"
"""The annotation with the record, such as "team,dedicated:NoSchedule". Only a taint's entry has a colon."""


@dataclass(frozen=True)
class ManagedKeys:
    """The label keys, and the key and effect of each taint, that Fairlead manages on one Node."""

    labels: frozenset[str] = frozenset()
    taints: frozenset[tuple[str, str]] = frozenset()

    def to_annotation(self) -> str:
        """Return the value of the `MANAGED_KEYS` annotation."""
        return ",".join((*sorted(self.labels), *sorted(f"{key}:{effect}" for key, effect in self.taints)))


def read_managed_keys(node: Mapping[str, Any]) -> ManagedKeys:
    """Return the record in a Node or a Node patch, which is empty without the annotation."""
    text = (node.get("metadata", {}).get("annotations") or {}).get(MANAGED_KEYS) or ""
    entries = [entry.partition(":") for entry in text.split(",") if entry]
    return ManagedKeys(
        frozenset(key for key, _, effect in entries if not effect),
        frozenset((key, effect) for key, _, effect in entries if effect),
    )
