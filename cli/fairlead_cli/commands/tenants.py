"""`fairlead tenant`: shows the quotas and usage of tenants."""

from __future__ import annotations

from enum import StrEnum
from typing import Annotated

import typer

from fairlead.api.v1 import tenants_pb2 as pb
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.options import create_group_app, format_examples, run_with_client
from fairlead_cli.framework.output import ListFormat, ListOutputOption, OutputFormat, print_list, print_result
from fairlead_cli.render import tenants
from fairlead_cli.render.console import print_err, print_out

app = create_group_app("tenant", "Show the quotas and usage of tenants.")


class UsageFormat(StrEnum):
    """The output formats for usage."""

    TABLE = "table"
    JSON = "json"
    YAML = "yaml"
    CSV = "csv"


ClusterOption = Annotated[
    str, typer.Option("--cluster", metavar="CLUSTER", help="Show only this cluster's tenants. Default: all clusters.")
]


@app.command(epilog=format_examples("fairlead tenant ls", "fairlead tenant ls -o wide"))
def ls(context: typer.Context, cluster: ClusterOption = "", output: ListOutputOption = ListFormat.TABLE) -> None:
    """List tenants with their quotas and current use.

    Each resource shows the amount that counts against the quota, and then the quota. `-o wide` adds the measured
    amounts. The amounts are sampled every minute, and ? means unknown. A tenant's member sees only that tenant.
    """
    request = pb.ListTenantsRequest(cluster=f"clusters/{cluster}" if cluster else "")
    items = run_with_client(context, lambda client: client.pages(client.tenants.ListTenants, request, "tenants"))
    if not items and output in (ListFormat.TABLE, ListFormat.WIDE):
        print_err("No tenants found. Add them under `spec.tenants` in a cluster's spec.")
        return
    data = [tenants.convert_tenant(item) for item in items]
    print_list(output, data, (item.name for item in items), lambda wide: tenants.format_tenants_table(items, wide))


@app.command(
    epilog=format_examples(
        "fairlead tenant usage", "fairlead tenant usage shop --daily", "fairlead tenant usage --month 2027-01 -o csv"
    )
)
def usage(
    context: typer.Context,
    tenant: Annotated[str, typer.Argument(metavar="[TENANT]", help="Name of a tenant. Default: all tenants.")] = "",
    month: Annotated[
        str, typer.Option(metavar="YYYY-MM", help="Month to report, in UTC. Default: the current month.")
    ] = "",
    daily: Annotated[bool, typer.Option("--daily", help="Show each day instead of the month's total.")] = False,
    cluster: ClusterOption = "",
    output: Annotated[UsageFormat, typer.Option("--output", "-o", help="Output format.")] = UsageFormat.TABLE,
) -> None:
    """Show a month's CPU, memory and storage usage.

    Reports the requested and the used amounts, for showback or chargeback. Time without samples is shown as a gap, and
    is not counted. Daily totals are kept for 25 months.
    """
    request = pb.GetTenantUsageRequest(
        cluster=f"clusters/{cluster}" if cluster else "", tenant=tenant, month=month, include_days=daily
    )

    async def fetch(client: Client) -> list[pb.TenantUsage]:
        usages: list[pb.TenantUsage] = []
        while True:
            response = await client.call(client.tenants.GetTenantUsage, request)
            usages += response.usages
            request.month = response.month  # The current month can end between two pages.
            request.page_token = response.next_page_token
            if not request.page_token:
                return usages

    usages = run_with_client(context, fetch)
    records = tenants.list_usage_records(request.month, usages)
    if output is UsageFormat.CSV:
        print_out(tenants.format_usage_csv(records))
    elif output is UsageFormat.TABLE and not usages:
        print_err(f"No usage was recorded in {request.month}.")
    else:
        print_result(OutputFormat(output.value), records, lambda: tenants.format_usage_table(usages))
