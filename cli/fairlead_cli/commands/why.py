"""`fairlead why`: explains the state of a node, component or cluster, and what to do about it."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Annotated

import typer

from fairlead.api.v1 import events_pb2, explanations_pb2
from fairlead.client.connection import CALL_SECONDS, EXPLAIN_CALL_SECONDS
from fairlead_cli.connection.client import Client
from fairlead_cli.connection.lookup import list_clusters
from fairlead_cli.framework.options import create_command_app, format_examples, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.install.remaining_tasks import SetupTask, format_tasks, list_open_tasks, read_tasks
from fairlead_cli.render.explanations import format_explanations
from fairlead_cli.render.plain_values import to_plain

app = create_command_app()


@app.command(
    epilog=format_examples(
        "fairlead why                  # explain all current problems",
        "fairlead why www.example.com  # follow a request from the Ingress to the pods",
        "fairlead why shop/db          # explain a Helm release or a workload",
        "fairlead why web-2            # explain a node",
        "fairlead why kubelet          # explain a component on all nodes",
        "fairlead why web-2 kubelet    # explain a component on one node",
        "fairlead why main -o json     # explain a cluster, as JSON",
    )
)
def why(
    context: typer.Context,
    names: Annotated[
        list[str] | None,
        typer.Argument(
            metavar="HOSTNAME|NODE|COMPONENT|CLUSTER|RELEASE",
            help="Hostname, node, component, cluster, or Helm release or workload (NAMESPACE/NAME) to explain. "
            "Default: the whole fleet.",
        ),
    ] = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Diagnose problems and suggest fixes.

    Use this command to troubleshoot a site, node, component or cluster. It shows the current state, its cause, the
    user who requested the change, and what to do next. It also shows what a pending change is waiting for.

    A tenant's member can explain only the tenant's sites and workloads.
    """

    async def work(client: Client) -> tuple[Sequence[explanations_pb2.Explanation], list[SetupTask]]:
        request = events_pb2.ExplainRequest(names=names or ())
        response = await client.call(client.events.Explain, request, EXPLAIN_CALL_SECONDS if names else CALL_SECONDS)
        if names or all(task.is_declined for task in read_tasks(client.context)):
            return response.explanations, []
        return response.explanations, await list_open_tasks(client, await list_clusters(client))

    explanations, tasks = run_with_client(context, work)
    print_result(
        output,
        [to_plain(explanation) for explanation in explanations],
        lambda: "\n\n".join(filter(None, (format_explanations(explanations, time.time()), format_tasks(tasks)))),
    )
