"""Renders the tenants page: the list of tenants, or one tenant with its applications and a month's usage."""

from __future__ import annotations

from functools import partial

from fairlead.api.v1 import clusters_pb2
from fairlead.api.v1 import tenants_pb2 as pb
from fairlead_controller.api.core import Core
from fairlead_controller.model.tenant_usage import Month
from fairlead_controller.store.port import Repositories
from fairlead_controller.tenants import usage_reports
from fairlead_controller.web.charts import build_tenant_charts
from fairlead_controller.web.html import load_macros
from fairlead_controller.web.live_fragments import Fragments
from fairlead_wire.display.tenants import RESOURCES, USAGE_COLUMNS, USAGE_LEGEND, list_namespace_rows
from fairlead_wire.security.identity import Principal, TenantScope, parse_tenant_scope

MAX_FIXES = 12
_MACROS, _OVERVIEW = map(load_macros, ("tenants", "overview"))


async def render_tenants(
    core: Core, reports: usage_reports.TenantReports, user: Principal, name: str, month_text: str
) -> Fragments:
    """Render the tenant with the name CLUSTER/TENANT. Without a name, render a member's tenant, or else the list."""
    found = await core.store.read(partial(usage_reports.read_tenants, user=user))
    if not name and user.tenant is None:
        items = [reports.build_tenant(scope, spec) for scope, spec in found.items()]
        return {"tenants": _MACROS.tenants(items, RESOURCES)}
    scope = parse_tenant_scope(name) if name else user.tenant
    if scope is None or scope not in found:
        raise usage_reports.build_missing_error()
    now = core.clock.now()
    month = usage_reports.parse_month(month_text, now)
    tenant = reports.build_tenant(scope, found[scope], with_applications=True)
    usage = await core.store.read(partial(_read_usage, user=user, scope=scope, month=month))
    summary = tenant.applications
    cluster = clusters_pb2.Cluster(name=tenant.cluster, applications=summary)
    is_member = user.tenant is not None
    unknown = [cluster] if summary.error else []
    charts = build_tenant_charts(tenant, usage.days, month) if usage else ()
    following = month.shift(1) if month < Month.containing(now) else None
    return {
        "head": _MACROS.head(tenant),
        "sites": _OVERVIEW.sites([cluster], unknown, [(cluster, site) for site in summary.sites], now),
        "workloads": _OVERVIEW.workloads(
            [cluster],
            unknown,
            [(cluster, item) for item in (*summary.unready_workloads, *summary.failed_cron_jobs)],
            is_member,
        ),
        "fixes": _MACROS.fixes(tenant.fixes[:MAX_FIXES] if is_member else ()),
        "quota": _MACROS.quota(tenant),
        "namespaces": _MACROS.namespaces(list_namespace_rows(tenant)),
        "usage": _MACROS.usage(str(scope), month, following, usage, charts, USAGE_COLUMNS, USAGE_LEGEND),
    }


def _read_usage(repositories: Repositories, user: Principal, scope: TenantScope, month: Month) -> pb.TenantUsage | None:
    """Return a month's usage of the tenant that has this name now."""
    records = [
        record
        for record in usage_reports.read_records(repositories, user, scope.cluster, scope.name)
        if not record.is_deleted and usage_reports.list_recorded_days(record, month)
    ]
    return next(iter(usage_reports.read_usages(repositories, records, month, with_days=True)), None)
