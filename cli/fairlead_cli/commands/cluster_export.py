"""`fairlead cluster export`: writes the files that are needed to run a cluster without Fairlead."""

from __future__ import annotations

import shutil
from collections.abc import Mapping
from pathlib import Path
from typing import Annotated

import typer

from fairlead.api.v1 import clusters_pb2, snapshots_pb2
from fairlead.client.connection import SNAPSHOT_CALL_SECONDS
from fairlead_cli.commands.snapshots import create_private_file, download_snapshot
from fairlead_cli.connection.client import PLAN_TIMEOUT_SECONDS, Client
from fairlead_cli.framework.options import ClusterName, format_examples, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import Exists, Invalid
from fairlead_wire.protocol.snapshots import parse_cluster_name

_SPEC_WITHOUT_CHARTS = "cluster.before-restore.yaml"
EXAMPLES = format_examples(
    "fairlead cluster export --out main-export",
    "fairlead cluster export --out main-export --snapshot main-20260724-101500",
)


def export(
    context: typer.Context,
    name: ClusterName,
    *,
    out: Annotated[Path, typer.Option("--out", metavar="DIR", help="Create this directory (mode 0700).")],
    snapshot: Annotated[
        str, typer.Option("--snapshot", metavar="NAME", help="Export this etcd snapshot. Default: create a snapshot.")
    ] = "",
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Export a cluster's spec, etcd data, CAs and keys.

    Writes the spec with its files and Helm charts, an etcd snapshot with its encryption configuration, and the
    certificate authorities (CAs) and keys in kubeadm's layout. The contents of volumes are not included.

    The files are not encrypted, and grant full access to the cluster.
    """
    snapshot = snapshot.removeprefix("snapshots/")
    if snapshot and parse_cluster_name(snapshot) != name:
        raise Invalid(f"{snapshot} is not a snapshot of cluster {name}.", f"Run `fairlead backup snapshot ls {name}`.")
    try:
        out.mkdir(mode=0o700)
    except FileExistsError:
        raise Exists(f"{out} already exists.", "Choose a new directory with --out.") from None
    except OSError as error:
        raise Invalid(f"Cannot create {out}: {error.strerror}.", "Choose another directory with --out.") from None
    try:
        snapshot = run_with_client(context, lambda client: _download(client, f"clusters/{name}", snapshot, out))
    except BaseException:
        shutil.rmtree(out, ignore_errors=True)  # an incomplete export must not be mistaken for a backup
        raise
    files = sorted(path.relative_to(out).as_posix() for path in out.rglob("*") if path.is_file())
    text = (
        f"Exported cluster {name} with snapshot {get_short_name(snapshot)} to {out}.\n"
        "Store the directory securely. Its keys grant full access to the cluster and its Secrets."
    )
    if _SPEC_WITHOUT_CHARTS in files:
        text += (
            f"\nTo restore it into a new cluster, create that cluster from {_SPEC_WITHOUT_CHARTS}, which runs no Helm "
            "hooks. Apply cluster.yaml after the restore."
        )
    result = {"cluster": f"clusters/{name}", "snapshot": snapshot, "directory": str(out), "files": files}
    print_result(output, result, lambda: text)


async def _download(client: Client, cluster: str, snapshot: str, out: Path) -> str:
    """Write an export into an empty directory, and return the resource name of its snapshot."""
    request = clusters_pb2.ExportClusterRequest(name=cluster)
    _write_files(out, (await client.call(client.clusters.ExportCluster, request, PLAN_TIMEOUT_SECONDS)).files)
    name = f"snapshots/{snapshot}"
    if not snapshot:
        creation = snapshots_pb2.CreateSnapshotRequest(cluster=cluster)
        name = (await client.call(client.snapshots.CreateSnapshot, creation, SNAPSHOT_CALL_SECONDS)).snapshot.name
    await download_snapshot(client, name, out / "snapshot.db", out / "encryption-config.yaml")
    return name


def _write_files(out: Path, files: Mapping[str, bytes]) -> None:
    for name, content in files.items():
        if (path := Path(name)).anchor or ".." in path.parts:
            raise Invalid(f"The controller sent a path outside the export: {name!r}.", "Check the controller.")
        for parent in reversed(path.parents):
            (out / parent).mkdir(mode=0o700, exist_ok=True)
        with create_private_file(out / path) as file:
            file.write(content)
