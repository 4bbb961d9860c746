"""Multi-phase operations, whose current phase is stored as part of a cluster's desired state."""

from __future__ import annotations

from dataclasses import dataclass

from fairlead_controller.model.operation import OperationKind


@dataclass(frozen=True)
class RestoreSettings:
    """The inputs and intermediate results of an etcd restore or a recovery from quorum loss.

    - `snapshot`, `sha256`: the snapshot to restore. A recovery sets them when it has saved the newest member's data.
    - `revision`: the etcd revision of the restored data.
    - `member_ids`: the nodes of the restored etcd cluster. Empty while the restore waits for a new server.
    - `lost_ids`: the control plane nodes that are left out because they were unreachable.
    - `undo_snapshot`: the snapshot of the previous state, once it has been saved.
    """

    snapshot: str = ""
    sha256: str = ""
    revision: int = 0
    member_ids: tuple[str, ...] = ()
    lost_ids: tuple[str, ...] = ()
    undo_snapshot: str = ""


@dataclass(frozen=True)
class PhasedOperation:
    """A cluster's multi-phase operation and its current phase. Times are Unix times."""

    operation_id: str
    kind: OperationKind
    phase: str
    started_at: float
    phase_started_at: float
    restore: RestoreSettings = RestoreSettings()
