"""Moves: the ordered steps from the current assignments to the desired ones."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class MoveAction(StrEnum):
    """The type of change that a move makes to a node or one of its components."""

    CLAIM = "claim"
    PLACE = "place"
    CONFIGURE = "configure"
    REPLACE = "replace"
    REMOVE = "remove"
    RELEASE = "release"


@dataclass(frozen=True, slots=True)
class Move:
    """The smallest planned change to a cluster: one action on one node or component, such as replacing its container.

    `waits_for` is a message that explains what blocks the move, or empty if it can run now. `waits_on` is the node and
    component that the message names, if any.
    """

    action: MoveAction
    node_id: str
    node: str
    component: str = ""
    from_hash: str = ""
    to_hash: str = ""
    outage: bool = False
    waits_for: str = ""
    details: tuple[str, ...] = ()
    waits_on: tuple[str, str] = ("", "")

    @property
    def key(self) -> tuple[str, str, str, str, str]:
        """The identity of the move, which stays the same when it is planned again."""
        return (self.action, self.node_id, self.component, self.from_hash, self.to_hash)
