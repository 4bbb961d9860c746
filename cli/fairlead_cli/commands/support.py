"""`fairlead fleet support`: writes a support bundle with diagnostics for maintainers."""

from __future__ import annotations

import os
import shlex
import time
from pathlib import Path
from typing import Annotated

import typer

from fairlead_cli.connection.client import Client
from fairlead_cli.framework.options import create_command_app, format_examples, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, choose_writer, print_document
from fairlead_cli.render.console import print_err
from fairlead_cli.support.archive import CAUTION, build_archive
from fairlead_cli.support.controller_diagnostics import collect_from_controller, prioritize_nodes, validate_node_names
from fairlead_cli.support.diagnostics import Diagnostics
from fairlead_cli.support.node_diagnostics import collect_from_nodes
from fairlead_wire.display.formatting import format_size
from fairlead_wire.errors import Exists, Invalid
from fairlead_wire.util.atomic_files import replace_file

_MAX_LISTED_GAPS = 8

app = create_command_app()


@app.command(
    epilog=format_examples(
        "fairlead fleet support", "fairlead fleet support --node web-1 --lines 1000 --out web-1.tar.gz"
    )
)
def support(
    context: typer.Context,
    out: Annotated[
        Path,
        typer.Option(
            "--out", metavar="FILE", help="Output file, or a directory in which to create fairlead-support-TIME.tar.gz."
        ),
    ] = Path(),
    node: Annotated[
        list[str] | None,
        typer.Option(
            "--node", metavar="NODE", help="Collect container details and logs only from this node. Can be repeated."
        ),
    ] = None,
    most: Annotated[
        int,
        typer.Option(
            "--max-nodes",
            min=0,
            help="Maximum number of nodes to collect diagnostics from. Unhealthy nodes are chosen first. Has no "
            "effect with --node.",
        ),
    ] = 20,
    lines: Annotated[
        int,
        typer.Option(
            "--lines", min=0, max=10_000, help="Number of recent lines to collect from each log. Use 0 to skip logs."
        ),
    ] = 200,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Collect diagnostics into a support bundle.

    Writes an archive to attach to a bug report. The archive contains versions, nodes, clusters and their specs, current
    problems, operations, events, and the configuration and logs of containers managed by Fairlead.

    Secrets that Fairlead can recognize are redacted. The command changes nothing in the fleet and uploads nothing.
    """
    path = _resolve_output_path(out)
    collected = Diagnostics()

    async def work(client: Client) -> None:
        print_err("Collecting diagnostics from the controller")
        nodes, clusters = await collect_from_controller(client, collected)
        selected = validate_node_names(node, nodes) if node else prioritize_nodes(nodes, clusters, most, collected)
        print_err(f"Collecting diagnostics from {len(selected)} of {len(nodes)} nodes")
        await collect_from_nodes(client, selected, lines, collected, print_err)

    run_with_client(context, work)
    print_err("Redacting secrets")
    content = build_archive(collected, time.time())
    replace_file(path, content, 0o600)
    print_document(output, {"file": str(path), "size_bytes": len(content), "not_collected": list(collected.gaps)})
    write = choose_writer(output)
    write(f"Wrote {path} ({format_size(len(content))}).")
    if gaps := collected.gaps:
        more = (
            [f"and {len(gaps) - _MAX_LISTED_GAPS} more (see README.txt in the archive)."]
            if gaps[_MAX_LISTED_GAPS:]
            else []
        )
        write("\n  ".join(["\nNot collected:", *gaps[:_MAX_LISTED_GAPS], *more]))
    write(f"\n{CAUTION}\nReview the archive before you share it: tar -xzOf {shlex.quote(str(path))} | less")


def _resolve_output_path(out: Path) -> Path:
    """Return the path for the support archive, with a timestamped name if `out` is a directory.

    Raises an error before any data is collected if it cannot be created.
    """
    path = out / time.strftime("fairlead-support-%Y%m%d-%H%M%S.tar.gz") if out.is_dir() else out
    if os.path.lexists(path):
        raise Exists(f"{path} already exists.", "Remove it, or choose another file with --out.")
    if not (path.parent.is_dir() and os.access(path.parent, os.W_OK)):
        raise Invalid(f"Cannot write to directory {path.parent.absolute()}.", "Choose another path with --out.")
    return path
