"""`fairlead images sbom`: prints the software bill of materials (SBOM) of the image builds that the fleet runs."""

from __future__ import annotations

import time
from collections.abc import Iterator, Sequence
from importlib.metadata import version
from pathlib import Path
from typing import Annotated

import typer

from fairlead.api.v1.images_pb2 import RunningImage
from fairlead_cli.bundle import cyclonedx
from fairlead_cli.bundle.document import ImageEntry
from fairlead_cli.bundle.oci_documents import get_sbom_file_name
from fairlead_cli.bundle.sbom import list_distribution_warnings, write_files
from fairlead_cli.bundle.selection import parse_platforms
from fairlead_cli.commands.images.scan import RunningImageScanner
from fairlead_cli.connection.client import Client
from fairlead_cli.framework.options import format_examples, run_with_client
from fairlead_cli.images.progress import StepReporter
from fairlead_cli.images.render import show_progress
from fairlead_cli.images.running import list_running_images
from fairlead_cli.render.console import print_err, print_out
from fairlead_cli.render.missing_images import format_image_count
from fairlead_cli.render.rich_console import EscapingConsole
from fairlead_wire.errors import Missing
from fairlead_wire.images.build_tags import has_build_tag, strip_build_tag
from fairlead_wire.images.references import normalize_reference

EXAMPLES = format_examples(
    "fairlead images sbom --out-dir sboms",
    "fairlead images sbom kubelet --cluster main | grype",
)


def sbom(
    context: typer.Context,
    names: Annotated[
        list[str] | None,
        typer.Argument(metavar="[IMAGE]...", help="Image names. Default: all running images.", show_default=False),
    ] = None,
    cluster: Annotated[
        str, typer.Option("--cluster", metavar="CLUSTER", help="Name of the cluster. Default: all clusters.")
    ] = "",
    platforms: Annotated[
        list[str] | None,
        typer.Option(
            "--platform",
            metavar="PLATFORM",
            help="Use only the images for this platform, such as linux/arm64 or arm64. Default: all platforms of the "
            "nodes.",
            show_default=False,
        ),
    ] = None,
    out_dir: Annotated[
        Path | None,
        typer.Option(
            "--out-dir",
            metavar="DIR",
            help="Write one SBOM for each build and platform to this directory, and print the paths. Default: print "
            "one SBOM of all selected images.",
        ),
    ] = None,
) -> None:
    """Print the SBOM of the running images in CycloneDX JSON.

    The software bill of materials (SBOM) covers the builds in each cluster's newest revision, the agent and the
    controller. It does not cover your workloads. The layers are downloaded from the fleet's registry and verified.
    Images that the registry does not have are named in a warning.
    """
    wanted_platforms = parse_platforms(platforms or [])
    running = run_with_client(context, lambda client: list_running_images(client, cluster))
    selected = _select_images(running, names or [], wanted_platforms)
    for warning in _list_coverage_warnings(selected):
        print_err(warning)
    stored = [image for image in selected if image.digest]
    if not stored:
        raise Missing(
            "The fleet's registry has none of the selected images.",
            "Run `fairlead images bundle import FILE` with the bundle that the images came from.",
        )
    entries = run_with_client(context, lambda client: _scan_images(client, cluster, stored))
    fairlead = version("fairlead")
    if out_dir:
        files = {get_sbom_file_name(entry): cyclonedx.encode_entry_sbom(entry, "", fairlead) for entry in entries}
        print_out("\n".join(map(str, write_files(files, out_dir))))
    elif len(entries) == 1:
        print_out(cyclonedx.encode_entry_sbom(entries[0], "", fairlead).decode())
    else:
        subject = f"fairlead-cluster-{cluster}" if cluster else "fairlead-fleet"
        print_out(cyclonedx.encode_combined_sbom(entries, "", fairlead, subject, name=subject).decode())
        for warning in list_distribution_warnings(entries):
            print_err(warning)


async def _scan_images(client: Client, cluster: str, images: Sequence[RunningImage]) -> list[ImageEntry]:
    """Scan the images with a progress display, and warn about those that could not be scanned completely."""
    with show_progress(EscapingConsole(stderr=True)) as report:
        step = StepReporter("sbom", report, time.monotonic)
        scanner = RunningImageScanner(client, cluster, step)
        entries = await scanner.scan(images)
        step.finish(f"scanned {format_image_count(len(entries))}")
    if unreadable := scanner.list_unreadable_images(images):
        print_err(
            f"Warning: the SBOM is missing packages of {', '.join(unreadable)}, because only uncompressed layers can "
            "be scanned."
        )
    return entries


def _select_images(
    images: Sequence[RunningImage], queries: Sequence[str], platforms: Sequence[str]
) -> list[RunningImage]:
    """Return the images with these names or references, for these platforms. An empty list selects all.

    Raises Missing.
    """
    running_platforms = sorted({image.platform for image in images})
    for platform in platforms:
        if platform not in running_platforms:
            raise Missing(f"No image runs on {platform}.", f"Use --platform with {' or '.join(running_platforms)}.")
    candidates = [image for image in images if not platforms or image.platform in platforms]
    for query in queries:
        if not any(_has_name(image, query) for image in candidates):
            names = ", ".join(dict.fromkeys(image.name for image in candidates))
            raise Missing(f"Image `{query}` not found among the running images.", f"Choose from: {names}.")
    return [image for image in candidates if not queries or any(_has_name(image, query) for query in queries)]


def _has_name(image: RunningImage, query: str) -> bool:
    return query == image.name or normalize_reference(query) in (image.reference, strip_build_tag(image.reference))


def _list_coverage_warnings(images: Sequence[RunningImage]) -> Iterator[str]:
    """Yield the reasons why the SBOM can differ from the builds that are running."""
    for image in images:
        if not image.digest:
            yield f"Warning: the SBOM omits {image.reference} ({image.platform}), which is not in the fleet's registry."
    if unpinned := sorted({image.name for image in images if image.digest and not has_build_tag(image.reference)}):
        yield (
            f"Note: No build is pinned for {', '.join(unpinned)}. The SBOM describes the build that was imported last "
            "under the same tag."
        )
