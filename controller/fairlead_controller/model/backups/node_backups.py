"""The status and the retention of the controller's backups on nodes."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass

from fairlead_controller.model.node import Node
from fairlead_wire.protocol.copies import CopyName
from fairlead_wire.protocol.usage import Usage

RETAINED_OLDER_COPIES = 2
_MAX_NUMBER = 10**17


@dataclass(frozen=True)
class NodeBackup:
    """The newest backup on the node with this name, and the error of the last attempt to access its backups."""

    node: str
    newest: CopyName | None
    failure: str = ""


@dataclass(frozen=True)
class MissingControllerImage:
    """A holder that has not pulled the controller's image. `is_served` is whether the fleet's registry has it."""

    node: Node
    reference: str
    is_served: bool
    since: float
    usage: Usage | None


@dataclass(frozen=True)
class NodeBackupStatus:
    """The controller's backups on its connected holders.

    - `current_count`: the number of holders that have the newest backup.
    - `own_node`: the name of the node on the controller's server, if any.
    - `unprotected_since`: the Unix time since which there is no holder, or one without the newest backup. Otherwise 0.
    - `failure`: an error on the controller's server.
    - `is_comparing`: after a takeover, whether a connected node has not been searched for a newer backup yet.
    - `newer_copy`: the result of that search. The backup has been copied to the controller's node.
    """

    backups: tuple[NodeBackup, ...] = ()
    current_count: int = 0
    own_node: str = ""
    unprotected_since: float = 0.0
    failure: str = ""
    is_comparing: bool = False
    newer_copy: CopyName | None = None


def choose_copy_number(existing: Iterable[CopyName], generation: int, event_id: int) -> int:
    """Return the `event_id` for a new backup's name, so that it sorts after the nodes' backups of its generation.

    A restore on a new server can reuse the generation of a database that had more events.
    """
    numbers = (name.event_id for name in existing if name.generation == generation)
    return max((number + 1 for number in numbers if event_id < number < _MAX_NUMBER), default=event_id)


def list_expired_copies(names: Iterable[CopyName], written: CopyName) -> list[CopyName]:
    """Return the backups to delete from a node that has just stored `written`.

    Later backups are another controller's. The last one before a restore stays, in case the wrong one was restored.
    """
    older = sorted(name for name in names if name < written)
    before_restore = [name for name in older if name.generation < written.generation]
    retained = {*older[-RETAINED_OLDER_COPIES:], *before_restore[-1:]}
    return [name for name in older if name not in retained]
