"""Pauses and resumes a cluster's rollout, including its minor upgrade or reboot."""

from __future__ import annotations

from fairlead_controller.api import mutations
from fairlead_controller.api.access import authorize_method
from fairlead_controller.api.actions.accept_changes import ChangeAcceptor
from fairlead_controller.api.actions.cluster_lookup import read_cluster
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.views.assessment import find_rolling_operation
from fairlead_controller.fleet_state.activities import check_effects
from fairlead_controller.fleet_state.operation_state import store_operations
from fairlead_controller.model.operation import Operation, OperationState
from fairlead_controller.plan.operations import lifecycle
from fairlead_controller.plan.operations.conflicts import Request
from fairlead_controller.plan.operations.effects import Effect
from fairlead_controller.plan.rolling_tables import awaits_approval, is_paused_by_user
from fairlead_controller.store.port import Repositories

APPROVE_ROTATION = "/fairlead.api.v1.CertificateService/ApproveRotation"
"""Resuming a rotation in phase `await-drop` drops the old keys, so it requires the same role as this method."""


async def set_rollout_paused(
    deps: ApiDependencies, name: str, paused: bool, approves: bool | None = None, skips_workloads: bool = False
) -> tuple[bool, Operation | None]:
    """Pause or resume a rollout. Return whether anything changed, and the cluster's rolling operation.

    Resuming also approves a waiting operation unless `approves` is False, because released clients rely on that.
    """
    acceptor = ChangeAcceptor(deps.clock)

    def store_change(repositories: Repositories) -> tuple[int, Operation | None]:
        """Store the change and return the ID of its cause, or 0 if there is nothing to change."""
        cluster = read_cluster(repositories, name)
        now = deps.clock.now()
        request = Request.CONTINUE_ROLLING if cluster.rolling and not paused else Request.CONTROL
        check_effects(repositories, cluster, Effect(request, "pause the rollout" if paused else "resume the rollout"))
        rolling = cluster.rolling
        operation = find_rolling_operation(repositories, cluster)
        is_stopped = rolling is not None and (
            rolling.error != "" or operation is None or operation.state is not OperationState.RUNNING
        )
        is_held = is_paused_by_user(cluster) or (is_stopped and not paused)
        skipped = lifecycle.skip_workloads(cluster) if skips_workloads else cluster
        if not paused and awaits_approval(cluster) and approves is not False:
            if cluster.rotation:
                authorize_method(APPROVE_ROTATION, acceptor.call.principal)
            changed = lifecycle.approve(cluster, now)
        elif is_held is paused and skipped == cluster:
            return 0, operation
        else:
            changed = lifecycle.pause(cluster) if paused else lifecycle.resume(cluster, now, skips_workloads)
        kind, verb = ("rollout-paused", "paused") if paused else ("rollout-resumed", "resumed")
        note = "" if skipped == cluster else " Its current wave no longer waits for workloads."
        message = f"The rollout of cluster {name} was {verb}.{note}"
        if rolling is not None and not paused:
            operation = acceptor.accept(repositories, changed, kind, message).operation
            return operation.cause_id, operation
        store_operations(repositories, changed)
        return mutations.record_event(repositories, now, kind, message, name).id, operation

    event_id, operation = await mutations.commit_change(deps, store_change)
    if event_id:
        deps.reconciler.wake(name, event_id)
    return event_id > 0, operation
