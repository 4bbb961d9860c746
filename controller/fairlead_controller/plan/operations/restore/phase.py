"""The definition of one phase of a multi-phase operation."""

from __future__ import annotations

from collections.abc import Callable, Iterable, Set
from dataclasses import dataclass

from fairlead_controller.model.backups.snapshot import SnapshotRecord
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.node import Claim
from fairlead_controller.model.operation import Step
from fairlead_controller.model.phased_operation import PhasedOperation
from fairlead_controller.plan.rollout.node_diff import NodeDiff, NodeRemoval
from fairlead_wire.protocol.assignment import Assignment


@dataclass(frozen=True)
class Transition:
    """Everything that is stored, in one transaction, when a phase ends.

    `phased` is None if the operation is over. `claims` are new or changed. The nodes in `lost_ids` leave the cluster.
    `snapshot` is the record of a snapshot that the phase has created. A result with an `error` fails the phase.
    """

    phased: PhasedOperation | None
    claims: tuple[Claim, ...] = ()
    lost_ids: tuple[str, ...] = ()
    snapshot: SnapshotRecord | None = None
    error: str = ""


@dataclass(frozen=True)
class PhaseEnd:
    """The inputs for computing a phase's result. `now` is a Unix time, and `snapshot_names` are already in use."""

    state: ClusterState
    phased: PhasedOperation
    now: float
    snapshot_names: Set[str] = frozenset()


NodeState = NodeDiff | NodeRemoval
DesiredState = Callable[[ClusterState, PhasedOperation, NodeState], Assignment]
Condition = Callable[[ClusterState, PhasedOperation], Iterable[Step]]


@dataclass(frozen=True)
class Phase:
    """One row in the table of a multi-phase operation.

    - `desired` returns a node's assignment during the phase.
    - `pending` yields a step for everything that the phase still waits for. The phase is complete if there is none.
    - `can_roll_back`: a failed step ends the operation. Otherwise the phase keeps waiting while the agent retries.
    - `result` returns what the completed phase passes on to the next phases.
    - `applies` returns whether an operation has this phase.
    """

    name: str
    title: str
    desired: DesiredState
    pending: Condition
    can_roll_back: bool = False
    result: Callable[[PhaseEnd], Transition] = lambda end: Transition(end.phased)
    applies: Callable[[PhasedOperation], bool] = lambda phased: True
