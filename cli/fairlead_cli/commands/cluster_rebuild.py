"""`fairlead cluster rebuild`: confirms the fleet, restores a snapshot and forgets the nodes after a total loss."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Annotated

import typer

from fairlead.api.v1 import fleet_pb2, nodes_pb2, restores_pb2, snapshots_pb2
from fairlead_cli.commands.fleet import get_fleet
from fairlead_cli.commands.restore import CALL_TIMEOUT_SECONDS, RECONNECT_TIMEOUT_SECONDS
from fairlead_cli.connection.lookup import list_nodes
from fairlead_cli.framework.operation import OperationRun
from fairlead_cli.framework.options import ClusterName, DryRunFlag, YesOption, format_examples, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, exit_with_preview, print_result
from fairlead_cli.framework.prompts import confirm_by_name
from fairlead_cli.render.console import print_err
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.restores import format_preview
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import Missing, Refused
from fairlead_wire.reasons import Reason

RETRY_SECONDS = 10.0
CLOCK_TOLERANCE_SECONDS = 3_600
EXAMPLES = format_examples(
    "fairlead cluster rebuild main", "fairlead cluster rebuild main --control-plane new-1 --yes main"
)


def rebuild(
    context: typer.Context,
    name: ClusterName,
    *,
    snapshot: Annotated[
        str,
        typer.Option("--snapshot", metavar="NAME", help="etcd snapshot. Default: the newest that has survived."),
    ] = "",
    control_plane: Annotated[
        list[str] | None,
        typer.Option(
            "--control-plane",
            metavar="NODE",
            help="Hostname for `spec.controlPlane.nodes`. Can be repeated. Default: the spec is not changed.",
        ),
    ] = None,
    yes: YesOption = "",
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Rebuild a cluster that has lost all of its servers.

    Confirms a restored controller database, forgets the cluster's nodes, and starts an etcd restore that waits for new
    servers. Then run `fairlead node add` and `fairlead volume restore --missing`. New servers can reuse the hostnames.

    If a node has survived, use `fairlead cluster recover` or `fairlead backup snapshot restore`.
    """
    run = OperationRun(context, False, output)
    nodes = _list_lost_nodes(run, name)
    snapshot = _choose_snapshot(run, name, snapshot)
    names = [get_short_name(node.name) for node in nodes]
    result: dict[str, object] = {"snapshot": snapshot, "forgotten_nodes": names, "preview": None, "operation": None}
    warning = (
        f"Nodes to forget permanently, with their volumes: {', '.join(names) or 'none'}. A server that cannot "
        "reach this controller keeps running the old cluster. "
        "Continue only if the servers are destroyed, or stay off until you reinstall them."
    )

    def confirm(summary: str, purpose: str) -> None:
        if dry_run:
            exit_with_preview(output, result, summary, warning)
        print_err(f"{summary}\n{warning}\n")
        confirm_by_name("cluster", name, yes, "forgotten", purpose)

    if _needs_confirmation(run):  # the controller previews no restore before that
        confirm(
            f"This will confirm the restored controller database, and then preview snapshot {get_short_name(snapshot)}."
            " The previous controller must stay off.",
            "to confirm the database",
        )
        if _needs_confirmation(run):  # a node may have connected during the prompt
            run.call(lambda client: client.fleet.ConfirmFleet, fleet_pb2.ConfirmFleetRequest())
    request = restores_pb2.RestoreSnapshotRequest(
        snapshot=snapshot, control_plane_nodes=control_plane, validate_only=True
    )
    preview = run.call(lambda client: client.restores.RestoreSnapshot, request, CALL_TIMEOUT_SECONDS).preview
    result["preview"] = to_plain(preview) if preview.token else None
    confirm(format_preview(preview, time.time()) if preview.token else "The restore has started.", "to rebuild it")
    _list_lost_nodes(run, name)
    # Workers cannot be forgotten once the restore has servers, and the last control plane nodes only while it waits.
    _forget_nodes(run, [node for node in nodes if node.role == "worker"])
    request.validate_only = False
    request.preview_token = preview.token
    operation = run.call(lambda client: client.restores.RestoreSnapshot, request, CALL_TIMEOUT_SECONDS).operation
    _forget_nodes(run, [node for node in nodes if node.role != "worker"])
    text = (
        f"==> The restore of cluster {name} continues when servers join. Next:\n"
        f"  {run.program} node add --cluster {name} HOST...\n  {run.program} volume restore --cluster {name} --missing"
    )
    print_result(output, {**result, "operation": to_plain(operation)}, lambda: text)


def _list_lost_nodes(run: OperationRun, cluster: str) -> list[nodes_pb2.Node]:
    """Return a cluster's nodes once they have had time to reconnect. Raises `Refused` if any node is connected."""
    nodes = run_with_client(run.context, lambda client: list_nodes(client, cluster))
    if connected := [get_short_name(node.name) for node in nodes if node.state == nodes_pb2.NODE_STATE_REACHABLE]:
        raise Refused(
            f"Cannot rebuild cluster {cluster}, because it has connected nodes: {', '.join(connected)}.",
            f"Run `{run.program} status` to see which recovery applies.",
            reason=Reason.NODE_CONNECTED,
        )
    for node in nodes:
        _wait_until_forgettable(run, node)
    return nodes


def _wait_until_forgettable(run: OperationRun, node: nodes_pb2.Node) -> None:
    """Wait for the end of the time in which agents reconnect to a restarted controller. Raises `Refused`."""
    deadline = time.monotonic() + RECONNECT_TIMEOUT_SECONDS
    request = nodes_pb2.ForgetNodeRequest(name=node.name, validate_only=True)
    while True:
        try:
            run.call(lambda client: client.nodes.ForgetNode, request)
            return
        except Refused as error:
            if error.reason == Reason.NODE_NEEDED:  # only until the restore starts
                return
            if error.reason != Reason.NODE_CONNECTED or time.monotonic() >= deadline:
                raise
            print_err(f"{error.message} Waiting.")
        time.sleep(RETRY_SECONDS)


def _choose_snapshot(run: OperationRun, cluster: str, name: str) -> str:
    """Return the resource name of the named or newest snapshot that does not depend on a lost node."""
    request = snapshots_pb2.ListSnapshotsRequest(cluster=f"clusters/{cluster}")
    listed = run.call(lambda client: client.snapshots.ListSnapshots, request)
    for item in listed.snapshots:
        # These kinds can have another cluster's data, or a state that a user has discarded.
        is_default = not name and item.kind not in ("imported", "pre-restore") and not item.verification.failure
        is_selected = is_default or name in (item.name, get_short_name(item.name))
        reachable = (copy for copy in item.copies if copy.node not in listed.unreachable_nodes)
        if is_selected and any(copy.location != "node" for copy in reachable):
            if is_default and item.create_time.seconds > time.time() + CLOCK_TOLERANCE_SECONDS:
                raise Refused(
                    f"Snapshot {get_short_name(item.name)} is dated in the future, so it may not be the newest.",
                    f"Compare the revisions in `{run.program} backup snapshot ls {cluster}`, and set --snapshot.",
                )
            return str(item.name)
    raise Missing(
        f"Cluster {cluster} has no {f'snapshot {name}' if name else 'suitable snapshot'} on the controller, in S3 "
        "or as a replica on a connected node.",
        f"Run `{run.program} backup snapshot ls {cluster}` or `{run.program} backup snapshot import`, and set "
        "--snapshot.",
    )


def _needs_confirmation(run: OperationRun) -> bool:
    """Return whether the database is unconfirmed. Raises `Refused` if a confirmation would affect running nodes."""
    fleet = run_with_client(run.context, get_fleet)
    if fleet.HasField("restore_time") and (fleet.connected_nodes or fleet.ahead_nodes):
        raise Refused(
            "The restored controller database is not confirmed, and some nodes are connected. Nothing was changed.",
            f"Run `{run.program} fleet confirm`, and try again.",
            reason=Reason.RESTORE_UNCONFIRMED,
        )
    return fleet.HasField("restore_time")


def _forget_nodes(run: OperationRun, nodes: Sequence[nodes_pb2.Node]) -> None:
    for node in nodes:
        run.call(lambda client: client.nodes.ForgetNode, nodes_pb2.ForgetNodeRequest(name=node.name, id=node.id))
