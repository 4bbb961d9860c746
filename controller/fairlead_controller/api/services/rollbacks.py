"""The gRPC service that returns clusters to earlier revisions."""

from __future__ import annotations

import asyncio
from dataclasses import replace
from functools import partial
from typing import Any

from fairlead.api.v1 import rollbacks_pb2, rollbacks_pb2_grpc
from fairlead_controller.api import mutations
from fairlead_controller.api.actions import preflight
from fairlead_controller.api.actions.accept_changes import (
    AcceptedChange,
    ChangeAcceptor,
    back_up_ended_access,
    notify_accepted,
)
from fairlead_controller.api.actions.helm_review import review_helm_releases
from fairlead_controller.api.actions.plan_impact import find_impacts
from fairlead_controller.api.actions.planning import Plan, compute_plan
from fairlead_controller.api.actions.rollback.preview import build_preview, compute_rollback_pin
from fairlead_controller.api.actions.rollback.targets import check_builds_exist, read_target
from fairlead_controller.api.actions.rotation.undo import undo_rotation
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.resource_names import CLUSTERS, parse_resource_name
from fairlead_controller.api.services.operations import load_operation_message
from fairlead_controller.api.views.assessment import read_failed_update
from fairlead_controller.model.operation import OperationState
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import Refused
from fairlead_wire.reasons import Reason


class RollbackService(rollbacks_pb2_grpc.RollbackServiceServicer):
    """Previews and accepts the return to an earlier revision."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def UndoRollout(
        self, request: rollbacks_pb2.UndoRolloutRequest, context: Any
    ) -> rollbacks_pb2.UndoRolloutResponse:
        """Accept a copy of an earlier revision after the checks of `ApplyCluster`, or undo a rotation."""
        deps = self._deps
        name = parse_resource_name(CLUSTERS, request.cluster, "cluster")
        skipped = request.skip_checks
        preflight.validate_check_names(skipped)
        acceptor = ChangeAcceptor(deps.clock, request.request_id)
        if not request.validate_only and (previous := await deps.store.read(acceptor.find_previous_result)):
            await notify_accepted(deps, previous)
            return rollbacks_pb2.UndoRolloutResponse(operation=await load_operation_message(deps, previous.operation))
        if undone := await undo_rotation(deps, name, request, acceptor):
            message = await load_operation_message(deps, undone.operation) if undone.operation else None
            return rollbacks_pb2.UndoRolloutResponse(preview=undone.preview, operation=message)
        number = request.revision
        failed = await deps.store.read(partial(read_failed_update, name=name))
        if failed and number in (0, failed.undo.revision):
            number = failed.undo.revision  # After an automatic undo, the previous revision is the failed update.
            is_undone = failed.latest.state in (OperationState.RUNNING, OperationState.SUCCEEDED)
            if failed.undo.operation_id and is_undone and not (request.validate_only or request.pin):
                return rollbacks_pb2.UndoRolloutResponse(operation=await load_operation_message(deps, failed.latest))
        target = await deps.store.read(partial(read_target, name=name, number=number, schemas=deps.get_option_schema))
        plan = await compute_plan(deps, target.source, target.cluster, request.chart_hooks)
        number = target.cluster.revision
        _check_pin(request.pin, plan)
        check_builds_exist(plan.state, deps.images, number)
        findings, impacts = await asyncio.gather(preflight.run_plan_preflight(deps, plan), find_impacts(deps, plan))
        preview = build_preview(plan, number, findings, impacts)
        (await review_helm_releases(deps, plan, is_accepting=not request.validate_only)).add_to_plan(preview.plan)
        if request.validate_only:
            return rollbacks_pb2.UndoRolloutResponse(preview=preview)
        preflight.require_checks_passed(name, findings, skipped)
        deps.join_findings.record_skipped_checks(name, skipped)
        acceptor = replace(acceptor, skipped_checks_message=preflight.describe_skipped_errors(findings, skipped))
        store = partial(_store_rollback, acceptor=acceptor, plan=plan, target_revision=number)
        accepted = await mutations.commit_change(
            deps,
            lambda repositories: acceptor.find_previous_result(repositories) or store(repositories),
            partial(notify_accepted, deps),
        )
        notes = await back_up_ended_access(deps, accepted)
        operation = await load_operation_message(deps, accepted.operation)
        return rollbacks_pb2.UndoRolloutResponse(preview=preview, operation=operation, notes=notes)


def _store_rollback(
    repositories: Repositories, acceptor: ChangeAcceptor, plan: Plan, target_revision: int
) -> AcceptedChange:
    """Store the plan's revision, and an event that names the revision that it is a copy of."""
    accepted = acceptor.accept_revision(repositories, plan)
    if not plan.unchanged:
        message = (
            f"Rolling back cluster {plan.cluster} to revision {target_revision}, which is stored again as revision "
            f"{accepted.operation.revision}."
        )
        mutations.record_event(repositories, acceptor.clock.now(), "rollout-undone", message, plan.cluster)
    return accepted


def _check_pin(expected_pin: str, plan: Plan) -> None:
    """Raise `Refused` if the user confirmed a plan that differs from the current one."""
    if expected_pin and expected_pin != compute_rollback_pin(plan):
        raise Refused(
            f"The plan for the rollback of cluster {plan.cluster} has changed since the preview. Nothing was changed.",
            "Run the command again and review the new plan.",
            reason=Reason.PLAN_CHANGED,
        )
