"""Pauses and resumes a cluster's rollout, including its minor upgrade or reboot."""

from __future__ import annotations

from dataclasses import dataclass

from fairlead_controller.api import mutations
from fairlead_controller.api.access import authorize_method
from fairlead_controller.api.actions.accept_changes import ChangeAcceptor
from fairlead_controller.api.actions.cluster_lookup import read_cluster
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.views.assessment import find_rolling_operation
from fairlead_controller.fleet_state.activities import check_effects
from fairlead_controller.fleet_state.operation_state import store_operations
from fairlead_controller.model.cluster_state import Cluster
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
    change = _PauseChange(ChangeAcceptor(deps.clock), name, approves is not False, skips_workloads)
    event_id, operation = await mutations.commit_change(deps, change.store_pause if paused else change.store_resume)
    if event_id:
        deps.reconciler.wake(name, event_id)
    return event_id > 0, operation


@dataclass(frozen=True)
class _PauseChange:
    """A request to pause or resume the rollout of the cluster `name`.

    Both transactions return the ID of the change's cause, or 0 if nothing changes, and the rolling operation.
    """

    acceptor: ChangeAcceptor
    name: str
    approves: bool
    skips_workloads: bool

    def store_pause(self, repositories: Repositories) -> tuple[int, Operation | None]:
        """Pause the rollout, unless a user has already paused it."""
        cluster = read_cluster(repositories, self.name)
        now = self.acceptor.clock.now()
        check_effects(repositories, cluster, Effect(Request.CONTROL, "pause the rollout"))
        operation = find_rolling_operation(repositories, cluster)
        if is_paused_by_user(cluster) and not self._ends_workload_wait(cluster):
            return 0, operation
        store_operations(repositories, lifecycle.pause(cluster))
        message = self._describe(cluster, "paused")
        return mutations.record_event(repositories, now, "rollout-paused", message, self.name).id, operation

    def store_resume(self, repositories: Repositories) -> tuple[int, Operation | None]:
        """Approve an operation that awaits approval, or else resume a paused or stopped rollout."""
        cluster = read_cluster(repositories, self.name)
        now = self.acceptor.clock.now()
        request = Request.CONTINUE_ROLLING if cluster.rolling else Request.CONTROL
        check_effects(repositories, cluster, Effect(request, "resume the rollout"))
        operation = find_rolling_operation(repositories, cluster)
        if self.approves and awaits_approval(cluster):
            if cluster.rotation:
                authorize_method(APPROVE_ROTATION, self.acceptor.call.principal)
            changed = lifecycle.approve(cluster, now)
        elif is_paused_by_user(cluster) or _is_stopped(cluster, operation) or self._ends_workload_wait(cluster):
            changed = lifecycle.resume(cluster, now, self.skips_workloads)
        else:
            return 0, operation
        message = self._describe(cluster, "resumed")
        if cluster.rolling is not None:
            operation = self.acceptor.accept(repositories, changed, "rollout-resumed", message).operation
            return operation.cause_id, operation
        store_operations(repositories, changed)
        return mutations.record_event(repositories, now, "rollout-resumed", message, self.name).id, operation

    def _ends_workload_wait(self, cluster: Cluster) -> bool:
        """Return whether the request skips workloads that the current wave would wait for."""
        return self.skips_workloads and lifecycle.skip_workloads(cluster) != cluster

    def _describe(self, cluster: Cluster, verb: str) -> str:
        note = " Its current wave no longer waits for workloads." if self._ends_workload_wait(cluster) else ""
        return f"The rollout of cluster {self.name} was {verb}.{note}"


def _is_stopped(cluster: Cluster, operation: Operation | None) -> bool:
    """Return whether a cluster's rolling operation has failed, or has no running `Operation`."""
    if cluster.rolling is None:
        return False
    return cluster.rolling.error != "" or operation is None or operation.state is not OperationState.RUNNING
