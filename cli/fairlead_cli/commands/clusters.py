"""`fairlead cluster`: validate, plan, apply, ls, show, delete, recover, rebuild, export, hook-logs."""

from __future__ import annotations

import time
from typing import Annotated

import typer

from fairlead.api.v1 import clusters_pb2
from fairlead.client.source import read_source
from fairlead_cli.commands import apply, cluster_export, cluster_rebuild, hook_logs, plan
from fairlead_cli.commands.restore import RECOVER_EXAMPLES, recover
from fairlead_cli.connection.client import PLAN_TIMEOUT_SECONDS, NoController
from fairlead_cli.connection.lookup import get_cluster, list_clusters, list_nodes, list_warnings
from fairlead_cli.framework import output as printing
from fairlead_cli.framework.operation import (
    Operation,
    OperationRun,
    format_command,
    handle_interrupt,
)
from fairlead_cli.framework.options import (
    ClusterName,
    DryRunFlag,
    SpecFileOption,
    YesOption,
    create_group_app,
    format_examples,
    get_global_options,
    run_with_client,
)
from fairlead_cli.framework.output import (
    ListFormat,
    ListOutputOption,
    OutputFormat,
    OutputOption,
    exit_with_preview,
    print_list,
)
from fairlead_cli.framework.prompts import confirm_by_name
from fairlead_cli.local_state import contexts
from fairlead_cli.render.clusters import format_cluster, format_clusters_table
from fairlead_cli.render.console import colorize, print_err, print_out
from fairlead_cli.render.plain_values import format_json, to_plain
from fairlead_wire.display.formatting import format_duration, get_short_name, to_epoch_seconds

# The planner's etcd data directory on control plane nodes.
ETCD_DATA = "/var/lib/etcd/data"

app = create_group_app("cluster", "Manage clusters and their certificates, and list events.")
app.command("plan", epilog=plan.EXAMPLES)(plan.plan)
app.command("apply", epilog=apply.EXAMPLES)(apply.apply)
app.command("recover", epilog=RECOVER_EXAMPLES)(recover)
app.command("rebuild", epilog=cluster_rebuild.EXAMPLES)(cluster_rebuild.rebuild)
app.command("export", epilog=cluster_export.EXAMPLES)(cluster_export.export)
app.command("hook-logs", epilog=hook_logs.EXAMPLES)(hook_logs.hook_logs)


@app.command(epilog=format_examples("fairlead cluster validate", "fairlead cluster validate --effective"))
def validate(
    context: typer.Context,
    file: SpecFileOption,
    effective: Annotated[bool, typer.Option("--effective", help="Print the spec with all defaults filled in.")] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Validate a cluster spec.

    Reports all errors in the spec. Does not check nodes.

    If a controller is reachable, the controller validates the spec, because it has more complete information about the
    components of each Kubernetes version. Otherwise, the spec is validated on this machine.
    """
    response = _validate_spec(context, clusters_pb2.ValidateClusterRequest(source=read_source(file)))
    if output is not OutputFormat.TABLE:
        print_out(printing.format_document(output, to_plain(response)))
    elif effective:
        print_out(response.effective_yaml.rstrip())
    else:
        print_out(f"{file} is a valid spec for cluster {response.cluster}.")
        for remark in response.notes:
            print_err(remark)


def _validate_spec(
    context: typer.Context, request: clusters_pb2.ValidateClusterRequest
) -> clusters_pb2.ValidateClusterResponse:
    """Validate a spec on the controller, or locally with the same code if no controller is available.

    A context that was selected explicitly must be reachable.
    """
    context_name = get_global_options(context).context
    if context_name or contexts.names():
        try:
            response: clusters_pb2.ValidateClusterResponse = run_with_client(
                context, lambda client: client.call(client.clusters.ValidateCluster, request, PLAN_TIMEOUT_SECONDS)
            )
            return response
        except NoController as error:
            if context_name:
                raise
            print_err(f"{error.message} Validating the spec locally.")
    # Imported late, because most commands do not need these modules.
    from fairlead_controller.offline.validation import validate_cluster

    return validate_cluster(request)


@app.command(epilog=format_examples("fairlead cluster schema > cluster.schema.json"))
def schema() -> None:
    """Print the JSON Schema for cluster specs.

    Editors use the schema for autocompletion, inline documentation and validation. This command does not need a
    controller.
    """
    from fairlead_controller.offline.validation import build_json_schema

    print_out(format_json(build_json_schema()))


@app.command("ls", epilog=format_examples("fairlead cluster ls", "fairlead cluster ls -o json"))
def ls(context: typer.Context, output: ListOutputOption = ListFormat.TABLE) -> None:
    """List clusters."""
    clusters = run_with_client(context, list_clusters)
    names = (get_short_name(item.name) for item in clusters)
    print_list(output, [to_plain(item) for item in clusters], names, lambda wide: format_clusters_table(clusters, wide))


@app.command(epilog=format_examples("fairlead cluster show", "fairlead cluster show --spec > cluster.yaml"))
def show(
    context: typer.Context,
    name: ClusterName,
    spec: Annotated[
        bool, typer.Option("--spec", help="Print the cluster's latest spec exactly as it was submitted.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show the details of a cluster and its components."""
    cluster = run_with_client(context, lambda client: get_cluster(client, name))
    if spec:
        print_out(cluster.spec_yaml.rstrip())
        for setting in cluster.inherited_settings:
            print_err(
                f"Warning: cluster {name} keeps `{setting}` from an earlier revision, but this spec omits it. Add it "
                "before you create another cluster from this spec."
            )
    else:

        def format_text() -> str:
            warnings = run_with_client(context, lambda client: list_warnings(client, cluster))
            return format_cluster(cluster, warnings, time.time())

        printing.print_result(output, to_plain(cluster), format_text)


@app.command(
    epilog=format_examples(
        "fairlead cluster delete main             # prompt for confirmation and keep the etcd data",
        "fairlead cluster delete main --yes main  # skip the confirmation prompt",
        "fairlead cluster delete main --destroy-data",
    )
)
def delete(
    context: typer.Context,
    name: ClusterName,
    yes: YesOption = "",
    destroy_data: Annotated[
        bool, typer.Option("--destroy-data", help="Also delete the etcd data and audit logs.")
    ] = False,
    wait: Annotated[bool, typer.Option("--wait/--no-wait", help="Wait for the deletion to complete.")] = True,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete a cluster and uninstall it from its nodes.

    Removes the cluster's containers and the resources that they leave on each node, and restores the host files that
    Fairlead changed. The etcd data and the audit logs are kept unless you use --destroy-data. The nodes stay in the
    fleet.
    """

    cluster = run_with_client(context, lambda client: get_cluster(client, name))
    scope = "The etcd data and the audit logs will also be deleted" if destroy_data else "The etcd data will be kept"
    summary = (
        f"This will delete cluster {name} from all of its nodes. {scope}.\n"
        "Its etcd snapshots contain Secrets and will be kept. Automatic snapshots expire after 60 days, except for the "
        f"newest. Run `fairlead backup snapshot ls {name}` to list them."
    )
    result = {"cluster": cluster.name, "nodes": list(cluster.nodes), "destroy_data": destroy_data, "operation": None}
    if dry_run:
        exit_with_preview(output, result, summary, f"Nodes: {', '.join(cluster.nodes) or 'none'}")
    if not yes:
        print_err(summary)
    confirm_by_name("cluster", name, yes, "deleted")
    run = OperationRun(context, wait, output)
    retry_command = format_command(context)
    request = clusters_pb2.DeleteClusterRequest(name=cluster.name, destroy_data=destroy_data)
    with handle_interrupt(retry_command):
        response = run.call(lambda client: client.clusters.DeleteCluster, request)
        for note in response.notes:
            print_err(note)
        operation = run.follow(response.operation)
    if wait:
        _report_deletion(run, cluster, operation, destroy_data)
    else:
        run.write(f"The deletion is in progress. To watch it, run `{retry_command}`.")
    printing.print_document(output, {**result, "operation": to_plain(operation)})


def _report_deletion(
    run: OperationRun, cluster: clusters_pb2.Cluster, operation: Operation, destroy_data: bool
) -> None:
    """Print the duration of a completed deletion, and the data that remains."""
    elapsed = format_duration(to_epoch_seconds(operation.end_time) - to_epoch_seconds(operation.create_time))
    run.write(colorize(f"==> Deleted cluster {cluster.name.rpartition('/')[2]} in {elapsed}.", "green"))
    enrolled = {node.name.rpartition("/")[2] for node in run_with_client(run.context, list_nodes)}
    if forgotten := [node for node in cluster.nodes if node not in enrolled]:
        run.write(
            "These nodes were forgotten (force-removed) during the deletion, so their servers were not cleaned up: "
            f"{', '.join(forgotten)}."
        )
    etcd_nodes = [item.node for item in cluster.components if item.component == "etcd"]
    if etcd_nodes and not destroy_data:
        run.write(
            f"The etcd data remains in {ETCD_DATA} on {', '.join(etcd_nodes)}. Delete it manually when you no "
            "longer need it."
        )
