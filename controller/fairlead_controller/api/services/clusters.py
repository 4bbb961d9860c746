"""The gRPC service for clusters."""

from __future__ import annotations

import asyncio
from collections.abc import Iterable
from dataclasses import replace
from functools import partial
from typing import Any

from fairlead.api.v1 import clusters_pb2, clusters_pb2_grpc
from fairlead_controller.api import mutations
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.actions import preflight
from fairlead_controller.api.actions.accept_changes import (
    AcceptedChange,
    ChangeAcceptor,
    back_up_ended_access,
    notify_accepted,
)
from fairlead_controller.api.actions.cluster_lookup import read_cluster
from fairlead_controller.api.actions.export_cluster import export_cluster
from fairlead_controller.api.actions.helm_review import review_helm_releases
from fairlead_controller.api.actions.kubeconfigs import issue_kubeconfig
from fairlead_controller.api.actions.pausing import set_rollout_paused
from fairlead_controller.api.actions.plan_impact import (
    build_plan_impact_message,
    build_spec_change_messages,
    find_impacts,
)
from fairlead_controller.api.actions.planning import Plan, compute_plan
from fairlead_controller.api.actions.spec_sources import parse_next_revision, parse_source
from fairlead_controller.api.actions.upgrade_review import UpgradeReview, review_upgrade
from fairlead_controller.api.actions.version_update import read_automatic_undo, read_update_source
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.api.pagination import paginate
from fairlead_controller.api.resource_names import (
    CLUSTERS,
    build_not_found_error,
    format_resource_name,
    parse_resource_name,
)
from fairlead_controller.api.services.operations import load_operation_message
from fairlead_controller.api.views import move_details, revisions
from fairlead_controller.api.views.cluster_status import load_cluster_view
from fairlead_controller.api.views.hook_logs import load_hook_logs
from fairlead_controller.api.views.messages import build_move_message
from fairlead_controller.backups.policy.schedule import list_schedule_impacts
from fairlead_controller.concurrency.offload import run_planner
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.impact import Impact
from fairlead_controller.model.preflight import Finding
from fairlead_controller.plan.desired import assignments
from fairlead_controller.plan.desired.eviction import BOUNDED_EDITION
from fairlead_controller.plan.desired.spec_images import list_revision_images
from fairlead_controller.plan.impact.data_loss import list_data_deletions
from fairlead_controller.plan.impact.images import list_image_changes
from fairlead_controller.plan.memo import with_pauses
from fairlead_controller.plan.placement import etcd_members
from fairlead_controller.plan.rollout.waves import count_waves
from fairlead_controller.spec.source import SpecSource, describe_source
from fairlead_wire.errors import Invalid, Refused
from fairlead_wire.reasons import Reason


class ClusterService(clusters_pb2_grpc.ClusterServiceServicer):
    """Validates, plans, applies, reads and deletes clusters."""

    def __init__(self, deps: ApiDependencies) -> None:
        self._deps = deps

    async def ValidateCluster(
        self, request: clusters_pb2.ValidateClusterRequest, context: Any
    ) -> clusters_pb2.ValidateClusterResponse:
        """Validate a spec without comparing it with the fleet."""
        return await asyncio.to_thread(describe_source, await parse_source(self._deps, request.source))

    async def PlanCluster(
        self, request: clusters_pb2.PlanClusterRequest, context: Any
    ) -> clusters_pb2.PlanClusterResponse:
        """Return the moves, preflight findings and warnings for a spec, without changing anything."""
        source = await self._read_source(request)
        preflight.validate_check_names(request.skip_checks)
        plan = await compute_plan(self._deps, source, chart_hooks=request.chart_hooks)
        review = await review_upgrade(self._deps, plan, request.skip_checks)
        findings, impacts, releases = await asyncio.gather(
            preflight.run_plan_preflight(self._deps, plan),
            find_impacts(self._deps, plan),
            review_helm_releases(self._deps, plan),
        )
        response = await run_planner(plan.state, _build_plan_response, plan, review, findings, impacts)
        releases.add_to_plan(response)
        return response

    async def ApplyCluster(
        self, request: clusters_pb2.ApplyClusterRequest, context: Any
    ) -> clusters_pb2.ApplyClusterResponse:
        """Plan a spec, run the preflight checks, and accept the spec as the cluster's next revision."""
        source = await self._read_source(request)
        skipped = tuple(request.skip_checks)
        preflight.validate_check_names(skipped)
        acceptor = ChangeAcceptor(self._deps.clock, request.request_id)
        if previous_result := await self._deps.store.read(acceptor.find_previous_result):
            await self._notify(previous_result)
            return await self._build_apply_response(previous_result)
        plan = await compute_plan(self._deps, source, chart_hooks=request.chart_hooks)
        _check_pin(request.pin, plan)
        review = await review_upgrade(self._deps, plan, skipped)
        findings = () if await self._is_being_applied(plan) else await preflight.run_plan_preflight(self._deps, plan)
        preflight.require_checks_passed(plan.cluster, findings, skipped)
        impacts = (*await find_impacts(self._deps, plan), *list_schedule_impacts(plan.previous, plan.state.cluster))
        findings = (*findings, *review.findings)
        impacts = (*impacts, *review.impacts)
        releases = await review_helm_releases(self._deps, plan, is_accepting=True)
        deletions = await run_planner(plan.state, _list_data_deletions, plan)
        self._deps.join_findings.record_skipped_checks(plan.cluster, skipped)
        final_acceptor = replace(acceptor, skipped_checks_message=preflight.describe_skipped_errors(findings, skipped))
        accepted = await mutations.commit_change(
            self._deps,
            lambda stored: final_acceptor.accept_revision(stored, plan, read_automatic_undo(stored, plan)),
            self._notify,
        )
        notes = (*plan.source.notes, *await back_up_ended_access(self._deps, accepted))
        response = await self._build_apply_response(accepted, findings, notes, impacts)
        response.data_deletions.extend(deletions)
        releases.add_warnings(response)
        if review.message is not None:
            response.upgrade.CopyFrom(review.message)
        return response

    async def _read_source(
        self, request: clusters_pb2.PlanClusterRequest | clusters_pb2.ApplyClusterRequest
    ) -> SpecSource:
        if not request.HasField("update"):
            return await parse_next_revision(self._deps, request.source, is_reviewed=True)
        if request.HasField("source"):
            raise Invalid("A request cannot have both `source` and `update`.", "Send them in separate requests.")
        return await read_update_source(self._deps, request.update)

    async def _is_being_applied(self, plan: Plan) -> bool:
        """Return whether the same revision is already being applied, so that this call only follows its operation."""
        running = await self._deps.store.read(lambda repositories: repositories.operations.get_running(plan.cluster))
        return running is not None and plan.unchanged

    async def GetCluster(
        self, request: clusters_pb2.GetClusterRequest, context: Any
    ) -> clusters_pb2.GetClusterResponse:
        """Return a cluster's status, spec and components."""
        cluster = await self._require_cluster(parse_resource_name(CLUSTERS, request.name))
        return clusters_pb2.GetClusterResponse(
            cluster=await self._build_cluster_message(cluster),
            effective_spec_json=cluster.spec.model_dump_json(by_alias=True),
            has_bounded_disk_reserve=cluster.edition >= BOUNDED_EDITION,
        )

    async def GetHookLogs(
        self, request: clusters_pb2.GetHookLogsRequest, context: Any
    ) -> clusters_pb2.GetHookLogsResponse:
        """Return the last log lines of the failed hooks of a cluster's Helm releases."""
        cluster = await self._require_cluster(parse_resource_name(CLUSTERS, request.cluster, "cluster"))
        return clusters_pb2.GetHookLogsResponse(logs=await load_hook_logs(self._deps, cluster))

    async def ListClusters(
        self, request: clusters_pb2.ListClustersRequest, context: Any
    ) -> clusters_pb2.ListClustersResponse:
        """Return one page of the caller's clusters, sorted by name."""
        clusters = await self._deps.store.read(lambda repositories: repositories.clusters.all())
        visible = sorted(
            (cluster for cluster in clusters if get_caller().can_access(cluster.name)), key=lambda cluster: cluster.name
        )
        entries, next_token = paginate(
            visible, lambda cluster: cluster.name, CLUSTERS, request.page_size, request.page_token
        )
        messages = [
            await run_planner(view.state, view.build_message, request.brief)
            for cluster in entries
            if (view := await load_cluster_view(self._deps, cluster))
        ]
        return clusters_pb2.ListClustersResponse(clusters=messages, next_page_token=next_token)

    async def DeleteCluster(
        self, request: clusters_pb2.DeleteClusterRequest, context: Any
    ) -> clusters_pb2.DeleteClusterResponse:
        """Start deleting a cluster and return the operation."""
        name = parse_resource_name(CLUSTERS, request.name)
        acceptor = ChangeAcceptor(self._deps.clock, request.request_id)
        accepted = await mutations.commit_change(
            self._deps,
            lambda repositories: acceptor.accept_deletion(repositories, name, request.destroy_data),
            self._notify,
        )
        if accepted is None:
            raise build_not_found_error(CLUSTERS, name)
        return clusters_pb2.DeleteClusterResponse(
            operation=await load_operation_message(self._deps, accepted.operation),
            notes=await back_up_ended_access(self._deps, accepted),
        )

    async def IssueKubeconfig(
        self, request: clusters_pb2.IssueKubeconfigRequest, context: Any
    ) -> clusters_pb2.IssueKubeconfigResponse:
        """Sign a client certificate for a kubeconfig, and return it with the cluster's CA and API endpoints."""
        cluster = await self._require_cluster(parse_resource_name(CLUSTERS, request.name))
        return await issue_kubeconfig(self._deps, cluster, request)

    async def PauseRollout(
        self, request: clusters_pb2.PauseRolloutRequest, context: Any
    ) -> clusters_pb2.PauseRolloutResponse:
        """Pause a cluster's rollout."""
        changed, _ = await set_rollout_paused(self._deps, parse_resource_name(CLUSTERS, request.name), True)
        return clusters_pb2.PauseRolloutResponse(changed=changed)

    async def ResumeRollout(
        self, request: clusters_pb2.ResumeRolloutRequest, context: Any
    ) -> clusters_pb2.ResumeRolloutResponse:
        """Resume a cluster's paused rollout, or its failed upgrade or reboot."""
        name = parse_resource_name(CLUSTERS, request.name)
        approves = request.approve if request.HasField("approve") else None
        changed, operation = await set_rollout_paused(self._deps, name, False, approves, request.skip_workloads)
        message = await load_operation_message(self._deps, operation) if operation else None
        return clusters_pb2.ResumeRolloutResponse(changed=changed, operation=message)

    async def ListRevisions(
        self, request: clusters_pb2.ListRevisionsRequest, context: Any
    ) -> clusters_pb2.ListRevisionsResponse:
        """Return one page of a cluster's revisions, newest first."""
        return await self._deps.store.read(partial(revisions.list_revisions, request))

    async def GetRevision(
        self, request: clusters_pb2.GetRevisionRequest, context: Any
    ) -> clusters_pb2.GetRevisionResponse:
        """Return a revision's spec and its diff against the previous revision."""
        return await self._deps.store.read(partial(revisions.get_revision, request))

    async def ExportCluster(
        self, request: clusters_pb2.ExportClusterRequest, context: Any
    ) -> clusters_pb2.ExportClusterResponse:
        """Return a cluster's spec with its files, and its CAs and keys."""
        files = await export_cluster(self._deps, parse_resource_name(CLUSTERS, request.name))
        return clusters_pb2.ExportClusterResponse(files=files)

    async def _require_cluster(self, name: str) -> Cluster:
        """Return the stored cluster with this name. Raises `Missing`."""
        return await self._deps.store.read(partial(read_cluster, name=name))

    async def _build_cluster_message(self, cluster: Cluster) -> clusters_pb2.Cluster:
        view = await load_cluster_view(self._deps, cluster)
        if view is None:
            raise build_not_found_error(CLUSTERS, cluster.name)
        return await run_planner(view.state, view.build_message)

    async def _build_apply_response(
        self,
        accepted: AcceptedChange,
        findings: Iterable[Finding] = (),
        notes: Iterable[str] = (),
        impacts: Iterable[Impact] = (),
    ) -> clusters_pb2.ApplyClusterResponse:
        return clusters_pb2.ApplyClusterResponse(
            operation=await load_operation_message(self._deps, accepted.operation),
            revision=accepted.operation.revision,
            changed=accepted.changed,
            findings=map(preflight.build_finding_message, findings),
            notes=notes,
            impacts=map(build_plan_impact_message, impacts),
        )

    async def _notify(self, accepted: AcceptedChange | None) -> None:
        """Notify the watchers of a superseded operation, and wake the reconciler for an accepted change."""
        if accepted is not None:
            await notify_accepted(self._deps, accepted)


def _build_plan_response(
    plan: Plan, review: UpgradeReview, findings: Iterable[Finding], impacts: Iterable[Impact]
) -> clusters_pb2.PlanClusterResponse:
    """Convert a plan and the results of its checks to the API message."""
    desired_assignments = assignments.build_desired_assignments(plan.state, etcd_members.plan_membership(plan.state))
    return clusters_pb2.PlanClusterResponse(
        cluster=format_resource_name(CLUSTERS, plan.cluster),
        base_revision=plan.base_revision,
        spec_changes=build_spec_change_messages(plan),
        unchanged=plan.unchanged,
        moves=[
            build_move_message(
                move, move_details.describe_move(move, plan.state, desired_assignments, plan.base_edition)
            )
            for move in with_pauses(plan.moves)
        ],
        pin=plan.pin,
        data_deletions=_list_data_deletions(plan),
        image_changes=[
            clusters_pb2.ImageChange(
                old_image=change.old, new_image=change.new, kind=change.kind, message=change.message
            )
            for change in list_image_changes(plan.state)
        ],
        waves=count_waves(plan.state, plan.moves),
        findings=map(preflight.build_finding_message, (*findings, *review.findings)),
        notes=plan.source.notes,
        impacts=map(
            build_plan_impact_message,
            (*impacts, *review.impacts, *list_schedule_impacts(plan.previous, plan.state.cluster)),
        ),
        upgrade=review.message,
        images=list_revision_images(plan.state.cluster),
        kubernetes_version=plan.source.spec.spec.kubernetes,
    )


def _list_data_deletions(plan: Plan) -> list[clusters_pb2.DataDeletion]:
    """Return an API message for each deletion of stored data that applying the plan would cause."""
    deletions = list_data_deletions(plan.state)
    return [clusters_pb2.DataDeletion(name=deletion.name, description=deletion.description) for deletion in deletions]


def _check_pin(expected_pin: str, plan: Plan) -> None:
    """Raise `Refused` if the client required a specific plan, by its pin, and the current plan differs."""
    if expected_pin and expected_pin != plan.pin:
        raise Refused(
            f"The plan has changed since you reviewed it (--pin is {expected_pin}, but the current plan ID is "
            f"{plan.pin}). Nothing was changed.",
            "Run `fairlead plan` again, review the new plan, and apply it.",
            reason=Reason.PLAN_CHANGED,
        )
