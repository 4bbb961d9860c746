"""A restore reconciles its objects on a member that is able to, or stops."""

from dataclasses import replace
from unittest.mock import Mock

import pytest

from fairlead_controller.api.actions.restore.comparison import add_reconciliation
from fairlead_controller.api.actions.restore.preview import PlannedRestore
from fairlead_controller.model.phased_operation import DataVersion, VersionChange
from fairlead_controller.plan.catalog import APISERVER
from fairlead_controller.plan.operations.restore.phase import PhaseEnd
from fairlead_controller.plan.operations.restore.restore_requests import plan_restore
from fairlead_controller.plan.operations.restore.restore_results import claim_members
from fairlead_testing.planner.restore_world import NOW, RECORD, build_restore_world
from fairlead_wire.errors import Refused
from fairlead_wire.protocol.actions import Reconciliation
from fairlead_wire.protocol.assignment import Observation, ObservationReason, Subject
from fairlead_wire.protocol.facts import Capability
from fairlead_wire.protocol.task import TaskState
from fairlead_wire.reasons import Reason

MEMBERS = ("id-lab-1", "id-lab-2", "id-lab-3")


def plan(rolled_back=(), has_old_agents=False):
    """Plan a restore of a cluster whose only reports are the API server rollbacks on these nodes."""
    world = build_restore_world()
    if not has_old_agents:
        capabilities = (Capability.ETCD_RESTORE, Capability.RECONCILIATION)
        world.nodes = tuple(replace(node, facts=replace(node.facts, capabilities=capabilities)) for node in world.nodes)
    report = Observation(Subject.TASK, APISERVER, "", TaskState.FAILED, reason=ObservationReason.ROLLED_BACK)
    world.observed = {node_id: {(Subject.TASK, APISERVER): report} for node_id in rolled_back}
    state = world.snapshot()
    return PlannedRestore(state, plan_restore(state, RECORD, 0, "op-1", NOW), state.cluster, RECORD)


async def test_member_with_a_working_apiserver_reconciles():
    restore = (await add_reconciliation(Mock(), plan(MEMBERS[:2]), prunes=True)).restored.phased.restore
    assert (restore.member_ids, restore.reconciliation.prunes) == ((MEMBERS[2], *MEMBERS[:2]), True)


async def test_rollback_of_all_apiservers_prevents_a_restore_but_not_a_recovery():
    planned = plan(MEMBERS)
    with pytest.raises(Refused) as caught:
        await add_reconciliation(Mock(), planned, prunes=True)
    assert caught.value.reason == Reason.CHANGES_PENDING
    recovery = await add_reconciliation(Mock(), replace(planned, record=None), prunes=True)
    assert recovery.phased.restore.reconciliation is None


@pytest.mark.parametrize("reconciliation", [Reconciliation(), None])
@pytest.mark.parametrize("obstacle", [{}, {"has_old_agents": True}, {"rolled_back": MEMBERS}])
def test_late_server_never_drops_the_previewed_reconciliation(obstacle, reconciliation):
    planned = plan(**obstacle)
    waiting = replace(planned.phased.restore, member_ids=(), reconciliation=reconciliation)
    result = claim_members(PhaseEnd(planned.state, replace(planned.phased, restore=waiting), NOW, frozenset()))
    must_stop = bool(obstacle) and reconciliation is not None
    assert bool(result.error) is must_stop
    assert result.phased.restore == replace(waiting, member_ids=() if must_stop else MEMBERS)


async def test_version_change_repairs_only_the_rollback_of_another_version_change():
    planned, change = plan(MEMBERS), VersionChange(1, 2, DataVersion(2, "v1.36.0"), None, False)
    planned = replace(planned, phased=replace(planned.phased, version_change=change))
    with pytest.raises(Refused):
        await add_reconciliation(Mock(), planned, prunes=True)
    ends_upgrade = replace(planned.phased, version_change=replace(change, rolling=Mock()))
    restoring = replace(planned.state, cluster=replace(planned.state.cluster, phased=planned.phased))
    for allowed in (replace(planned, phased=ends_upgrade), replace(planned, state=restoring)):
        assert (await add_reconciliation(Mock(), allowed, prunes=True)).phased.restore.reconciliation
