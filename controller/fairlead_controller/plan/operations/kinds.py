"""Everything in which the kinds of rolling operations differ, apart from their phases."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass

from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.model.operation import OperationKind
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation
from fairlead_controller.plan.operations import rotation, upgrade
from fairlead_controller.plan.operations.lost_waves import abandon_wave, catch_up_upgrade_waves
from fairlead_controller.plan.rolling_tables import can_undo


@dataclass(frozen=True, kw_only=True)
class Definition:
    """One kind of rolling operation. The fields have no defaults, so a new kind must decide each case.

    - `stops_on_failure`: whether any failed component stops the operation.
    - `survives_restore`: whether the operation can be resumed after a restore. Each can be after a recovery.
    - `interrupt` returns the operation that continues on restored or recovered data.
    - `catch_up` returns the operation that continues if the nodes are ahead of a restored database.
    - `describe_undo` returns a sentence about how to abandon the operation in the named cluster.
    """

    operation_kind: OperationKind
    stops_on_failure: bool
    survives_restore: bool
    interrupt: Callable[[RollingOperation], RollingOperation]
    catch_up: Callable[[ClusterState, RollingOperation], RollingOperation | None]
    describe_undo: Callable[[str, RollingOperation], str]


KINDS: Mapping[RollingKind, Definition] = {
    RollingKind.UPGRADE: Definition(
        operation_kind=OperationKind.APPLY,
        stops_on_failure=True,
        survives_restore=False,
        interrupt=upgrade.allow_other_changes,
        catch_up=catch_up_upgrade_waves,
        describe_undo=upgrade.describe_upgrade_undo,
    ),
    RollingKind.ROLLBACK: Definition(
        operation_kind=OperationKind.APPLY,
        stops_on_failure=True,
        survives_restore=False,
        interrupt=lambda rolling: rolling,
        catch_up=lambda state, rolling: rolling,
        describe_undo=lambda name, rolling: "",
    ),
    RollingKind.REBOOT: Definition(
        operation_kind=OperationKind.REBOOT,
        stops_on_failure=False,  # It causes no failure on other nodes, and its waves have time limits.
        survives_restore=False,
        interrupt=lambda rolling: rolling,
        catch_up=lambda state, rolling: None,  # Nothing shows which nodes have rebooted since the backup.
        describe_undo=lambda name, rolling: f"To cancel the reboot, run `fairlead rollout cancel {name}`.",
    ),
    RollingKind.CONVERSION: Definition(
        operation_kind=OperationKind.APPLY,
        stops_on_failure=True,
        survives_restore=True,
        interrupt=lambda rolling: rolling,
        catch_up=abandon_wave,  # Its nodes may run pods again.
        describe_undo=lambda name, rolling: (
            "To convert nodes back, apply the previous `runtime`, or restore their labels and resume."
        ),
    ),
    RollingKind.ROTATION: Definition(
        operation_kind=OperationKind.ROTATE,
        stops_on_failure=True,
        survives_restore=True,
        interrupt=rotation.rewind_rotation,
        catch_up=rotation.catch_up_rotation,
        describe_undo=lambda name, rolling: (
            f"To return to the old keys, run `fairlead rollout undo {name}`." if can_undo(rolling) else ""
        ),
    ),
}
