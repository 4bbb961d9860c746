"""Transactions that accept a cluster change. Each stores the revision or deletion, its event and its operation."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass, field, replace
from functools import partial

from fairlead_controller.api import mutations
from fairlead_controller.api.access import CallContext, current_call
from fairlead_controller.api.actions.cluster_lookup import read_cluster, require_active_cluster
from fairlead_controller.api.actions.encryption_changes import apply_encryption_setting
from fairlead_controller.api.actions.node_backup import wait_for_node_backup
from fairlead_controller.api.actions.planning import Plan, check_plan_effects
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.views.assessment import find_current_operation, find_rolling_operation
from fairlead_controller.fleet_state.activities import read_activities
from fairlead_controller.fleet_state.operation_state import store_operations
from fairlead_controller.fleet_state.tenant_members import revoke_former_members
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase
from fairlead_controller.model.event import Event
from fairlead_controller.model.operation import AutomaticUndo, Operation, OperationKind, OperationState
from fairlead_controller.pki.cluster import ensure_cluster_pki
from fairlead_controller.pki.key_rings import generate_version
from fairlead_controller.plan.operations import lifecycle
from fairlead_controller.plan.operations.conflicts import Request, check_deletion_allowed
from fairlead_controller.plan.operations.kinds import KINDS
from fairlead_controller.plan.placement.disk_sizes import apply_disk_sizes
from fairlead_controller.plan.status.connectivity_results import find_failed_checks
from fairlead_controller.store.port import Repositories
from fairlead_controller.wiring.ports import Clock
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason


@dataclass(frozen=True)
class AcceptedChange:
    """The result of accepting a cluster change, with the operation that applies it.

    `superseded_ids` has the IDs of the operations that it replaced. `revoked_users` has the members of the tenants that
    it deleted.
    """

    operation: Operation
    changed: bool = True
    superseded_ids: tuple[str, ...] = ()
    revoked_users: tuple[str, ...] = ()
    deletes_tenants: bool = False


@dataclass(frozen=True)
class ChangeAcceptor:
    """Stores a requested cluster change and starts its operation, inside a transaction.

    `request_id` is the client's idempotency key. `skipped_checks_message` describes the failed preflight checks that
    the caller chose to skip.
    """

    clock: Clock
    request_id: str = ""
    skipped_checks_message: str = ""
    call: CallContext = field(default_factory=current_call.get)

    def find_previous_result(self, repositories: Repositories) -> AcceptedChange | None:
        """Return the result of an earlier call with the same request ID, if there was one."""
        operation = repositories.operations.get_by_request(self.request_id) if self.request_id else None
        return AcceptedChange(operation) if operation and self.call.principal.can_access(operation.cluster) else None

    def accept_revision(
        self, repositories: Repositories, plan: Plan, undo: AutomaticUndo | None = None
    ) -> AcceptedChange:
        """Store a plan's spec as the next revision, unless it is unchanged, and return the operation that applies it.

        `undo` is stored with the operation of a new revision. Raises `Refused` if another change was accepted after the
        plan was computed.
        """
        if previous_result := self.find_previous_result(repositories):
            return previous_result
        _check_base_revision(repositories, plan)
        check_plan_effects(repositories, plan)
        at = self.clock.now()
        source = plan.source
        candidate = plan.state.cluster
        if plan.previous is not None:
            # An upgrade may have passed its point of no return since the plan was computed.
            store_operations(
                repositories, lifecycle.revise(read_cluster(repositories, plan.cluster), plan.state, plan.is_undo, at)
            )
        resized = filter(None, map(repositories.nodes.get, plan.resized_ids))
        repositories.nodes.put_many(apply_disk_sizes(node, plan.state.fleet.get_node(node.id)) for node in resized)
        if plan.unchanged:
            apply_encryption_setting(repositories, plan.cluster, self.clock)
            return self._reapply_revision(repositories, plan)
        cluster = repositories.clusters.add_revision(
            source.spec,
            source.spec_yaml,
            source.files,
            at,
            self.call.principal.name,
            candidate.image_pins,
            candidate.edition,
            candidate.born_secure,
        )
        ensure_cluster_pki(repositories, cluster.name, self.clock)
        apply_encryption_setting(repositories, cluster.name, self.clock, is_new=plan.previous is None)
        message = f"Accepted revision {cluster.revision} of cluster {cluster.name} ({_format_move_count(plan)})."
        event = mutations.record_event(repositories, at, "revision-accepted", message, cluster.name)
        accepted = self._start_operation(
            repositories, cluster.name, OperationKind.APPLY, cluster.revision, event, undo=undo
        )
        previous_tenants = plan.previous.spec.spec.tenants if plan.previous else {}
        return replace(accepted, deletes_tenants=not previous_tenants.keys() <= cluster.spec.spec.tenants.keys())

    def accept_deletion(self, repositories: Repositories, name: str, destroy_data: bool) -> AcceptedChange | None:
        """Mark a cluster as being deleted and return the operation, or None if the cluster does not exist.

        Raises `Refused` during a restore or a change of a volume, unless that is stuck.
        """
        if previous_result := self.find_previous_result(repositories):
            return previous_result
        cluster = repositories.clusters.get(name)
        if cluster is None:
            return None
        running = repositories.operations.get_running(name)
        if running and running.kind is OperationKind.DELETE and (cluster.destroy_data or not destroy_data):
            return AcceptedChange(running)
        at = self.clock.now()
        check_deletion_allowed(read_activities(repositories, [cluster]), at)
        store_operations(repositories, replace(cluster, phase=ClusterPhase.DELETING, phased=None, rolling=None))
        repositories.clusters.set_phase(name, ClusterPhase.DELETING, destroy_data)
        data_note = "etcd data will be deleted" if destroy_data else "etcd data will be kept"
        event = mutations.record_event(
            repositories, at, "deletion-accepted", f"Started deleting cluster {name} ({data_note}).", name
        )
        accepted = self._start_operation(repositories, name, OperationKind.DELETE, cluster.revision, event)
        return replace(accepted, deletes_tenants=bool(cluster.spec.spec.tenants))

    def start_node_change(
        self, repositories: Repositories, cluster: Cluster, event: Event, successor: str = ""
    ) -> Operation:
        """Return the operation that removes or replaces the node that `event` names.

        Start one unless it is running already.
        """
        store_operations(repositories, lifecycle.repair(read_cluster(repositories, cluster.name)))
        for running in repositories.operations.list_running(cluster.name):
            if running.kind is OperationKind.DELETE or (running.node, running.successor) == (event.node, successor):
                return running
        kind = OperationKind.APPLY
        revision = cluster.revision
        return self._start_operation(repositories, cluster.name, kind, revision, event, event.node, successor).operation

    def start_convergence(self, repositories: Repositories, cluster: Cluster, event: Event) -> Operation:
        """Return the operation that applies the cluster's current revision to a changed fleet.

        Start one unless it is running already.
        """
        store_operations(repositories, lifecycle.repair(read_cluster(repositories, cluster.name)))
        for running in repositories.operations.list_running(cluster.name):
            if not running.node:
                return running
        return self._start_operation(repositories, cluster.name, OperationKind.APPLY, cluster.revision, event).operation

    def accept(
        self, repositories: Repositories, cluster: Cluster, event_kind: str, message: str, supersedes: bool = False
    ) -> AcceptedChange:
        """Store a result of `lifecycle` with its event, and return the operation to follow.

        A running operation continues, unless `supersedes` is set so that its watchers do not see a success. A new
        restore supersedes all operations.
        """
        name = cluster.name
        rolling = cluster.rolling
        phased = cluster.phased
        is_new = read_cluster(repositories, name).rolling is None
        keys = rolling.rotation.keys if rolling and is_new else ()
        store_operations(repositories, cluster, {key: generate_version(name, key, self.clock) for key in keys})
        event = mutations.record_event(repositories, self.clock.now(), event_kind, message, name)
        if phased is not None and phased.is_running:
            kind = phased.kind
            new_id = phased.operation_id
        else:
            assert rolling is not None
            kind = KINDS[rolling.kind].operation_kind
            new_id = rolling.id if is_new else ""
            last = find_rolling_operation(repositories, cluster)
            if last is not None and last.state is OperationState.RUNNING and not supersedes:
                return AcceptedChange(last)
        return self._start_operation(repositories, name, kind, cluster.revision, event, operation_id=new_id)

    async def submit(self, deps: ApiDependencies, transaction: Callable[[Repositories], AcceptedChange]) -> Operation:
        """Run a transaction once for each request ID, wake the reconciler, and return the change's operation."""
        operation, _ = await self.submit_with_notes(deps, transaction)
        return operation

    async def submit_with_notes(
        self, deps: ApiDependencies, transaction: Callable[[Repositories], AcceptedChange]
    ) -> tuple[Operation, list[str]]:
        """Like `submit`, but also return the warnings. A change that stores a revision must use this method."""
        accepted: AcceptedChange = await mutations.commit_change(
            deps,
            lambda repositories: self.find_previous_result(repositories) or transaction(repositories),
            partial(notify_accepted, deps),
        )
        return accepted.operation, await back_up_ended_access(deps, accepted)

    def _reapply_revision(self, repositories: Repositories, plan: Plan) -> AcceptedChange:
        """Accept a repeated apply of a cluster's unchanged spec, without storing a new revision.

        Reuse the running or successful operation if possible, or else start a new one.
        """
        running = repositories.operations.get_running(plan.cluster)
        if running and not running.node:
            return AcceptedChange(running, changed=bool(plan.moves))
        last = find_current_operation(repositories, plan.cluster)
        was_applied = last is not None and last.revision == plan.base_revision and last.kind is not OperationKind.DELETE
        is_converged = not plan.moves and plan.state.cluster.rolling is None and not find_failed_checks(plan.state)
        if last and was_applied and is_converged and last.state is OperationState.SUCCEEDED:
            return AcceptedChange(last, changed=False)
        message = f"Reapplying revision {plan.base_revision} of cluster {plan.cluster} ({_format_move_count(plan)})."
        event = mutations.record_event(repositories, self.clock.now(), "revision-reapplied", message, plan.cluster)
        result = self._start_operation(repositories, plan.cluster, OperationKind.APPLY, plan.base_revision, event)
        return replace(result, changed=bool(plan.moves))

    def _start_operation(
        self,
        repositories: Repositories,
        cluster: str,
        kind: OperationKind,
        revision: int,
        event: Event,
        node: str = "",
        successor: str = "",
        operation_id: str = "",
        undo: AutomaticUndo | None = None,
    ) -> AcceptedChange:
        """Store a new operation, superseding the running operation for the same cluster and node."""
        superseded = [
            item for item in repositories.operations.list_running(cluster) if item.node == node or kind.has_phases
        ]
        for item in superseded:
            repositories.operations.put(replace(item, state=OperationState.SUPERSEDED, ended_at=event.at))
        operation = Operation(
            operation_id or self.clock.random_bytes(6).hex(),
            cluster,
            kind,
            revision,
            request_id=self.request_id or self.call.request_id,
            cause_id=event.id,
            created_at=event.at,
            principal=event.principal,
            node=node,
            successor=successor,
            undo=undo,
        )
        repositories.operations.add(operation)
        if self.skipped_checks_message:
            mutations.record_event(repositories, event.at, "checks-skipped", self.skipped_checks_message, cluster)
        revoked_users = revoke_former_members(repositories, cluster, event.at)
        return AcceptedChange(operation, True, tuple(item.id for item in superseded), revoked_users)


async def notify_accepted(deps: ApiDependencies, accepted: AcceptedChange) -> None:
    """Notify the watchers of an accepted change and of the operations that it superseded, and wake the reconciler."""
    for operation_id in (*accepted.superseded_ids, accepted.operation.id):
        deps.feed.publish(f"operation/{operation_id}")
    for name in accepted.revoked_users:
        deps.authorizer.cancel_calls(name)
    deps.reconciler.wake(accepted.operation.cluster, accepted.operation.cause_id)
    await deps.authorizer.forget_deleted_tenants(accepted.operation.cluster)


async def back_up_ended_access(deps: ApiDependencies, accepted: AcceptedChange) -> list[str]:
    """Wait for a backup on a holder if the change ends anyone's access, and return a warning if there is none."""
    ends_access = accepted.deletes_tenants or accepted.revoked_users
    return await wait_for_node_backup(deps) if ends_access else []


def _check_base_revision(repositories: Repositories, plan: Plan) -> None:
    """Raise `Refused` if the cluster is being deleted or restored, or has changed since the plan was computed."""
    revision = 0
    if repositories.clusters.get(plan.cluster) is not None:
        revision = require_active_cluster(repositories, plan.cluster, Request.APPLY).revision
    if revision != plan.base_revision:
        raise Refused(
            f"Cluster {plan.cluster} was changed by another request and is now at revision {revision}.",
            "Run `fairlead plan` again to review the remaining changes.",
            reason=Reason.CLUSTER_CHANGED,
        )


def _format_move_count(plan: Plan) -> str:
    """Return the number of planned changes in a plan as text, such as "3 changes"."""
    count = len(plan.moves)
    return f"{count} {'change' if count == 1 else 'changes'}"
