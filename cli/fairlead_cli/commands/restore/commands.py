"""`fairlead snapshot restore`, `snapshot confirm`, `snapshot undo` and `fairlead cluster recover`."""

from __future__ import annotations

from pathlib import Path
from typing import Annotated

import typer

from fairlead.api.v1 import restores_pb2
from fairlead_cli.commands.restore.flow import RestoreFlow
from fairlead_cli.commands.snapshot_upload import upload_snapshot
from fairlead_cli.framework.options import ClusterName, format_examples, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.render.console import print_err
from fairlead_cli.render.plain_values import to_plain
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import Invalid

YesOption = Annotated[
    str,
    typer.Option("--yes", metavar="CLUSTER", help="Skip the confirmation prompt. The value must be the cluster name."),
]
DryRunOption = Annotated[bool, typer.Option("--dry-run", help="Show the effects without changing the cluster.")]
WaitOption = Annotated[bool, typer.Option("--wait/--no-wait", help="Wait for the operation to complete.")]

RESTORE_EXAMPLES = format_examples(
    "fairlead snapshot restore lab-20260724-101500 --dry-run  # show what would be lost",
    "fairlead snapshot restore lab-20260724-101500",
    "fairlead snapshot restore lab-20260724-101500 --yes lab  # skip the confirmation prompt",
    "fairlead snapshot restore --from-file lab.db --cluster lab",
)
CONFIRM_EXAMPLES = format_examples("fairlead snapshot confirm lab")
UNDO_EXAMPLES = format_examples("fairlead snapshot undo lab", "fairlead snapshot undo lab --yes lab")
RECOVER_EXAMPLES = format_examples("fairlead cluster recover lab --dry-run", "fairlead cluster recover lab --yes lab")


def add_snapshot_commands(app: typer.Typer) -> None:
    """Add `restore`, `confirm` and `undo` to the `fairlead snapshot` group."""
    app.command(epilog=RESTORE_EXAMPLES)(restore)
    app.command(epilog=CONFIRM_EXAMPLES)(confirm)
    app.command(epilog=UNDO_EXAMPLES)(undo)


def restore(
    context: typer.Context,
    name: Annotated[str, typer.Argument(metavar="NAME", help="Snapshot name, from `fairlead snapshot ls`.")] = "",
    file: Annotated[
        Path | None,
        typer.Option(
            "--from-file", metavar="FILE", help="Import this snapshot file and restore it. Requires --cluster."
        ),
    ] = None,
    cluster: Annotated[
        str, typer.Option("--cluster", metavar="CLUSTER", help="Cluster to restore. Default: the snapshot's cluster.")
    ] = "",
    yes: YesOption = "",
    dry_run: DryRunOption = False,
    wait: WaitOption = True,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Restore a cluster from an etcd snapshot.

    Lists the Kubernetes objects that will be lost, saves the current state, and replaces the etcd data on all reachable
    control plane nodes. If none is reachable, other servers become the control plane. The snapshot can be on a node, on
    the controller or in S3. The contents of volumes are not restored.

    A snapshot of another minor version also returns the cluster to the snapshot's Kubernetes version and spec.

    Afterward, run `fairlead snapshot confirm` to keep the result, or `fairlead snapshot undo` to return to the previous
    state.

    Ctrl-C stops watching the progress but does not cancel the restore. Run the same command to resume watching.
    """
    if bool(name) == (file is not None):
        raise Invalid(
            "Specify either a snapshot name or --from-file.", "Run `fairlead snapshot ls CLUSTER` to list snapshots."
        )
    if file is not None:
        name = _import_file(context, file, cluster)
    request = restores_pb2.RestoreSnapshotRequest(
        snapshot=f"snapshots/{name}", cluster=cluster and f"clusters/{cluster}"
    )
    print_err(f"Checking snapshot {name} and comparing it with the cluster.")
    RestoreFlow(context, "RestoreSnapshot", request, f"snapshot restore {name}", yes, dry_run, wait, output).run()


def _import_file(context: typer.Context, file: Path, cluster: str) -> str:
    """Upload a snapshot file to the controller and return the name of the snapshot."""
    if not cluster:
        raise Invalid("--from-file requires the name of the cluster to restore.", "Add `--cluster CLUSTER`.")
    name = get_short_name(run_with_client(context, lambda client: upload_snapshot(client, cluster, file)).name)
    print_err(f"Imported {file} as snapshot {name}.")
    return name


def confirm(context: typer.Context, name: ClusterName, output: OutputOption = OutputFormat.TABLE) -> None:
    """Confirm a restore and delete the previous etcd data.

    Also confirms a recovery by `fairlead cluster recover`. The previous etcd data directories are deleted from the
    control plane nodes, and `fairlead snapshot undo` is no longer available. The previous state's snapshot is kept.
    """
    request = restores_pb2.ConfirmRestoreRequest(cluster=f"clusters/{name}")
    operation = run_with_client(context, lambda client: client.call(client.restores.ConfirmRestore, request)).operation
    message = f"Confirmed the restored data of cluster {name}. The previous etcd data is being deleted from the nodes."
    if undo_snapshot := get_short_name(operation.restore.undo_snapshot):
        message += f"\nThe previous state remains available as snapshot {undo_snapshot}."
    print_result(output, {"operation": to_plain(operation)}, lambda: message)


def undo(
    context: typer.Context,
    name: ClusterName,
    yes: YesOption = "",
    dry_run: DryRunOption = False,
    wait: WaitOption = True,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Abort a running restore, or undo a completed one.

    Before the point of no return, the control plane restarts with its unchanged data. After that point, the command
    restores the snapshot that was saved at the start, and changes since the restore are lost. A confirmed restore
    cannot be undone. The command also applies to `fairlead cluster recover`.
    """
    request = restores_pb2.UndoRestoreRequest(cluster=f"clusters/{name}")
    RestoreFlow(context, "UndoRestore", request, f"snapshot undo {name}", yes, dry_run, wait, output).run()


def recover(
    context: typer.Context,
    name: ClusterName,
    yes: YesOption = "",
    dry_run: DryRunOption = False,
    wait: WaitOption = True,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Recover a cluster that has lost etcd quorum.

    Continues from the surviving etcd member with the newest data, like `etcd --force-new-cluster` or
    `k3s server --cluster-reset`. Unreachable control plane nodes leave the cluster. The control plane returns to the
    size in the spec as servers become available.

    If the cluster still has quorum, use `fairlead node replace`. If no member has survived, use
    `fairlead snapshot restore`.

    Ctrl-C stops watching the progress but does not cancel the recovery. Run the same command to resume watching.
    """
    request = restores_pb2.RecoverClusterRequest(cluster=f"clusters/{name}")
    RestoreFlow(context, "RecoverCluster", request, f"cluster recover {name}", yes, dry_run, wait, output).run()
