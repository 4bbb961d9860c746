"""`fairlead fleet metrics`: show, token."""

from __future__ import annotations

from typing import Annotated

import typer

from fairlead.api.v1 import fleet_pb2, web_pb2
from fairlead_cli.commands.web import MAX_DAYS, parse_days, require_dashboard_url
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.options import create_group_app, format_examples, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.render.console import print_err, write_out
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.display.formatting import format_local_time, get_short_name

app = create_group_app("metrics", "Access Prometheus metrics.")


@app.command(epilog=format_examples("fairlead fleet metrics show | grep ^fairlead_concerns"))
def show(context: typer.Context) -> None:
    """Print metrics in the Prometheus text format.

    Includes the metrics of the controller, its clusters and its agents.
    """
    write_out(
        run_with_client(
            context, lambda client: client.call(client.fleet.GetMetrics, fleet_pb2.GetMetricsRequest())
        ).text
    )


@app.command(epilog=format_examples("(umask 077; fairlead fleet metrics token > fairlead.token)"))
def token(
    context: typer.Context,
    ttl: Annotated[str, typer.Option(metavar="TIME", help="Token lifetime in whole days, such as 90d.")] = "365d",
    days: Annotated[int | None, typer.Option(min=1, max=MAX_DAYS, hidden=True)] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Create a bearer token for Prometheus to scrape metrics.

    The token belongs to your user and can only read the /metrics endpoint.
    """
    days = days or parse_days(ttl)

    async def work(client: Client) -> None:
        url = require_dashboard_url(await client.call(client.web.GetWeb, web_pb2.GetWebRequest()))
        request = web_pb2.CreateWebSessionRequest(kind=web_pb2.WEB_SESSION_KIND_METRICS, role="viewer", days=days)
        response = await client.call(client.web.CreateWebSession, request)
        until = format_local_time(response.session.expire_time)
        name = get_short_name(response.session.name)
        print_err(f"This token can read {url}/metrics until {until}. To revoke it, run `fairlead web revoke {name}`.")
        print_result(output, to_plain(response), lambda: response.secret)

    run_with_client(context, work)
