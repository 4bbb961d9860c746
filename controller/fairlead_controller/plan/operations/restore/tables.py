"""The phases of each multi-phase operation, in order."""

from __future__ import annotations

from collections.abc import Mapping

from fairlead_controller.model.operation import OperationKind
from fairlead_controller.model.phased_operation import (
    AWAITING_CONFIRMATION,
    DISCARDING,
    HALTED,
    ROLLING_BACK,
    PhasedOperation,
)
from fairlead_controller.plan.operations.restore import restore_assignments as desired
from fairlead_controller.plan.operations.restore import restore_conditions as pending
from fairlead_controller.plan.operations.restore import restore_results as results
from fairlead_controller.plan.operations.restore.phase import Phase

WAIT_FOR_SERVER = Phase(
    "wait-for-server",
    "Wait for a control plane node",
    desired.keep_assignment,
    pending.wait_for_server,
    can_roll_back=True,
    result=results.claim_members,
    applies=lambda phased: phased.restore.needs_server,
)
STAGE = Phase("stage", "Prepare the restored data", desired.stage, pending.wait_for_stage, can_roll_back=True)
STOP_APISERVERS = Phase(
    "stop-apiservers",
    "Stop the API servers",
    desired.stop_apiservers,
    pending.wait_for_stopped_components,
    can_roll_back=True,
)
STOP_ETCD = Phase("stop-etcd", "Stop etcd", desired.stop_etcd, pending.wait_for_stopped_components, can_roll_back=True)
INSPECT = Phase(
    "inspect",
    "Find the member with the newest data",
    desired.inspect,
    pending.wait_for_inspection,
    can_roll_back=True,
    result=results.choose_source,
)
SAVE = Phase(
    "save",
    "Save the current state",
    desired.save,
    pending.wait_for_save,
    can_roll_back=True,
    result=results.record_saved_state,
)
LEAVE_OUT_LOST_MEMBERS = Phase(
    "set-members",
    "Set the etcd members",
    desired.stop_etcd,
    pending.wait_for_stopped_components,
    can_roll_back=True,
    result=results.set_members,
)
SWITCH = Phase("switch", "Switch to the restored data", desired.switch, pending.wait_for_switch)
START_ETCD = Phase("start-etcd", "Start etcd", desired.start_etcd, pending.wait_for_etcd)
RECONCILE_OBJECTS = Phase(
    "reconcile-objects",
    "Adjust the objects to the spec and the volumes",
    desired.reconcile_objects,
    pending.wait_for_reconciliation,
    result=results.drop_volumes,
    applies=lambda phased: phased.restore.reconciliation is not None,
)
START_APISERVERS = Phase(
    "start-apiservers", "Start the API servers", desired.start_apiservers, pending.wait_for_apiservers
)
RECONCILE_NODES = Phase(
    "reconcile-nodes", "Delete outdated Node objects", desired.delete_stale_nodes, pending.wait_for_node_deletion
)
START_NODES = Phase(
    "start-nodes",
    "Start the remaining components",
    desired.start_all,
    pending.wait_for_started_components,
    applies=lambda phased: phased.restore.needs_server,
)

_SWITCH_AND_START = (
    LEAVE_OUT_LOST_MEMBERS,
    SWITCH,
    START_ETCD,
    RECONCILE_OBJECTS,
    START_APISERVERS,
    RECONCILE_NODES,
    START_NODES,
)
_TABLES: Mapping[OperationKind, tuple[Phase, ...]] = {
    OperationKind.RESTORE: (WAIT_FOR_SERVER, STAGE, STOP_APISERVERS, STOP_ETCD, INSPECT, SAVE, *_SWITCH_AND_START),
    OperationKind.RECOVER: (STOP_APISERVERS, STOP_ETCD, INSPECT, SAVE, STAGE, *_SWITCH_AND_START),
}
_ENDINGS = (
    Phase(ROLLING_BACK, "Roll back", desired.roll_back, pending.wait_for_rollback),
    Phase(HALTED, "Wait for another restore", desired.keep_assignment, pending.wait_for_another_restore),
    Phase(
        AWAITING_CONFIRMATION, "Wait for confirmation", desired.clear_operation_entries, pending.wait_for_confirmation
    ),
    Phase(DISCARDING, "Delete the previous data", desired.discard_previous_data, pending.wait_for_discard),
)


def list_phases(phased: PhasedOperation) -> tuple[Phase, ...]:
    """Return the phases that an operation passes through until it succeeds."""
    return tuple(phase for phase in _TABLES[phased.kind] if phase.applies(phased))


def get_current_phase(phased: PhasedOperation) -> Phase:
    """Return the definition of the phase that an operation is in."""
    return next(phase for phase in (*_TABLES[phased.kind], *_ENDINGS) if phase.name == phased.phase)
