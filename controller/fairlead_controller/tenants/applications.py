"""Selects a tenant's sites and workloads from its cluster's report, in the form that members can read. No I/O."""

from __future__ import annotations

from dataclasses import replace

from fairlead_controller.api.views.applications import MAX_HIDDEN_FAILURES
from fairlead_controller.model.applications import ApplicationStatus
from fairlead_wire.applications.tenants import hide_nodes
from fairlead_wire.errors import Unreachable
from fairlead_wire.protocol.applications import AppReport, TenantReport


def require_tenant_report(status: ApplicationStatus, name: str) -> TenantReport:
    """Return a tenant's report. Raises `Unreachable` without the cluster's own error, which can name nodes."""
    if status.failures > MAX_HIDDEN_FAILURES:
        raise Unreachable("The cluster cannot be read.", "Contact a fleet admin.")
    report = next((item for item in (status.report.tenants if status.report else ()) if item.name == name), None)
    if report is None:
        raise Unreachable(
            "The tenant's applications have not been reported yet.",
            "Try again in a minute. If this message remains, contact a fleet admin.",
        )
    return replace(
        report, sites=tuple(map(hide_nodes, report.sites)), workloads=tuple(map(hide_nodes, report.workloads))
    )


def list_problems(report: TenantReport) -> list[AppReport]:
    """Return the sites that have a diagnosis, the unready workloads that cause none, and the failed CronJobs."""
    sites = [site for site in report.sites if site.diagnosis.code]
    explained = {site.diagnosis.workload for site in sites}
    return [*sites, *(item for item in report.workloads if item.title not in explained), *report.failed_cron_jobs]
