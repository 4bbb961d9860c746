"""`fairlead lab cache`: shows and frees the caches of image builds and labs."""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from pathlib import Path
from typing import Annotated

import typer

from fairlead_cli.builder.cache import BuildCache, get_default_cache_root
from fairlead_cli.framework.options import format_examples
from fairlead_cli.framework.output import OutputFormat, OutputOption, print_result
from fairlead_cli.lab import caches
from fairlead_cli.lab.host import machine
from fairlead_cli.render.tables import format_table
from fairlead_wire.display.formatting import format_size

EXAMPLES = format_examples("fairlead lab cache", "fairlead lab cache --prune", "fairlead lab cache --clear -o json")
HINT = "Add --prune to delete the build cache, which cached images do not need, or --clear to delete all caches."


def manage_cache(
    prune: Annotated[
        bool, typer.Option("--prune", help="Delete the build cache, and keep the finished images.")
    ] = False,
    clear: Annotated[
        bool,
        typer.Option(
            "--clear",
            help="Delete all caches, and the unused base and server images in Docker. The next `lab up` builds or "
            "pulls every image again.",
        ),
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Show or free the disk space of the caches.

    Running labs keep working. Only entries with the names that Fairlead generates are deleted, so bundles are kept.
    """
    machine.require_linux()
    cache = BuildCache(get_default_cache_root(os.environ, Path.home()))
    sizes = {part: caches.measure_bytes(caches.list_entries(cache, part)) for part in caches.PARTS}
    deleted = [part for part in caches.PARTS if clear or (prune and part.is_intermediate)]
    images: list[str] = []
    if deleted:
        with caches.lock_cache(cache):
            for part in deleted:
                caches.delete_entries(cache, caches.list_entries(cache, part))
            images = caches.remove_docker_images() if clear else []
    parts = [{"name": part.name, "bytes": size, "deleted": part in deleted} for part, size in sizes.items()]
    document = {"directory": str(cache.root), "caches": parts, "removed_images": images}
    print_result(output, document, lambda: _format_report(cache, sizes, deleted, images))


def _format_report(
    cache: BuildCache, sizes: Mapping[caches.CachePart, int], deleted: Sequence[caches.CachePart], images: Sequence[str]
) -> str:
    """Format the table of caches, and what was deleted. `sizes` are from before the deletion."""
    rows = [(part.name, "" if part in deleted else format_size(size), part.content) for part, size in sizes.items()]
    result = f"Deleted {format_size(sum(sizes[part] for part in deleted)) or 'no files'}." if deleted else HINT
    lines = [f"Cache directory: {cache.root}", format_table(("CACHE", "SIZE", "CONTENT"), rows), result]
    return "\n".join([*lines, *(f"Removed {name} from Docker." for name in images)])
