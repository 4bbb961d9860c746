"""`fairlead images prefetch`: pulls images onto nodes before a change needs them."""

from __future__ import annotations

import shlex
import time
from typing import Any

import typer

from fairlead.api.v1 import clusters_pb2, images_pb2
from fairlead.client.source import read_source
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.missing_images import find_missing_images
from fairlead_cli.framework.options import SpecFileOption, format_examples, get_global_options, run_with_client
from fairlead_cli.framework.output import OutputFormat, OutputOption, format_document
from fairlead_cli.render.console import colorize, print_err, print_out
from fairlead_cli.render.missing_images import format_image_count
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.prefetch import DONE, PrefetchProgress, PrefetchUpdate, create_display
from fairlead_wire.display.formatting import format_duration, format_size

INTERRUPTED = 130
EXAMPLES = format_examples(
    "fairlead images prefetch && fairlead apply",
    "fairlead images prefetch -o json | jq -r '.[] | select(.state == \"failed\") | .message'",
)


def prefetch(context: typer.Context, file: SpecFileOption, output: OutputOption = OutputFormat.TABLE) -> None:
    """Pre-pull the images for a cluster spec onto its nodes.

    Nodes pull in parallel and prefer the fleet's registry. Nothing else changes on the nodes. Images that a node
    already has are skipped, so you can run the command again to resume. Exits with code 1 if any pull fails.
    """
    source = read_source(file)
    retry_command = f"{get_global_options(context).program} images prefetch -f {shlex.quote(file)}"
    try:
        progress = run_with_client(
            context, lambda client: _run_prefetch(client, source, output is not OutputFormat.TABLE)
        )
    except KeyboardInterrupt:
        print_err(
            f"\nInterrupted. Pulls in progress will finish, but no new pulls will start. Run `{retry_command}` "
            "to resume."
        )
        raise typer.Exit(INTERRUPTED) from None
    if output is not OutputFormat.TABLE:
        print_out(format_document(output, [_update_to_plain(update) for update in progress.results]))
    else:
        print_out(_format_summary(progress))
    for update in progress.failures:
        print_err(_format_failure(update))
    if progress.failures:
        print_err(f"  → Fix the cause, then run `{retry_command}` to resume.")
        raise typer.Exit(1)


async def _run_prefetch(client: Client, source: clusters_pb2.ClusterSource, silent: bool) -> PrefetchProgress:
    """Start a prefetch for a spec, show its progress, and return the final state."""
    missing = await find_missing_images(client, source)
    progress = PrefetchProgress(missing.response, time.monotonic)
    request = images_pb2.PrefetchImagesRequest(source=source)
    with create_display(progress, silent) as progress_display:
        async for update in client.stream(client.images.PrefetchImages, request):
            progress.record(update)
            progress_display.show(update)
    return progress


def _format_summary(progress: PrefetchProgress) -> str:
    """Summarize a finished prefetch: the number and size of the images, the nodes and the duration."""
    done = [update for update in progress.results if update.state == DONE]
    if not done:
        return "No images were pulled." if progress.failures else "All nodes already have the images for this spec."
    nodes = len({update.image.node for update in done})
    amount = format_size(sum(update.image.size_bytes for update in done))
    description = (
        f"{format_image_count(len(done))}{f' ({amount})' if amount else ''} to {nodes} node{'' if nodes == 1 else 's'}"
    )
    summary = f"==> Pulled {description} in {format_duration(time.monotonic() - progress.start_time)}."
    return summary if progress.failures else colorize(summary, "green")


def _format_failure(update: PrefetchUpdate) -> str:
    """Format a failed pull as one line with its node and image."""
    # Most of the agents' messages already name the image.
    image_suffix = "" if update.image.reference in update.message else f": {update.image.reference}"
    return f"{update.image.node}{image_suffix}: {update.message}"


def _update_to_plain(update: PrefetchUpdate) -> dict[str, Any]:
    """Convert a progress update of an image prefetch to a dict for JSON or YAML output."""
    return to_plain(update.image) | {"state": to_plain(update)["state"], "message": update.message}
