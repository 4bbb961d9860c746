"""Pauses and resumes a cluster's rollout, including its minor upgrade or reboot."""

from __future__ import annotations

from fairlead_controller.api import mutations
from fairlead_controller.api.access import authorize_method
from fairlead_controller.api.actions.accept_changes import ChangeAcceptor
from fairlead_controller.api.actions.operation_guard import check_no_phased_operation
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import CLUSTERS, build_not_found_error
from fairlead_controller.api.views.assessment import find_rolling_operation
from fairlead_controller.model.operation import Operation, OperationState
from fairlead_controller.plan.rolling_tables import AWAIT_DROP
from fairlead_controller.store.port import Repositories

APPROVE_ROTATION = "/fairlead.api.v1.CertificateService/ApproveRotation"
"""Resuming a rotation in phase `await-drop` drops the old keys, so it requires the same role as this method."""


async def set_rollout_paused(deps: ApiDependencies, name: str, paused: bool) -> tuple[bool, Operation | None]:
    """Pause or resume a rollout. Return whether anything changed, and the operation of an upgrade or reboot."""
    acceptor = ChangeAcceptor(deps.clock)

    def store_change(repositories: Repositories) -> tuple[int, Operation | None]:
        """Store the change and return the ID of its event, or 0 if there is nothing to change."""
        cluster = repositories.clusters.get(name)
        if cluster is None:
            raise build_not_found_error(CLUSTERS, name)
        check_no_phased_operation(cluster, "pause the rollout" if paused else "resume the rollout")
        rolling, operation = cluster.rolling, find_rolling_operation(repositories, cluster)
        is_stopped = rolling is not None and (
            rolling.error != "" or operation is None or operation.state is not OperationState.RUNNING
        )
        if cluster.paused is paused and (paused or not is_stopped):
            return 0, operation
        if rolling is not None and rolling.phase == AWAIT_DROP.name and not paused:
            authorize_method(APPROVE_ROTATION, acceptor.call.principal)
        repositories.clusters.set_paused(name, paused)
        kind, verb = ("rollout-paused", "paused") if paused else ("rollout-resumed", "resumed")
        message = f"The rollout of cluster {name} was {verb}."
        event = mutations.record_event(repositories, deps.clock.now(), kind, message, name)
        if rolling is not None and not paused:
            operation = acceptor.resume_rolling_operation(repositories, cluster, rolling, event).operation
        return event.id, operation

    event_id, operation = await mutations.commit_change(deps, store_change)
    if event_id:
        deps.reconciler.wake(name, event_id)
    return event_id > 0, operation
