"""Implements `fairlead why` for a tenant's members.

Every response depends only on the tenant's own report and objects, so another tenant's name is like an unknown one.
The agent reads the whole cluster for a report. Members therefore share that work, with a pause between two reads.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from difflib import get_close_matches
from functools import partial
from typing import Any

from fairlead.api.v1 import events_pb2
from fairlead_controller.api.access import get_caller
from fairlead_controller.api.views.application_explanations import normalize_name
from fairlead_controller.api.views.explanations import MAX_EXPLANATIONS
from fairlead_controller.api.views.messages import build_explanation_message
from fairlead_controller.concurrency.shared_runs import SharedRuns
from fairlead_controller.model.applications import ApplicationStatus
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.explanation import Explanation, Fact
from fairlead_controller.plan.status.application_concerns import explain_application
from fairlead_controller.tenants.applications import list_problems, require_tenant_report
from fairlead_controller.tenants.decisions.object_rows import CRON_JOB, WorkloadRow
from fairlead_controller.tenants.live_objects import TenantObjects
from fairlead_wire.applications.certificates import list_covering_names
from fairlead_wire.applications.objects import WorkloadKey
from fairlead_wire.applications.workloads import explain_zero_pods
from fairlead_wire.display.fleet_summary import format_count
from fairlead_wire.errors import Invalid, Missing, Refused, Unreachable
from fairlead_wire.protocol.applications import AppReport, AppState, TenantReport
from fairlead_wire.security.identity import TenantScope

PAUSE_SECONDS = 2.0
NOT_CHECKED = "not-checked"
_OUTDATED = "The cluster did not respond to the latest check, so this result may be outdated."


class MemberExplainService:
    """Explains the sites and workloads of the caller's tenant. `refresh` updates the reports if that is quick."""

    def __init__(
        self,
        objects: TenantObjects,
        get_status: Callable[[str], ApplicationStatus],
        refresh: Callable[[Sequence[Cluster]], Awaitable[None]],
    ) -> None:
        self._objects = objects
        self._get_status = get_status
        self._refresh = refresh
        self._refreshes = SharedRuns()
        self._next_refresh_at: dict[str, float] = {}

    async def Explain(self, request: events_pb2.ExplainRequest, context: Any) -> events_pb2.ExplainResponse:
        """Explain the named site or workload, or all that have a problem."""
        scope = get_caller().tenant
        assert scope is not None
        if request.names[1:]:
            raise Invalid("Cannot explain several names together.", "Run `fairlead why` once for each name.")
        cluster = await self._objects.require_cluster(scope)
        await self._refreshes.run(cluster.name, partial(self._refresh_after_pause, cluster))
        status = self._get_status(cluster.name)
        try:
            report = require_tenant_report(status, scope.name)
            if request.names:
                results = await self._explain_name(scope, report, normalize_name(request.names[0]))
            else:
                results = _explain_tenant(scope, report)
        except Unreachable as error:  # Clients would retry, and then report that the controller is unreachable.
            raise Refused(error.message, error.next_step) from None
        if status.failures:
            results = [replace(item, remark=f"{_OUTDATED} {item.remark}".strip()) for item in results]
        return events_pb2.ExplainResponse(explanations=map(build_explanation_message, results[:MAX_EXPLANATIONS]))

    async def _refresh_after_pause(self, cluster: Cluster) -> None:
        now = asyncio.get_running_loop().time
        await asyncio.sleep(self._next_refresh_at.get(cluster.name, 0.0) - now())
        await self._refresh([cluster])
        self._next_refresh_at[cluster.name] = now() + PAUSE_SECONDS

    async def _explain_name(self, scope: TenantScope, report: TenantReport, name: str) -> list[Explanation]:
        sites = {site.name: site for site in report.sites}
        if site := next(filter(None, map(sites.get, list_covering_names(name))), None):
            return [explain_application(scope.cluster, site)]
        if unready := [item for item in (*report.workloads, *report.failed_cron_jobs) if _has_name(item, name)]:
            return [explain_application(scope.cluster, item) for item in unready]
        # The report omits the workloads that are ready or stopped, and those that exceed its limits.
        workloads = (await self._objects.list_workloads(scope)).items
        if matches := [row for row in workloads if _has_name(row, name)]:
            return [_explain_unlisted_workload(scope.cluster, report, row) for row in matches]
        raise _build_unknown_name_error(scope, report, name, [*sites, *(row.name for row in workloads)])


def _has_name(workload: AppReport | WorkloadRow, name: str) -> bool:
    return name in (workload.name, workload.name.partition("/")[2])


def _explain_tenant(scope: TenantScope, report: TenantReport) -> list[Explanation]:
    """Explain each problem of a tenant, or report that it has none."""
    if problems := list_problems(report):
        return [explain_application(scope.cluster, item) for item in problems]
    counts = f"{format_count(report.total_sites, 'site')} and {format_count(report.total_workloads, 'workload')}"
    return [Explanation(scope.cluster, (Fact(f"No problem was found in {counts} of tenant {scope.name}"),), well=True)]


def _explain_unlisted_workload(cluster: str, tenant: TenantReport, row: WorkloadRow) -> Explanation:
    """Explain a workload that the report omits. The omission proves its health only if the list is complete."""
    report = AppReport(row.kind, row.name, ready_pods=row.ready_pods, desired_pods=row.desired_pods)
    namespace, _, name = row.name.partition("/")
    if row.kind == CRON_JOB:
        if tenant.has_all_failed_cron_jobs:
            return Explanation(cluster, (Fact(f"No problem was found in {report.title}"),), well=True)
        fact = f"The runs of {report.title} were not checked"
    elif not row.desired_pods:
        diagnosis = explain_zero_pods(WorkloadKey(namespace, name, row.kind), has_controller=True)
        return explain_application(cluster, replace(report, state=AppState.STOPPED, diagnosis=diagnosis))
    elif row.ready_pods >= row.desired_pods and len(tenant.workloads) >= tenant.total_unready_workloads:
        return explain_application(cluster, report)
    else:
        fact = f"{report.title} has {row.ready_pods} of {row.desired_pods} pods ready, but its pods were not checked"
    fix = f"Run `kubectl -n {namespace} describe {row.kind.lower()} {name}`."
    return Explanation(cluster, (Fact(fact, component=NOT_CHECKED),), fix, well=True)


def _build_unknown_name_error(scope: TenantScope, report: TenantReport, name: str, own: Sequence[str]) -> Missing:
    message = f"Tenant {scope.name} has no site or workload with this name."
    if report.total_sites > len(report.sites):
        message = f"No workload of tenant {scope.name} has this name, and none of its {len(report.sites)} listed sites."
    if similar := get_close_matches(name, own, n=1, cutoff=0.75):
        return Missing(message, f"Did you mean {similar[0]}?")
    return Missing(message, "Run `fairlead status` to list its sites, or `kubectl get deployments`.")
