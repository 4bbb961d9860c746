"""Handles requests to start, resume and approve a rotation. The reconciler performs its phases."""

from __future__ import annotations

from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from fairlead.api.v1 import certificates_pb2
from fairlead_controller.api import mutations
from fairlead_controller.api.actions.accept_changes import AcceptedChange, ChangeAcceptor, notify_accepted
from fairlead_controller.api.actions.operation_guard import check_no_phased_operation, check_no_rolling_operation
from fairlead_controller.api.actions.restore.reachability import require_active_cluster
from fairlead_controller.api.actions.rotation.dependents import find_dependents
from fairlead_controller.api.actions.rotation.preview import build_rotation_preview
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import CLUSTERS, OPERATIONS, build_not_found_error, parse_resource_name
from fairlead_controller.api.views.assessment import find_rolling_operation
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.operation import Operation, OperationKind, OperationState
from fairlead_controller.model.rolling_operation import RollingKind, RollingOperation, RotationSettings
from fairlead_controller.model.security.keys import KeyName, KeyStep
from fairlead_controller.plan import rolling_tables as tables
from fairlead_controller.plan.phases.progress import awaits_confirmation
from fairlead_controller.plan.rolling.rotation_requests import start_rotation
from fairlead_controller.plan.validation.rotations import check_can_rotate, parse_key_names
from fairlead_controller.store.port import Repositories
from fairlead_wire.display.rolling import describe_keys
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

ROTATION_ACCEPTED, ROTATION_APPROVED, ROTATION_RESUMED = "rotation-accepted", "rotation-approved", "rollout-resumed"


@dataclass(frozen=True)
class RotationResult:
    """The operation or the preview that a request for a rotation returns."""

    operation: Operation | None = None
    preview: certificates_pb2.RotationPreview | None = None


async def rotate_keys(deps: ApiDependencies, request: certificates_pb2.RotateKeysRequest) -> RotationResult:
    """Start, resume or preview a rotation. A request for the keys of an unfinished rotation returns its operation."""
    name, keys = parse_resource_name(CLUSTERS, request.cluster, "cluster"), parse_key_names(request.keys)
    acceptor = ChangeAcceptor(deps.clock, request.request_id)
    if not request.validate_only and (previous := await deps.store.read(acceptor.find_previous_result)):
        return RotationResult(previous.operation)
    if request.resume_operation and not request.validate_only:
        operation_id = parse_resource_name(OPERATIONS, request.resume_operation, "resume_operation")
        resume = partial(_store_resumption, acceptor=acceptor, name=name, operation_id=operation_id)
        return RotationResult(await commit_operation(deps, resume))
    if unfinished := await deps.store.read(partial(_find_same_rotation, name=name, keys=keys)):
        return RotationResult(unfinished)
    state = await deps.reconciler.read_state(await deps.store.read(partial(_require_idle_cluster, name=name)))
    check_can_rotate(state, keys)
    settings = RotationSettings(keys, pauses=request.pause_before_drop and bool(keys))
    if request.validate_only:
        candidate = start_rotation("", settings, deps.clock.now())
        return RotationResult(preview=await build_rotation_preview(deps, state, candidate))
    start = partial(_store_rotation, acceptor=acceptor, checked=state.cluster, settings=settings)
    return RotationResult(await commit_operation(deps, start))


async def approve_rotation(deps: ApiDependencies, operation_id: str) -> Operation:
    """End the pause before a rotation drops the old keys, and return the operation that completes the rotation."""
    approve = partial(_store_approval, acceptor=ChangeAcceptor(deps.clock), operation_id=operation_id)
    return await commit_operation(deps, approve)


async def find_current_dependents(deps: ApiDependencies, name: str) -> certificates_pb2.KeyDependents:
    """Return the dependents of the versions that a cluster's rotation is going to drop. Raises `Refused`."""
    cluster = await deps.store.read(partial(require_active_cluster, name=name))
    rolling = get_rotation(cluster)
    if rolling is None or not rolling.rotation.keys or tables.get_phase(rolling).key_step is KeyStep.DROP:
        raise Refused(
            f"Cluster {name} has no rotation that has yet to drop a CA or key.",
            f"To see the dependents before a rotation, run `fairlead certs rotate {name} --ca all --dry-run`.",
            reason=Reason.NO_ROTATION,
        )
    return await find_dependents(deps, await deps.reconciler.read_state(cluster), rolling)


def get_rotation(cluster: Cluster) -> RollingOperation | None:
    """Return the cluster's unfinished rotation or its undo, or None."""
    return cluster.rolling if cluster.rolling is not None and cluster.rolling.kind is RollingKind.ROTATION else None


async def commit_operation(deps: ApiDependencies, transaction: Callable[[Repositories], AcceptedChange]) -> Operation:
    """Run a transaction that accepts a change, wake the reconciler, and return the change's operation."""
    accepted: AcceptedChange = await mutations.commit_change(deps, transaction, partial(notify_accepted, deps))
    return accepted.operation


def continue_rotation(
    repositories: Repositories, acceptor: ChangeAcceptor, cluster: Cluster, rolling: RollingOperation
) -> AcceptedChange:
    """Resume a rotation or an undo that is paused or has stopped. The pause that awaits approval remains."""
    check_no_phased_operation(cluster, "resume the rotation")
    ends_pause = cluster.paused and rolling.phase != tables.AWAIT_DROP.name
    last = find_rolling_operation(repositories, cluster)
    if last is not None and last.state is OperationState.RUNNING and not (ends_pause or rolling.error):
        return AcceptedChange(last, changed=False)
    if ends_pause:
        repositories.clusters.set_paused(cluster.name, False)
    message = f"The rotation in cluster {cluster.name} was resumed."
    event = mutations.record_event(repositories, acceptor.clock.now(), ROTATION_RESUMED, message, cluster.name)
    return acceptor.resume_rolling_operation(repositories, cluster, rolling, event)


def _find_same_rotation(repositories: Repositories, name: str, keys: tuple[KeyName, ...]) -> Operation | None:
    cluster = require_active_cluster(repositories, name)
    rolling = get_rotation(cluster)
    is_same = rolling is not None and set(rolling.rotation.keys) == set(keys) and not rolling.rotation.is_undo
    return find_rolling_operation(repositories, cluster) if is_same else None


def _require_idle_cluster(repositories: Repositories, name: str) -> Cluster:
    """Return a cluster that has no other operation and is not paused. Raises `Missing` or `Refused`."""
    cluster = require_active_cluster(repositories, name)
    check_no_phased_operation(cluster, "start a rotation")
    check_no_rolling_operation(cluster, "start a rotation")
    if running := repositories.operations.list_running(name):
        raise Refused(
            f"Cannot start a rotation: {running[0].subject} is in progress.",
            "Follow it with `fairlead status --watch`, and try again when it has finished.",
            reason=Reason.OPERATION_IN_PROGRESS,
        )
    if awaits_confirmation(cluster):
        raise Refused(
            f"Cannot start a rotation: the latest restore of cluster {name} awaits confirmation.",
            f"Run `fairlead snapshot confirm {name}` or `fairlead snapshot undo {name}`, and try again.",
            reason=Reason.RESTORE_UNCONFIRMED,
        )
    if cluster.paused:
        raise Refused(
            f"Cannot start a rotation: the rollout of cluster {name} is paused.",
            f"Run `fairlead rollout resume {name}`, and try again.",
            reason=Reason.ROLLOUT_PAUSED,
        )
    return cluster


def _store_rotation(
    repositories: Repositories, acceptor: ChangeAcceptor, checked: Cluster, settings: RotationSettings
) -> AcceptedChange:
    if previous := acceptor.find_previous_result(repositories):
        return previous
    cluster = _require_idle_cluster(repositories, checked.name)
    if cluster.revision != checked.revision:
        raise Refused(
            f"Cluster {cluster.name} was changed by another request. Nothing was rotated.",
            "Run the command again.",
            reason=Reason.CLUSTER_CHANGED,
        )
    message = f"Started rotating the {describe_keys(settings.keys)} of cluster {cluster.name}."
    event = mutations.record_event(repositories, acceptor.clock.now(), ROTATION_ACCEPTED, message, cluster.name)
    return acceptor.start_rotation(repositories, cluster, settings.keys, settings.pauses, event)


def _store_resumption(
    repositories: Repositories, acceptor: ChangeAcceptor, name: str, operation_id: str
) -> AcceptedChange:
    if previous := acceptor.find_previous_result(repositories):
        return previous
    operation = repositories.operations.get(operation_id)
    if operation is None or operation.cluster != name:
        raise build_not_found_error(OPERATIONS, operation_id)
    if _is_completed_rotation(repositories, operation):
        return AcceptedChange(operation, changed=False)
    return continue_rotation(repositories, acceptor, *_require_current_rotation(repositories, operation))


def _store_approval(repositories: Repositories, acceptor: ChangeAcceptor, operation_id: str) -> AcceptedChange:
    operation = repositories.operations.get(operation_id)
    if operation is None:
        raise build_not_found_error(OPERATIONS, operation_id)
    if _is_completed_rotation(repositories, operation):
        return AcceptedChange(operation, changed=False)
    cluster, rolling = _require_current_rotation(repositories, operation)
    check_no_phased_operation(cluster, "approve the rotation")
    is_awaiting = rolling.phase == tables.AWAIT_DROP.name
    if rolling.phase in (tables.SWITCH.name, tables.DROP.name) or (is_awaiting and not cluster.paused):
        return AcceptedChange(operation, changed=False)
    if not is_awaiting:
        raise Refused(
            f"The rotation in cluster {cluster.name} is in phase {rolling.phase}, so it does not await approval.",
            "Follow the rotation with `fairlead status --watch`.",
            reason=Reason.NO_ROTATION,
        )
    repositories.clusters.set_paused(cluster.name, False)
    message = f"Approved dropping the old {describe_keys(rolling.rotation.keys)} of cluster {cluster.name}."
    event = mutations.record_event(repositories, acceptor.clock.now(), ROTATION_APPROVED, message, cluster.name)
    return acceptor.resume_rolling_operation(repositories, cluster, rolling, event)


def _is_completed_rotation(repositories: Repositories, operation: Operation) -> bool:
    """Return whether the operation is a rotation past its last phase. It succeeds only in a later reconciler round."""
    if operation.kind is not OperationKind.ROTATE:
        return False
    if operation.state is OperationState.RUNNING:
        return require_active_cluster(repositories, operation.cluster).rolling is None
    return operation.state is OperationState.SUCCEEDED


def _require_current_rotation(repositories: Repositories, operation: Operation) -> tuple[Cluster, RollingOperation]:
    """Return the cluster and the rotation of an operation. Raises `Refused` if another operation has replaced it."""
    cluster = require_active_cluster(repositories, operation.cluster)
    rolling, last = get_rotation(cluster), find_rolling_operation(repositories, cluster)
    if rolling is None or last is None or last.id != operation.id:
        raise Refused(
            f"Operation {operation.id} is not the current rotation in cluster {cluster.name}. Nothing was changed.",
            f"Run `fairlead events --cluster {cluster.name}` to see the newer changes.",
            reason=Reason.NO_ROTATION,
        )
    return cluster, rolling
