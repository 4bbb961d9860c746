"""Describes the plan for returning to an earlier revision. No I/O."""

from __future__ import annotations

from collections.abc import Iterable

from fairlead.api.v1 import clusters_pb2, rollbacks_pb2
from fairlead_controller.api.actions.plan_impact import build_plan_impact_message, build_spec_change_messages
from fairlead_controller.api.actions.planning import Plan
from fairlead_controller.api.actions.preflight import build_finding_message
from fairlead_controller.api.resource_names import CLUSTERS, format_resource_name
from fairlead_controller.api.views.messages import build_move_message
from fairlead_controller.api.views.move_details import describe_move
from fairlead_controller.backups.policy.schedule import list_schedule_impacts
from fairlead_controller.model.impact import Impact
from fairlead_controller.model.move import MoveAction
from fairlead_controller.model.preflight import Finding
from fairlead_controller.plan.desired.assignments import build_desired_assignments
from fairlead_controller.plan.impact.data_loss import list_data_deletions
from fairlead_controller.plan.impact.images import list_image_changes
from fairlead_controller.plan.operations.restore.restore_versions import find_upgrade
from fairlead_controller.plan.placement.etcd_members import plan_membership
from fairlead_controller.plan.rollout.pin import compute_pin
from fairlead_controller.plan.rollout.waves import count_waves
from fairlead_controller.plan.status.spec_changes import list_changed_paths


def compute_rollback_pin(plan: Plan) -> str:
    """Return the identifier of a rollback's plan.

    Replacements are excluded. The rollout that is being undone may still replace containers while the user reads the
    plan, and the rollback reverts those too.
    """
    moves = (move for move in plan.moves if move.action is not MoveAction.REPLACE)
    cluster = plan.state.cluster
    return compute_pin(plan.base_revision, cluster.spec, cluster.files, moves, cluster.image_pins)


def build_preview(
    plan: Plan, target_revision: int, findings: Iterable[Finding], impacts: Iterable[Impact]
) -> rollbacks_pb2.RollbackPreview:
    """Return the preview of a rollback to `target_revision`."""
    candidate = plan.state.cluster
    current = plan.previous or candidate
    return rollbacks_pb2.RollbackPreview(
        target_revision=target_revision,
        from_version=current.spec.spec.kubernetes,
        to_version=candidate.spec.spec.kubernetes,
        changes=() if plan.unchanged else list_changed_paths(current, candidate),
        plan=_build_plan_message(plan, findings, impacts),
        cancels_upgrade=find_upgrade(candidate) is not None and candidate.upgrade is None,
    )


def _build_plan_message(
    plan: Plan, findings: Iterable[Finding], impacts: Iterable[Impact]
) -> clusters_pb2.PlanClusterResponse:
    state = plan.state
    desired = build_desired_assignments(state, plan_membership(state))
    return clusters_pb2.PlanClusterResponse(
        cluster=format_resource_name(CLUSTERS, plan.cluster),
        base_revision=plan.base_revision,
        spec_changes=build_spec_change_messages(plan),
        moves=[build_move_message(move, describe_move(move, state, desired, plan.base_edition)) for move in plan.moves],
        pin=compute_rollback_pin(plan),
        data_deletions=[
            clusters_pb2.DataDeletion(name=deletion.name, description=deletion.description)
            for deletion in list_data_deletions(state)
        ],
        image_changes=[
            clusters_pb2.ImageChange(
                old_image=change.old, new_image=change.new, kind=change.kind, message=change.message
            )
            for change in list_image_changes(state)
        ],
        waves=count_waves(state, plan.moves),
        notes=plan.source.notes,
        findings=map(build_finding_message, findings),
        impacts=map(build_plan_impact_message, (*impacts, *list_schedule_impacts(plan.previous, state.cluster))),
    )
