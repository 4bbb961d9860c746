"""Handles `fairlead rollout undo` for a cluster whose latest change is a rotation."""

from __future__ import annotations

from dataclasses import dataclass
from functools import partial

from fairlead.api.v1 import certificates_pb2, clusters_pb2, rollbacks_pb2
from fairlead_controller.api.actions.accept_changes import AcceptedChange, ChangeAcceptor
from fairlead_controller.api.actions.cluster_lookup import require_active_cluster
from fairlead_controller.api.actions.rotation.preview import build_rotation_preview
from fairlead_controller.api.actions.rotation.rotator import continue_rotation
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import CLUSTERS, format_resource_name
from fairlead_controller.api.views.assessment import find_rolling_operation
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.operation import Operation, OperationKind
from fairlead_controller.model.rolling_operation import RollingOperation
from fairlead_controller.plan.operations import lifecycle
from fairlead_controller.plan.operations.conflicts import (
    Request,
    build_rolling_error,
    check_nodes_adopted,
)
from fairlead_controller.plan.operations.progress import describe_next_step
from fairlead_controller.plan.operations.rotation import start_rotation_undo
from fairlead_controller.plan.rolling_tables import can_undo
from fairlead_controller.store.port import Repositories
from fairlead_wire.display.rolling import describe_keys
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason


@dataclass(frozen=True)
class UndoResult:
    """The preview and the operation of a request to undo a rotation. Each can be absent."""

    preview: rollbacks_pb2.RollbackPreview | None = None
    operation: Operation | None = None


async def undo_rotation(
    deps: ApiDependencies, name: str, request: rollbacks_pb2.UndoRolloutRequest, acceptor: ChangeAcceptor
) -> UndoResult | None:
    """Preview, start or resume the undo of a rotation. Return None if the request is about a revision instead."""
    cluster, rolling = await deps.store.read(partial(_read_rotation, name=name, request=request))
    if rolling is None:
        return None
    state = await deps.reconciler.read_state(cluster)
    check_nodes_adopted(Request.UNDO_ROTATION, state)
    if not request.validate_only:
        undo = partial(_store_undo, acceptor=acceptor, name=name, request=request)
        return UndoResult(operation=await acceptor.submit(deps, undo))
    resource = format_resource_name(CLUSTERS, name)
    if rolling.rotation.is_undo:
        effects = certificates_pb2.RotationPreview(cluster=resource, keys=rolling.rotation.keys)
        operation = await deps.store.read(partial(find_rolling_operation, cluster=cluster))
    else:
        effects = await build_rotation_preview(deps, state, start_rotation_undo(rolling, deps.clock.now()))
        operation = None
    plan = clusters_pb2.PlanClusterResponse(cluster=resource, pin=_get_pin(rolling))
    return UndoResult(rollbacks_pb2.RollbackPreview(changes=["keys"], plan=plan, rotation=effects), operation)


def _read_rotation(
    repositories: Repositories, name: str, request: rollbacks_pb2.UndoRolloutRequest
) -> tuple[Cluster, RollingOperation | None]:
    """Return a cluster and the rotation that the request undoes, if any. Raises `Missing` or `Refused`."""
    cluster = require_active_cluster(repositories, name, Request.CONTROL)
    rolling = cluster.rotation
    if rolling is None:
        if not request.revision:
            _check_not_after_rotation(repositories, cluster)
        return cluster, None
    if request.revision:
        raise build_rolling_error(cluster, rolling, f"return to revision {request.revision}")
    if request.pin not in ("", _get_pin(rolling)):
        raise Refused(
            f"A rotation has started in cluster {name} since the preview. Nothing was changed.",
            "Run the command again and review the new preview.",
            reason=Reason.PLAN_CHANGED,
        )
    if not (can_undo(rolling) or rolling.rotation.is_undo):
        cause = "has passed its point of no return" if rolling.rotation.keys else "replaces no CA or key"
        raise Refused(
            f"The rotation in cluster {name} {cause}, so it cannot be undone. Nothing was changed.",
            describe_next_step(cluster, rolling) or "Follow the rotation with `fairlead status --watch`.",
            reason=Reason.ROTATION_IRREVERSIBLE,
        )
    return cluster, rolling


def _check_not_after_rotation(repositories: Repositories, cluster: Cluster) -> None:
    """Raise `Refused` if the latest change was a rotation, because the user probably does not mean an older change."""
    if any(item.kind is OperationKind.ROTATE for item in repositories.operations.all(cluster.name, limit=1)):
        raise Refused(
            f"The latest change to cluster {cluster.name} is a completed rotation or its undo, which cannot be undone.",
            f"To return to an earlier spec, choose a revision from `fairlead rollout history {cluster.name}` and add "
            "`--to N`.",
            reason=Reason.ROTATION_IRREVERSIBLE,
        )


def _get_pin(rolling: RollingOperation) -> str:
    return f"rotation-{rolling.id}"


def _store_undo(
    repositories: Repositories, acceptor: ChangeAcceptor, name: str, request: rollbacks_pb2.UndoRolloutRequest
) -> AcceptedChange:
    """Read the phase again, because the rotation may have passed its point of no return since the first check."""
    cluster, rolling = _read_rotation(repositories, name, request)
    if rolling is None:
        raise Refused(
            f"Cluster {name} was changed by another request. Nothing was undone.",
            "Run the command again.",
            reason=Reason.CLUSTER_CHANGED,
        )
    if rolling.rotation.is_undo:
        return continue_rotation(repositories, acceptor, cluster, rolling)
    message = f"Started returning to the old {describe_keys(rolling.rotation.keys)} of cluster {name}."
    undone = lifecycle.abandon(cluster, start_rotation_undo(rolling, acceptor.clock.now()))
    return acceptor.accept(repositories, undone, "rollout-undone", message, supersedes=True)
