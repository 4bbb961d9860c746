"""`fairlead cluster hook-logs`: shows why the hook of a Helm release has failed."""

from __future__ import annotations

from typing import Any

import typer

from fairlead.api.v1 import clusters_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.lookup import get_cluster, list_clusters
from fairlead_cli.framework.options import ClusterFilter, format_examples, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.display.log_excerpts import indent_excerpt

EXAMPLES = format_examples("fairlead cluster hook-logs", "fairlead cluster hook-logs main -o json")
_NO_LOGS = (
    "No hook logs found. A log is available until its release changes again, and while a control plane node is "
    "connected. Run `fairlead status` to check the releases."
)


def hook_logs(context: typer.Context, name: ClusterFilter = "", output: OutputOption = OutputFormat.TABLE) -> None:
    """Show the logs of failed Helm hooks.

    Shows the last log lines of each release in `spec.charts` whose latest change failed in a hook. Requires the
    operator or admin role, because a log can contain passwords.
    """

    async def fetch(client: Client) -> list[dict[str, Any]]:
        logs = []
        for cluster in [await get_cluster(client, name)] if name else await list_clusters(client):
            request = clusters_pb2.GetHookLogsRequest(cluster=cluster.name)
            response = await client.call(client.clusters.GetHookLogs, request)
            logs += [{"cluster": cluster.name, **to_plain(log)} for log in response.logs]
        return logs

    logs = run_with_client(context, fetch)
    print_result(output, {"logs": logs}, lambda: "\n\n".join(map(_format_log, logs)) or _NO_LOGS)


def _format_log(log: dict[str, Any]) -> str:
    heading = f"Release {log['release']} in cluster {get_short_name(log['cluster'])}, pod {log['pod']}:"
    return indent_excerpt("\n".join((heading, *log["lines"])))
