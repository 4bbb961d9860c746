"""Handles requests to start, resume and approve a rotation. The reconciler performs its phases."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from fairlead.api.v1 import certificates_pb2
from fairlead_controller.api.actions.accept_changes import AcceptedChange, ChangeAcceptor
from fairlead_controller.api.actions.cluster_lookup import require_active_cluster
from fairlead_controller.api.actions.recovering_components import read_recovered_state
from fairlead_controller.api.actions.rotation.preview import build_rotation_preview, find_dependents
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import CLUSTERS, OPERATIONS, build_not_found_error, parse_resource_name
from fairlead_controller.api.views.assessment import find_rolling_operation
from fairlead_controller.fleet_state.activities import check_effects
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.operation import Operation, OperationKind, OperationState
from fairlead_controller.model.rolling_operation import RollingOperation, RotationSettings
from fairlead_controller.model.security.keys import KeyName, KeyStep
from fairlead_controller.pki.signing import BACKDATE_PERIOD
from fairlead_controller.plan import rolling_tables as tables
from fairlead_controller.plan.operations import lifecycle
from fairlead_controller.plan.operations.conflicts import Request, check_nodes_adopted
from fairlead_controller.plan.operations.effects import Effect
from fairlead_controller.plan.operations.rotation import check_can_rotate, parse_key_names, start_rotation
from fairlead_controller.plan.rolling_tables import is_paused_by_user
from fairlead_controller.plan.status.keys.clocks import check_can_reissue
from fairlead_controller.store.port import Repositories
from fairlead_wire.display.rolling import describe_keys
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason

ROTATION_ACCEPTED = "rotation-accepted"
ROTATION_APPROVED = "rotation-approved"
ROTATION_RESUMED = "rollout-resumed"


@dataclass(frozen=True)
class RotationResult:
    """The operation or the preview that a request for a rotation returns."""

    operation: Operation | None = None
    preview: certificates_pb2.RotationPreview | None = None


async def rotate_keys(deps: ApiDependencies, request: certificates_pb2.RotateKeysRequest) -> RotationResult:
    """Start, resume or preview a rotation. A request for the keys of an unfinished rotation returns its operation."""
    name = parse_resource_name(CLUSTERS, request.cluster, "cluster")
    keys = parse_key_names(request.keys)
    acceptor = ChangeAcceptor(deps.clock, request.request_id)
    if not request.validate_only and (previous := await deps.store.read(acceptor.find_previous_result)):
        return RotationResult(previous.operation)
    if request.resume_operation and not request.validate_only:
        operation_id = parse_resource_name(OPERATIONS, request.resume_operation, "resume_operation")
        resume = partial(_store_resumption, acceptor=acceptor, name=name, operation_id=operation_id)
        return RotationResult(await acceptor.submit(deps, resume))
    if unfinished := await deps.store.read(partial(_find_same_rotation, name=name, keys=keys)):
        return RotationResult(unfinished)
    cluster = await deps.store.read(partial(require_active_cluster, name=name, request=Request.ROTATE))
    state = await read_recovered_state(deps, cluster, partial(check_can_rotate, keys=keys))
    check_nodes_adopted(Request.ROTATE, state)
    check_can_rotate(state, keys)
    if not keys:
        check_can_reissue(state, deps.clock.now())
    min_not_before = 0 if keys else int(deps.clock.now() - BACKDATE_PERIOD.total_seconds())
    settings = RotationSettings(keys, request.pause_before_drop and bool(keys), min_not_before=min_not_before)
    candidate = start_rotation(deps.clock.random_bytes(6).hex(), settings, deps.clock.now())
    if request.validate_only:
        return RotationResult(preview=await build_rotation_preview(deps, state, candidate))
    start = partial(_store_rotation, acceptor=acceptor, checked=state.cluster, rolling=candidate)
    return RotationResult(await acceptor.submit(deps, start))


async def approve_rotation(deps: ApiDependencies, operation_id: str) -> Operation:
    """End the pause before a rotation drops the old keys, and return the operation that completes the rotation."""
    acceptor = ChangeAcceptor(deps.clock)
    approve = partial(_store_approval, acceptor=acceptor, operation_id=operation_id)
    return await acceptor.submit(deps, approve)


async def find_current_dependents(deps: ApiDependencies, name: str) -> certificates_pb2.KeyDependents:
    """Return the dependents of the versions that a cluster's rotation is going to drop. Raises `Refused`."""
    cluster = await deps.store.read(partial(require_active_cluster, name=name))
    rolling = cluster.rotation
    if rolling is None or not rolling.rotation.keys or tables.get_phase(rolling).key_step is KeyStep.DROP:
        raise Refused(
            f"Cluster {name} has no rotation that has yet to drop a CA or key.",
            f"To see the dependents before a rotation, run `fairlead cluster certs rotate {name} --ca all --dry-run`.",
            reason=Reason.NO_ROTATION,
        )
    return await find_dependents(deps, await deps.reconciler.read_state(cluster), rolling)


def continue_rotation(
    repositories: Repositories, acceptor: ChangeAcceptor, cluster: Cluster, rolling: RollingOperation
) -> AcceptedChange:
    """Resume a rotation or an undo that is paused or has stopped. The pause that awaits approval remains."""
    check_effects(repositories, cluster, Effect(Request.CONTINUE_ROLLING, "resume the rotation"))
    last = find_rolling_operation(repositories, cluster)
    if last is not None and last.state is OperationState.RUNNING and not (is_paused_by_user(cluster) or rolling.error):
        return AcceptedChange(last, changed=False)
    message = f"The rotation in cluster {cluster.name} was resumed."
    return acceptor.accept(repositories, lifecycle.resume(cluster, acceptor.clock.now()), ROTATION_RESUMED, message)


def _find_same_rotation(repositories: Repositories, name: str, keys: tuple[KeyName, ...]) -> Operation | None:
    cluster = require_active_cluster(repositories, name)
    rolling = cluster.rotation
    is_same = rolling is not None and set(rolling.rotation.keys) == set(keys) and not rolling.rotation.is_undo
    return find_rolling_operation(repositories, cluster) if is_same else None


def _store_rotation(
    repositories: Repositories, acceptor: ChangeAcceptor, checked: Cluster, rolling: RollingOperation
) -> AcceptedChange:
    cluster = require_active_cluster(repositories, checked.name, Request.ROTATE)
    if cluster.revision != checked.revision:
        raise Refused(
            f"Cluster {cluster.name} was changed by another request. Nothing was rotated.",
            "Run the command again.",
            reason=Reason.CLUSTER_CHANGED,
        )
    message = f"Started rotating the {describe_keys(rolling.rotation.keys)} of cluster {cluster.name}."
    return acceptor.accept(repositories, lifecycle.continue_with(cluster, rolling), ROTATION_ACCEPTED, message)


def _store_resumption(
    repositories: Repositories, acceptor: ChangeAcceptor, name: str, operation_id: str
) -> AcceptedChange:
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
    check_effects(repositories, cluster, Effect(Request.CONTINUE_ROLLING, "approve the rotation"))
    is_awaiting = rolling.phase == tables.AWAIT_DROP.name
    if rolling.phase in (tables.SWITCH.name, tables.DROP.name) or (is_awaiting and not cluster.paused):
        return AcceptedChange(operation, changed=False)
    if not is_awaiting:
        raise Refused(
            f"The rotation in cluster {cluster.name} is in phase {rolling.phase}, so it does not await approval.",
            "Follow the rotation with `fairlead status --watch`.",
            reason=Reason.NO_ROTATION,
        )
    message = f"Approved dropping the old {describe_keys(rolling.rotation.keys)} of cluster {cluster.name}."
    return acceptor.accept(repositories, lifecycle.approve(cluster, acceptor.clock.now()), ROTATION_APPROVED, message)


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
    rolling = cluster.rotation
    last = find_rolling_operation(repositories, cluster)
    if rolling is None or last is None or last.id != operation.id:
        raise Refused(
            f"Operation {operation.id} is not the current rotation in cluster {cluster.name}. Nothing was changed.",
            f"Run `fairlead cluster events --cluster {cluster.name}` to see the newer changes.",
            reason=Reason.NO_ROTATION,
        )
    return cluster, rolling
