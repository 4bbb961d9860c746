"""Waits until a pushed image is in effect on the nodes, and explains where it is not."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Iterator

from fairlead.api.v1 import images_pb2
from fairlead.client.failures import UNKNOWN_THERE
from fairlead_cli.connection.client import Client
from fairlead_wire.errors import FairleadError

VERIFY_TIMEOUT_SECONDS = 3600.0
"""The controller has a shorter deadline for each node, which grows with the size of the image."""
MAX_NAMED_NODES = 10
OLD_CONTROLLER = "Warning: This controller cannot wait for the nodes. Wait a few seconds before you start pods."

Verification = images_pb2.VerifyFleetImageResponse


async def verify_image(client: Client, reference: str) -> Verification | None:
    """Wait for the nodes and return their results, or None if the controller is too old. Raises FairleadError."""
    request = images_pb2.VerifyFleetImageRequest(reference=reference)
    try:
        response: Verification = await client.call(client.images.VerifyFleetImage, request, VERIFY_TIMEOUT_SECONDS)
    except FairleadError as error:
        if error.code == UNKNOWN_THERE:
            return None
        raise
    return response


def describe_verification(result: Verification | None, platform: str, stored: Collection[str]) -> Iterator[str]:
    """Yield the notes and warnings for an image of `platform`. Its tag has images for the `stored` platforms."""
    if result is None:
        yield OLD_CONTROLLER
        return
    if result.copy_nodes:
        yield f"Stored a copy on {' and '.join(result.copy_nodes)}."
    elif result.failed_copies:
        yield f"Warning: Only the controller's server stores the image. {_format_failures(result.failed_copies)}"
    if result.unconfirmed_nodes:
        yield (
            "Warning: New pods on some nodes may still get another image under this tag. "
            f"{_format_failures(result.unconfirmed_nodes)}"
        )
    if result.copy_failed:
        yield "Warning: Only the controller's server stores the image. Ask a fleet admin to run `fairlead status`."
    if result.unconfirmed:
        yield "Warning: New pods on some nodes may not get this image yet. To check again, repeat the push."
    yield from _warn_about_platforms(platform, stored, result.node_platforms)


def _warn_about_platforms(platform: str, stored: Collection[str], node_platforms: Collection[str]) -> Iterator[str]:
    """Yield a warning for each platform whose nodes have no image, or for all platforms if no node can run this one."""
    for other in node_platforms:
        if other not in stored:
            consequence = "cannot pull this tag"
        elif platform not in node_platforms:
            consequence = "keep using the previous image of this tag"
        else:
            continue
        yield (
            f"Warning: The image is for {platform}, so the {other} nodes {consequence}. Build the image with "
            f"`docker build --platform {other}`, and push it again."
        )


def _format_failures(failures: Iterable[images_pb2.ImageNodeFailure]) -> str:
    """Format each distinct failure after the names of its nodes."""
    nodes: dict[str, list[str]] = {}
    for failure in failures:
        nodes.setdefault(failure.message, []).append(failure.node)
    return " ".join(f"{_format_names(names)}: {message}" for message, names in nodes.items())


def _format_names(names: list[str]) -> str:
    omitted = len(names) - MAX_NAMED_NODES
    return ", ".join(names[:MAX_NAMED_NODES]) + (f" and {omitted} more" if omitted > 0 else "")
