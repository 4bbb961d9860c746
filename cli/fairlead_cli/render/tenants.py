"""Formats tenants and their usage as tables, plain data and CSV. An unknown amount is never shown as 0."""

from __future__ import annotations

import csv
from collections.abc import Iterator, Sequence
from io import StringIO
from typing import Any

from fairlead.api.v1 import tenants_pb2 as pb
from fairlead_cli.render.applications import format_applications
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.tables import format_fields, format_table
from fairlead_wire.display import tenants
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.protocol.applications import SITE

_FORMULA_STARTS = ("=", "+", "-", "@", "\t", "\r", "\n")
_TENANT_COLUMNS = ("month", "cluster", "tenant", "deleted")


def convert_tenant(tenant: pb.Tenant) -> dict[str, Any]:
    """Return a tenant as plain data."""
    data = to_plain(tenant)
    _convert_amounts(tenant, data)
    for quota, quota_data in zip(tenant.namespace_quotas, data["namespace_quotas"], strict=True):
        _convert_amounts(quota, quota_data)
    if not tenant.HasField("applications"):
        del data["applications"], data["fixes"]
    return data


def _convert_amounts(owner: pb.Tenant | pb.NamespaceQuota, data: dict[str, Any]) -> None:
    for resource in tenants.RESOURCES.keys() & data.keys():
        data[resource] = {field: tenants.get_amount(getattr(owner, resource), field) for field in data[resource]}


def format_tenants_table(items: Sequence[pb.Tenant], wide: bool) -> str:
    """Format the amounts that count against each tenant's quota. The wide format adds measured amounts and names."""
    measured = ("cpu", "memory", "storage") if wide else ()
    headers = ["TENANT", "CLUSTER", *map(str.upper, tenants.RESOURCES), *(f"{key.upper()} USED" for key in measured)]
    rows = [
        (
            item.name,
            get_short_name(item.cluster),
            *(tenants.format_share(item, resource) for resource in tenants.RESOURCES),
            *(tenants.format_amount(item, resource, "used") for resource in measured),
            ",".join(item.namespaces),
            ",".join(item.domains),
            item.image_prefix,
        )
        for item in items
    ]
    return format_table((*headers, "NAMESPACES", "DOMAINS", "IMAGE PREFIX"), rows)


def format_tenant_status(tenant: pb.Tenant, now: float) -> str:
    """Format one tenant with its quota, its sites and the problems of its workloads."""
    cluster = get_short_name(tenant.cluster)
    fields = (
        ("Tenant", f"{tenant.name} in cluster {cluster}"),
        ("Namespaces", ", ".join(tenant.namespaces)),
        ("Domains", ", ".join(tenant.domains)),
        ("Image prefix", tenant.image_prefix),
    )
    namespaces = tenants.list_namespace_rows(tenant)
    sections = (
        format_fields(fields),
        format_table(("RESOURCE", "QUOTA", "REQUESTED", "USED"), tenants.list_quota_rows(tenant)),
        format_table(("NAMESPACE", *map(str.upper, tenants.NAMESPACE_RESOURCES)), namespaces) if namespaces else "",
        *format_applications({cluster: tenant.applications}, now),
        "\n".join(_format_problems(tenant)),
    )
    return "\n\n".join(filter(None, sections))


def _format_problems(tenant: pb.Tenant) -> Iterator[str]:
    """Yield a line for each problem of a site or a workload, and another for its fix."""
    summary = tenant.applications
    fixes = {(item.kind, item.name): item.fix for item in tenant.fixes}
    problems = [(SITE, site.hostname, site.problem) for site in summary.sites]
    problems += (
        (item.kind, item.name, item.problem) for item in (*summary.unready_workloads, *summary.failed_cron_jobs)
    )
    for kind, name, problem in problems:
        if problem:
            yield f"{name}: {problem}" if kind == SITE else f"{kind} {name}: {problem}"
        if fix := fixes.get((kind, name)):
            yield f"  → {fix}"


def _list_periods(usages: Sequence[pb.TenantUsage]) -> Iterator[tuple[pb.TenantUsage, pb.UsagePeriod]]:
    """Yield each tenant's days if they were requested, or else its total."""
    for usage in usages:
        for period in usage.days or [usage.total]:
            yield usage, period


def format_usage_table(usages: Sequence[pb.TenantUsage]) -> str:
    """Format the usage of tenants, followed by the units."""
    titles = (title.upper() for title, _ in tenants.USAGE_COLUMNS.values())
    rows = [
        (
            f"{usage.tenant} (deleted)" if usage.deleted else usage.tenant,
            get_short_name(usage.cluster),
            f"{period.start_time.ToDatetime():%Y-%m-%d}",
            f"{period.period_seconds / 3600:.1f}",
            *tenants.list_usage_cells(period),
        )
        for usage, period in _list_periods(usages)
    ]
    return f"{format_table(('TENANT', 'CLUSTER', 'FROM', 'HOURS', *titles), rows)}\n\n{tenants.USAGE_LEGEND}"


def list_usage_records(month: str, usages: Sequence[pb.TenantUsage]) -> list[dict[str, Any]]:
    """Return one flat record for each period. An amount without any sample is None."""
    records = []
    for usage, period in _list_periods(usages):
        owner = (month, get_short_name(usage.cluster), usage.tenant, usage.deleted)
        record = dict(zip(_TENANT_COLUMNS, owner, strict=True))
        for field, value in to_plain(period).items():
            record[field] = round(value, 6) if isinstance(value, float) else value
        for field, (_, coverage_field) in tenants.USAGE_COLUMNS.items():
            if not record[coverage_field]:
                record[field] = None
        records.append(record)
    return records


def format_usage_csv(records: Sequence[dict[str, Any]]) -> str:
    """Format usage records as CSV with a header. No cell starts a formula in a spreadsheet."""
    text = StringIO()
    writer = csv.writer(text, lineterminator="\n")
    writer.writerow((*_TENANT_COLUMNS, *(field.name for field in pb.UsagePeriod.DESCRIPTOR.fields)))
    writer.writerows(map(_format_cell, record.values()) for record in records)
    return text.getvalue().removesuffix("\n")


def _format_cell(value: object) -> str:
    if isinstance(value, float):
        return f"{value:.6f}".rstrip("0").rstrip(".")
    if isinstance(value, str):
        return f"'{value}" if value.lstrip(" ").startswith(_FORMULA_STARTS) else value
    return "" if value is None else str(value).lower()
