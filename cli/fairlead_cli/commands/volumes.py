"""`fairlead volume`: lists, backs up, restores and moves the data of PersistentVolumeClaims."""

from __future__ import annotations

import time
from dataclasses import dataclass
from typing import Annotated

import typer

from fairlead.api.v1 import volumes_pb2
from fairlead_cli.commands.volume_changes import check_change, run_change
from fairlead_cli.commands.volume_deletion import run_deletion
from fairlead_cli.commands.volume_pods import wait_for_pods
from fairlead_cli.framework.cluster_argument import find_only_cluster
from fairlead_cli.framework.operation import OperationRun, format_command, handle_interrupt
from fairlead_cli.framework.options import (
    DryRunFlag,
    WaitFlag,
    YesFlag,
    create_group_app,
    expand_options,
    format_examples,
)
from fairlead_cli.framework.output import (
    ListFormat,
    ListOutputOption,
    OutputFormat,
    OutputOption,
    print_list,
    print_result,
)
from fairlead_cli.framework.prompts import is_interactive
from fairlead_cli.framework.volume_operations import follow_operations, send_request
from fairlead_cli.render.console import print_err
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.volumes import format_backups, format_volumes
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import Invalid

_CLAIM_HELP = "PersistentVolumeClaim (PVC), as NAMESPACE/NAME. A tenant's member can omit the namespace."
Claim = Annotated[str, typer.Argument(metavar="CLAIM", help=_CLAIM_HELP)]
OptionalClaim = Annotated[str | None, typer.Argument(metavar="CLAIM", help=_CLAIM_HELP)]
ClusterOption = Annotated[
    str | None, typer.Option("--cluster", metavar="CLUSTER", help="Name of the cluster. Default: the only cluster.")
]
BackupOption = Annotated[
    str | None, typer.Option("--backup", metavar="ID", help="Backup or copy ID, from `fairlead volume ls CLAIM`.")
]

app = create_group_app("volume", "Back up, restore and move persistent volumes (PVCs).")


@dataclass(frozen=True)
class ChangeOptions:
    """The options of every command that starts a volume operation."""

    context: typer.Context
    cluster: ClusterOption = None
    yes: YesFlag = False
    dry_run: DryRunFlag = False
    wait: WaitFlag = True
    output: OutputOption = OutputFormat.TABLE

    def resolve_cluster(self) -> str:
        """Return the resource name of the selected cluster."""
        return _resolve_cluster(self.context, self.cluster)

    def run_request(self, request: object, prompts: bool = True) -> None:
        """Preview, send and follow a request."""
        run_change(OperationRun(self.context, self.wait, self.output), request, self.yes or not prompts, self.dry_run)


@app.command(
    "ls", epilog=format_examples("fairlead volume ls", "fairlead volume ls shop/data -o wide  # with repositories")
)
def ls(
    context: typer.Context,
    claim: OptionalClaim = None,
    cluster: ClusterOption = None,
    wait: Annotated[bool, typer.Option("--wait", help="First follow the running operations to their end.")] = False,
    output: ListOutputOption = ListFormat.TABLE,
) -> None:
    """List volumes, or the copies and backups of one volume.

    Shows all bound claims, and deleted claims that have backups or copies. NEWEST COPY is the newest verified copy on
    another server. BACKUPS are off-site, in S3, and NOTE shows why a claim gets no scheduled backups. SIZE is that of
    the newest backup or copy. `-o name` omits the volumes that Fairlead cannot back up, such as CSI volumes.
    """
    run, name = OperationRun(context), _resolve_cluster(context, cluster)
    listing, followed = _list_volumes(run, name, claim), volumes_pb2.VolumeChange()
    if wait and (running := [item for volume in listing.volumes for item in volume.operations if item.running]):
        with handle_interrupt(f"{format_command(context)} --wait"):
            followed.operations.extend(follow_operations(run, get_short_name(name), running))
            wait_for_pods(run, get_short_name(name), running)
        listing = _list_volumes(run, name, claim)
    volumes, now = listing.volumes, time.time()
    print_list(
        output,
        to_plain(listing),
        (volume.claim for volume in volumes),
        lambda wide: format_backups(listing, now, wide) if claim else format_volumes(listing, now),
    )
    for warning in listing.warnings:
        print_err(f"Warning: {warning}")
    check_change(followed, "Fix the cause, and start the operation again.")


@app.command(
    epilog=format_examples(
        "fairlead volume backup shop/data",
        "fairlead volume backup --all --cluster main -y",
        "fairlead volume backup --all --copy  # to other servers, without S3",
    )
)
@expand_options
def backup(
    options: ChangeOptions,
    claims: Annotated[list[str] | None, typer.Argument(metavar="CLAIM...", help=_CLAIM_HELP)] = None,
    all_volumes: Annotated[bool, typer.Option("--all", help="Back up all volumes that are not excluded.")] = False,
    copy: Annotated[bool, typer.Option("--copy", help="Copy local volumes to other servers instead of S3.")] = False,
) -> None:
    """Back up volumes to S3, or copy them to other servers.

    Each backup or copy is verified. The claims of one pod are backed up together.
    Pods that write to a volume are frozen briefly, unless they have a pre-backup command. On a terminal, --all prompts
    first. For the schedules, see `spec.backups.volumes` and `spec.backups.volumeCopies`.
    """
    request = volumes_pb2.BackUpVolumesRequest(
        cluster=options.resolve_cluster(), claims=claims, all_volumes=all_volumes, copy=copy
    )
    options.run_request(request, prompts=all_volumes and is_interactive())


@app.command(
    epilog=format_examples(
        "fairlead volume restore shop/data --dry-run",
        "fairlead volume restore shop/data --backup 4f2a91c0 --to shop/data-copy",
        "fairlead volume restore --missing  # after `fairlead node forget`",
        "fairlead volume restore --missing --empty shop/data  # if it has no backup",
    )
)
@expand_options
def restore(
    options: ChangeOptions,
    claim: OptionalClaim = None,
    backup_id: BackupOption = None,
    into: Annotated[
        str | None,
        typer.Option("--to", metavar="NAMESPACE/NAME", help="Restore into this claim, and create it if necessary."),
    ] = None,
    node: Annotated[
        str | None,
        typer.Option("--node", metavar="NODE", help="Restore on this node. Default: the volume's node, if possible."),
    ] = None,
    missing: Annotated[
        bool, typer.Option("--missing", help="Restore all volumes whose directories are missing.")
    ] = False,
    skip_damaged: Annotated[
        bool,
        typer.Option("--skip-damaged", help="Restore only the intact files of a damaged backup. Requires --backup."),
    ] = False,
    only: Annotated[bool, typer.Option("--only", help="Do not restore the other claims of the volume's pods.")] = False,
    ignore_unreachable: Annotated[
        bool,
        typer.Option(
            "--ignore-unreachable", help="With --missing: continue if an unreachable node may have newer data."
        ),
    ] = False,
    ignore_s3: Annotated[
        bool, typer.Option("--ignore-s3", help="With --missing: use only copies if S3 is unavailable.")
    ] = False,
    empty: Annotated[
        list[str] | None,
        typer.Option(
            "--empty",
            metavar="CLAIM",
            help="With --missing: create an empty volume for this PVC if it has no backup or copy. Can be repeated.",
        ),
    ] = None,
) -> None:
    """Restore a volume from a backup or a copy.

    The other claims of its pods, such as a database's log, return to the same instant, unless you use --only or --to.

    The default is the newest verified backup or copy that is not empty. The pods keep running during the download,
    and then restart. Afterward, run `fairlead volume confirm` to delete the previous contents, or
    `fairlead volume undo` to return to them.

    If the claim was recently recreated or has shrunk sharply, the command lists the candidates and requires --backup.

    --missing searches all nodes for the newest contents, and otherwise uses a backup or copy, even if it is
    unverified. If that is damaged, the next attempt uses another.

    Ctrl-C stops watching the progress but does not cancel the restore.
    """
    if "" in (claim, backup_id, into, node):  # `--to "$UNSET"` must not replace the original volume
        raise Invalid("CLAIM, --backup, --to and --node must not be empty.", "Specify a value, or omit the option.")
    if any((claim, backup_id, into, node, only)) if missing else not claim:
        raise Invalid(
            "Specify either a claim, or --missing without --backup, --to, --node and --only.",
            "Run `fairlead volume ls` to list volumes.",
        )
    if (ignore_unreachable or ignore_s3) and not missing:
        raise Invalid("--ignore-unreachable and --ignore-s3 require --missing.", "Omit them to restore one claim.")
    if empty and not missing:
        raise Invalid("--empty requires --missing.", f"Run `fairlead volume restore --missing --empty {empty[0]}`.")
    if skip_damaged and not backup_id:
        raise Invalid(
            "--skip-damaged requires a claim and --backup.", "Run `fairlead volume ls CLAIM` to list backups."
        )
    name = options.resolve_cluster()
    request = (
        volumes_pb2.RestoreVolumeRequest(
            cluster=name,
            claim=claim,
            backup_id=backup_id or "",
            target_claim=into or "",
            target_node=node or "",
            skip_damaged=skip_damaged,
            only_this_claim=only,
        )
        if claim
        else volumes_pb2.RestoreMissingVolumesRequest(
            cluster=name, ignore_unreachable=ignore_unreachable, ignore_s3=ignore_s3, empty_claims=empty
        )
    )
    options.run_request(request)


@app.command(epilog=format_examples("fairlead volume move shop/data --to web-2"))
@expand_options
def move(
    options: ChangeOptions,
    claim: Claim,
    node: Annotated[str, typer.Option("--to", metavar="NODE", help="Node that receives the volume.")],
) -> None:
    """Move (migrate) a local volume to another node.

    The data passes through the fleet's S3 storage, or else through a copy on another server. The pods stop only while
    the last changes are copied. The old node keeps the previous contents until you run `fairlead volume confirm`.

    The other local volumes of its pods move too. If the target already has the newest contents, nothing is copied.

    Ctrl-C stops watching the progress but does not cancel the move.
    """
    request = volumes_pb2.MoveVolumeRequest(cluster=options.resolve_cluster(), claim=claim, target_node=node)
    options.run_request(request)


@app.command(epilog=format_examples("fairlead volume confirm shop/data --dry-run", "fairlead volume confirm shop/data"))
@expand_options
def confirm(options: ChangeOptions, claim: Claim) -> None:
    """Confirm a restore or move, and delete the previous data.

    Confirms all restores, moves and undos of the volume, including the other claims that took part.
    They can no longer be undone. Backups are kept.
    """
    request = volumes_pb2.ConfirmVolumeRequest(cluster=options.resolve_cluster(), claim=claim)
    options.run_request(request)


@app.command(epilog=format_examples("fairlead volume undo shop/data --dry-run", "fairlead volume undo shop/data"))
@expand_options
def undo(options: ChangeOptions, claim: Claim) -> None:
    """Cancel an operation, or undo a restore or move.

    A running operation is rolled back. After an unconfirmed restore or move, the pods restart with the previous
    contents. The replaced contents are kept until you run `fairlead volume confirm`.
    """
    request = volumes_pb2.UndoVolumeRequest(cluster=options.resolve_cluster(), claim=claim)
    options.run_request(request)


@app.command(
    "delete-backups",
    epilog=format_examples(
        "fairlead volume delete-backups shop/data",
        "fairlead volume delete-backups --all --cluster main --dry-run",
        "fairlead volume delete-backups --all --before-restore",
    ),
)
def delete_backups(
    context: typer.Context,
    claim: OptionalClaim = None,
    all_volumes: Annotated[bool, typer.Option("--all", help="Delete all unused backups of the cluster.")] = False,
    volume: Annotated[
        str | None, typer.Option("--volume", metavar="NAME", help="Delete only the backups of this PersistentVolume.")
    ] = None,
    before_restore: Annotated[
        bool, typer.Option("--before-restore", help="Also delete backups from before a controller restore.")
    ] = False,
    cluster: ClusterOption = None,
    yes: YesFlag = False,
    dry_run: DryRunFlag = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Delete the backups of deleted claims or clusters.

    Also deletes the backups of a recreated claim's earlier volumes, and damaged repositories that were replaced. The
    current backups of an existing claim always stay. For a deleted cluster, pass its name to --cluster.

    Unused copies on other servers are deleted too. Their cause is `not-copied` if the volume has opted out, or if its
    copies have moved. Such copies also expire after a week.

    The deletion cannot be undone. Ctrl-C stops it, and the same command deletes the remaining data.
    """
    if "" in (claim, volume):  # `--volume "$UNSET"` must not select all volumes
        raise Invalid("CLAIM and --volume must not be empty.", "Specify a value, or omit the option.")
    request = volumes_pb2.DeleteVolumeBackupsRequest(
        cluster=_resolve_cluster(context, cluster),
        claim=claim or "",
        all_volumes=all_volumes,
        volume=volume or "",
        before_restore=before_restore,
    )
    run_deletion(OperationRun(context, output=output), request, yes, dry_run)


@app.command(epilog=format_examples("fairlead volume password shop/data", "fairlead volume password shop/data -o json"))
def password(
    context: typer.Context,
    claim: Claim,
    backup_id: BackupOption = None,
    cluster: ClusterOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Print the restic password of a volume's backups in S3.

    The password opens only the repository of the selected backup, by default the newest. The repository's URL is
    printed on stderr. The command requires the admin role, and is audited.
    """
    request = volumes_pb2.ExportVolumePasswordRequest(
        cluster=_resolve_cluster(context, cluster), claim=claim, backup_id=backup_id or ""
    )
    response = send_request(OperationRun(context), request)
    print_err(f"Repository: {response.repository}")
    print_result(output, to_plain(response), lambda: response.password)


def _resolve_cluster(context: typer.Context, cluster: str | None) -> str:
    """Return the cluster's resource name. An empty name is probably an unset shell variable, and stays invalid."""
    return f"clusters/{find_only_cluster(context) if cluster is None else cluster}"


def _list_volumes(run: OperationRun, cluster: str, claim: str | None) -> volumes_pb2.ListVolumesResponse:
    """Return the first page of the listing with the volumes of all pages."""
    request = volumes_pb2.ListVolumesRequest(cluster=cluster, claim=claim or "")
    listing: volumes_pb2.ListVolumesResponse = send_request(run, request)
    while listing.next_page_token:
        request.page_token = listing.next_page_token
        page = send_request(run, request)
        listing.volumes.extend(page.volumes)
        listing.next_page_token = page.next_page_token
    return listing
