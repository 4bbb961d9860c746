"""Formats the images that nodes still have to pull: one line per node, with their number and size."""

from __future__ import annotations

import shlex
from collections.abc import Iterable, Iterator, Sequence
from typing import TYPE_CHECKING

from fairlead_cli.render.console import colorize
from fairlead_wire.display.formatting import format_size
from fairlead_wire.images.own_images import is_own_image

if TYPE_CHECKING:
    from fairlead.api.v1 import images_pb2


def format_missing_images(
    response: images_pb2.FindMissingImagesResponse | None,
    reason: str,
    file: str,
    program: str = "fairlead",
    with_advice: bool = True,
) -> list[str]:
    """Format one line for each node that is missing images or is unreachable, and a hint to prefetch them.

    If `response` is None, the lines report `reason` instead, unless it is empty. `with_advice` is false if a
    preflight finding already explains how to obtain the images.
    """
    if response is None:
        return ["", f"Cannot determine which images the nodes need to pull: {reason}"] if reason else []
    by_node = group_by_node(response.images)
    unreachable = dict.fromkeys(response.unreachable_nodes, "unreachable")
    summaries = {name: format_images_summary(images) for name, images in by_node.items()} | unreachable
    if not summaries:
        return []
    width = max(map(len, summaries))
    lines = [
        f"  {name:<{width}}  {colorize(summaries[name], 'yellow' if name in unreachable else '')}"
        for name in sorted(summaries)
    ]
    if not with_advice:
        return ["", "Images to pull:", *lines]
    advice = f"Run `{program} images prefetch -f {shlex.quote(file)}` to pull them in advance."
    warning = _format_own_images_warning(response.images, program)
    return ["", "Images to pull:", *lines, *warning, *([advice] if by_node else [])]


def _format_own_images_warning(images: Iterable[images_pb2.MissingImage], program: str) -> list[str]:
    """Return a warning about Fairlead's own images that are missing from the fleet's registry."""
    by_platform: dict[str, set[str]] = {}
    for image in images:
        if not image.in_fleet and is_own_image(image.reference):
            by_platform.setdefault(image.platform, set()).add(image.reference)
    if not by_platform:
        return []
    lines = [
        f"Missing from the fleet's registry{f' for {platform}' if platform else ''}: {', '.join(sorted(references))}"
        for platform, references in sorted(by_platform.items())
    ]
    return [
        *(colorize(line, "yellow") for line in lines),
        f"Nodes cannot pull these Fairlead images from a public registry. Run `{program} images bundle import FILE` to "
        "add them to the fleet's registry first.",
    ]


def group_by_node(images: Iterable[images_pb2.MissingImage]) -> dict[str, list[images_pb2.MissingImage]]:
    """Group missing images by the name of their node."""
    by_node: dict[str, list[images_pb2.MissingImage]] = {}
    for image in images:
        by_node.setdefault(image.node, []).append(image)
    return by_node


def format_images_summary(images: Sequence[images_pb2.MissingImage]) -> str:
    """Summarize images as in "8 images, 780 MiB; 2 from external registries (size unknown)"."""
    return "; ".join(_format_summary_clauses(images))


def format_image_count(count: int) -> str:
    """Format a number of images, such as "1 image" or "3 images"."""
    return f"{count} image{'' if count == 1 else 's'}"


def _format_summary_clauses(images: Sequence[images_pb2.MissingImage]) -> Iterator[str]:
    """Yield phrases about the images that a node is missing: their number and size, and how many are external."""
    known_size = format_size(sum(image.size_bytes for image in images))
    yield f"{format_image_count(len(images))}{f', {known_size}' if known_size else ''}"
    external = [image for image in images if not image.in_fleet and not is_own_image(image.reference)]
    if external:
        share = "from" if len(external) == len(images) else f"{len(external)} from"
        origin = "an external registry" if len(external) == 1 else "external registries"
        unknown = " (size unknown)" if not any(image.size_bytes for image in external) else ""
        yield f"{share} {origin}{unknown}"
