"""Operations: long-running changes that users can follow."""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from enum import StrEnum
from itertools import takewhile

RECENT_OPERATIONS = 100
"""Decisions read this many of a cluster's newest operations, which therefore never expire."""
ALL_OPERATIONS = 2**31 - 1
"""A page size that selects every stored operation."""


class OperationKind(StrEnum):
    """The type of change that an operation makes to a cluster."""

    APPLY = "apply"
    DELETE = "delete"
    RESTORE = "restore"
    RECOVER = "recover"
    REBOOT = "reboot"
    ROTATE = "rotate"

    @property
    def has_phases(self) -> bool:
        """Whether this is a multi-phase operation, whose phase is stored in `Cluster.phased`."""
        return self in (OperationKind.RESTORE, OperationKind.RECOVER)


class OperationState(StrEnum):
    """Whether an operation is running, or how it finished."""

    RUNNING = "running"
    SUCCEEDED = "succeeded"
    FAILED = "failed"
    SUPERSEDED = "superseded"


@dataclass(frozen=True, slots=True)
class Step:
    """The progress of one component on one node in an operation.

    `state` is a display word such as "healthy" or "waiting". `since` is a Unix time. `describes_exit` is set if
    `message` describes how the container ended.
    """

    node: str
    component: str
    state: str
    message: str = ""
    since: float = 0.0
    describes_exit: bool = False


@dataclass(frozen=True)
class AutomaticUndo:
    """How the controller undoes an update if it fails.

    - `revision`: the revision to return to.
    - `generation`: that of the fleet's database when the update was accepted.
    - `imported_images`: the names of the images that the caller has imported for this update.
    - `may_delete_tags`: whether the caller is allowed to delete images from the fleet's registry.
    - `operation_id`, `refusal`: a failed update has either the operation that undoes it, or the reason for having none.
    """

    revision: int
    generation: int = 0
    imported_images: tuple[str, ...] = ()
    may_delete_tags: bool = False
    operation_id: str = ""
    refusal: str = ""


@dataclass(frozen=True)
class Operation:
    """A long-running change to a cluster. Times are Unix times, 0 if not reached yet.

    `node` names the node that the operation removes or replaces, and `successor` the replacement node. Such an
    operation runs in parallel with other nodes' operations and with the one that applies a revision.

    `undo` is set only for an update within a minor version of Kubernetes.
    """

    id: str
    cluster: str
    kind: OperationKind
    revision: int
    state: OperationState = OperationState.RUNNING
    error: str = ""
    request_id: str = ""
    cause_id: int = 0
    created_at: float = 0.0
    ended_at: float = 0.0
    principal: str = ""
    node: str = ""
    successor: str = ""
    undo: AutomaticUndo | None = None

    @property
    def subject(self) -> str:
        """A phrase that describes the operation, such as "the removal of web-2 from cluster prod"."""
        if self.kind is OperationKind.DELETE:
            return f"the deletion of cluster {self.cluster}"
        if self.kind is OperationKind.RESTORE:
            return f"the restore of cluster {self.cluster}"
        if self.kind is OperationKind.RECOVER:
            return f"the recovery of cluster {self.cluster}"
        if self.kind is OperationKind.REBOOT:
            return f"the reboot of nodes in cluster {self.cluster}"
        if self.kind is OperationKind.ROTATE:
            return f"the rotation in cluster {self.cluster}"
        if self.successor:
            return f"the replacement of {self.node} with {self.successor} in cluster {self.cluster}"
        if self.node:
            return f"the removal of {self.node} from cluster {self.cluster}"
        return f"revision {self.revision} of cluster {self.cluster}"


def find_last_successful_apply(operations: Iterable[Operation]) -> Operation | None:
    """Return the apply that last succeeded on all nodes, from a cluster's operations with the newest first."""
    for operation in operations:
        if operation.kind is OperationKind.DELETE:  # Older operations belong to an earlier cluster with the same name.
            break
        # A node's removal can succeed while the revision is not applied on other nodes.
        if operation.kind is OperationKind.APPLY and operation.state is OperationState.SUCCEEDED and not operation.node:
            return operation
    return None


@dataclass(frozen=True)
class FailedUpdate:
    """A failed update. `latest` is the successful or else the newest apply of the cluster's current revision."""

    operation: Operation
    undo: AutomaticUndo
    latest: Operation


def find_failed_update(operations: Iterable[Operation], revision: int) -> FailedUpdate | None:
    """Return the failed update whose revision, or whose undo, is a cluster's current `revision`.

    `operations` must be newest first. An update that a later apply has completed no longer counts as failed.
    """
    own = takewhile(lambda operation: operation.kind is not OperationKind.DELETE, operations)
    applies = [operation for operation in own if operation.kind is OperationKind.APPLY and not operation.node]
    update = next((item for item in applies if item.undo and item.state is OperationState.FAILED), None)
    if update is None or update.undo is None:
        return None
    succeeded = (item for item in applies if item.revision == revision and item.state is OperationState.SUCCEEDED)
    latest = next(succeeded, applies[0])
    if update.undo.operation_id:
        is_current = revision == update.revision + 1
    else:
        is_current = revision == update.revision and latest.state is not OperationState.SUCCEEDED
    return FailedUpdate(update, update.undo, latest) if is_current else None


def list_replacements(operations: Iterable[Operation]) -> list[Operation]:
    """Return a cluster's node replacements, oldest first. `operations` must be newest first.

    Those before a deletion belong to an earlier cluster.
    """
    own = takewhile(lambda operation: operation.kind is not OperationKind.DELETE, operations)
    return [operation for operation in own if operation.successor][::-1]
