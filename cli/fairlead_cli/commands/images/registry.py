"""`fairlead images ls|push|rm|prune`: manages the images in the fleet's registry."""

from __future__ import annotations

import time
from collections.abc import Sequence
from typing import Annotated

import typer

from fairlead.api.v1 import images_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.deploy.push import push_image
from fairlead_cli.framework.options import DryRunFlag, YesFlag, get_global_options, run_with_client
from fairlead_cli.framework.output import (
    ListFormat,
    ListOutputOption,
    OutputFormat,
    OutputOption,
    exit_with_preview,
    format_document,
    print_list,
)
from fairlead_cli.framework.prompts import confirm_on_terminal
from fairlead_cli.images.engine import EngineImages
from fairlead_cli.images.upload import UploadResult, list_fleet_images
from fairlead_cli.images.verification import describe_verification, verify_image
from fairlead_cli.local_state import contexts
from fairlead_cli.local_state.own_tenant import find_own_tenant
from fairlead_cli.render.console import print_err, print_out
from fairlead_cli.render.missing_images import format_image_count
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.render.tables import format_table
from fairlead_wire.display.formatting import format_size, format_time_ago
from fairlead_wire.errors import Missing
from fairlead_wire.images.build_tags import strip_build_tag
from fairlead_wire.images.names import parse_image_name
from fairlead_wire.images.platforms import normalize_platform
from fairlead_wire.images.tenant_names import qualify_tenant_image
from fairlead_wire.reasons import Reason
from fairlead_wire.security.identity import TenantScope

# Deleting is limited by disk speed, and waits for any running garbage collection.
DELETE_TIMEOUT_SECONDS = 120.0
NO_REGISTRY = (
    "The controller's registry is not running, so nodes cannot pull from it. Check the controller's log for the cause."
)

EngineOption = Annotated[
    str | None,
    typer.Option(
        "--engine",
        metavar="HOST",
        help="Address of the Docker Engine that has the image. Default: the local Docker Engine.",
    ),
]


def ls(
    context: typer.Context,
    show_builds: Annotated[
        bool, typer.Option("--all", "-a", help="Also list build tags, including those of superseded builds.")
    ] = False,
    output: ListOutputOption = ListFormat.TABLE,
) -> None:
    """List the images in the fleet's registry.

    An image has one row for each platform. A tenant's member sees the tenant's images and quota.
    """
    listing = run_with_client(context, lambda client: list_fleet_images(client, show_builds))
    names = dict.fromkeys(image.reference for image in listing.images)
    print_list(output, to_plain(listing), names, lambda _: format_images_table(listing, time.time()))
    if output in (ListFormat.TABLE, ListFormat.WIDE):
        if not listing.registry:
            print_err(NO_REGISTRY)
        elif _find_tenant(context):
            used = format_size(listing.size_bytes) or "0"
            print_err(f"Your tenant's images use {used} of {format_size(listing.quota_bytes) or 0}.")
        else:
            print_err(f"{format_registry_summary(listing)} {format_pull_sources(listing)}")
        for image in listing.lost_images:
            print_err(f"{'Recovering' if listing.refilling else 'Lost'}: {image.reference} ({image.platform})")


def push(
    context: typer.Context,
    name: Annotated[str, typer.Argument(metavar="IMAGE", help="Name of a local Docker image, such as shop:1.0.")],
    target: Annotated[
        str, typer.Option("--as", metavar="NAME", help="Name of the image in the registry. Default: its local name.")
    ] = "",
    engine: EngineOption = None,
    output: OutputOption = OutputFormat.TABLE,
) -> None:
    """Push a local Docker image to the fleet's registry.

    Prints the image reference to use in pod specs. Pods on containerd can also use the image's original name. Layers
    that the registry already has are skipped. To resume an interrupted push, run the command again.

    The command waits until two other nodes store a copy, and until new pods on containerd get this image. It warns
    about nodes that do not confirm.

    The image replaces only the image of the same platform. For nodes of several platforms, push each platform's image
    under the same name.

    A tenant's member pushes to CLUSTER.fairlead.internal/TENANT/, and pods must use the printed reference. If the
    tenant's quota is full, the push deletes the oldest tags that no workload uses.
    """
    tenant = _find_tenant(context)
    reference = _qualify_name(target or name, tenant)
    docker = EngineImages(engine)
    image_id = docker.get_image_id(name)
    if image_id is None:
        raise Missing(
            f"Image {name} not found in the Docker Engine at {docker.host}.",
            "Build or pull the image first. Run `docker image ls` to list local images.",
        )
    listing = run_with_client(context, list_fleet_images)
    result = _find_earlier_push(listing, reference, image_id) or push_image(context, docker, name, reference)
    [image] = result.images
    for deleted in result.deleted:
        print_err(f"Deleted {deleted} to stay within the tenant's image quota. No workload used it.")
    verification = run_with_client(context, lambda client: verify_image(client, reference))
    platforms = {image.platform, *(item.platform for item in listing.images if item.reference == reference)}
    pull_prefix = listing.pull_prefix
    if tenant is None:
        pull_prefix = f"{result.registry}/" if result.registry else ""
        print_err(
            "Note: Every node and user of the fleet can pull this image. For pods on containerd, it takes precedence "
            "over a public image with the same name and tag, in every cluster."
        )
    if output is OutputFormat.TABLE:
        print_err(format_upload_result(result))
    for line in describe_verification(verification, image.platform, platforms):
        print_err(line)
    if output is OutputFormat.TABLE:
        print_out(pull_prefix + image.reference)
    else:
        nodes = to_plain(verification) if verification is not None else {}
        names = {"pod_image": pull_prefix + image.reference, "deleted_references": list(result.deleted)}
        print_out(format_document(output, {**upload_result_to_plain(result), **nodes, **names}))


def rm(
    context: typer.Context,
    names: Annotated[list[str], typer.Argument(metavar="IMAGE...", help="Image names, from `fairlead images ls`.")],
    platform: Annotated[
        str,
        typer.Option(
            "--platform", metavar="PLATFORM", help="Platform to delete, such as linux/arm64. Default: all platforms."
        ),
    ] = "",
    force: Annotated[
        bool, typer.Option("--force", help="Also delete the builds that clusters need to add nodes or to roll back.")
    ] = False,
    output: OutputOption = OutputFormat.TABLE,
    yes: YesFlag = False,
    dry_run: DryRunFlag = False,
) -> None:
    """Delete images from the fleet's registry.

    Builds that a cluster needs are kept unless you add --force. Copies on nodes are not deleted. Layers that no other
    image uses are deleted to free disk space. If a layer was uploaded in the last hour, its space is freed later.

    A tenant's member needs --force to delete an image that a workload uses.
    """
    tenant = _find_tenant(context)
    references = [_qualify_name(name, tenant) for name in names]
    platform = normalize_platform(platform)
    results: list[dict[str, object]] = []
    if dry_run:
        listing = run_with_client(context, lambda client: _find_images(client, references, platform))
        summary = f"This will delete these images, {'including' if force else 'except for'} builds that clusters need:"
        exit_with_preview(output, [*map(to_plain, listing.images)], summary, format_images_table(listing, time.time()))
    confirm_on_terminal(f"Delete {', '.join(references)} from the fleet's registry?", yes)

    async def delete_images(client: Client) -> None:
        if platform:  # an older controller would ignore the platform
            await _find_images(client, references, platform)
        for reference in references:
            request = images_pb2.DeleteFleetImageRequest(reference=reference, platform=platform, force=force)
            response = await client.call(client.images.DeleteFleetImage, request, DELETE_TIMEOUT_SECONDS)
            kept_builds = list(response.kept_builds)
            results.append({"reference": reference, "freed_bytes": response.freed_bytes, "kept_builds": kept_builds})
            if output is OutputFormat.TABLE:
                print_out(_format_deletion(reference, platform, response))
            _print_warnings(response.warnings)

    run_with_client(context, delete_images)
    if output is not OutputFormat.TABLE:
        print_out(format_document(output, results))


def prune(
    context: typer.Context, output: OutputOption = OutputFormat.TABLE, yes: YesFlag = False, dry_run: DryRunFlag = False
) -> None:
    """Delete old Kubernetes and Fairlead releases from the fleet's registry.

    Keeps the releases that a cluster, workload, rollback, snapshot or agent needs, all newer releases, and your own
    images.
    """

    def send(request: images_pb2.PruneFleetImagesRequest) -> images_pb2.PruneFleetImagesResponse:
        response: images_pb2.PruneFleetImagesResponse = run_with_client(
            context, lambda client: client.call(client.images.PruneFleetImages, request, DELETE_TIMEOUT_SECONDS)
        )
        _print_warnings(response.warnings)
        return response

    result = send(images_pb2.PruneFleetImagesRequest(dry_run=True))
    summary = "No image was deleted." if result.warnings else "The fleet's registry has no superseded images."
    if result.images:
        table = format_images_table(images_pb2.ListFleetImagesResponse(images=result.images), time.time())
        if dry_run:
            exit_with_preview(output, to_plain(result), "This will delete these images:", table)
        print_err(table)
        confirm_on_terminal("Delete these images from the fleet's registry?", yes)
        result = send(images_pb2.PruneFleetImagesRequest(references=[image.reference for image in result.images]))
        freed = format_size(result.freed_bytes) or "no space"
        summary = f"Deleted {format_image_count(len(result.images))} ({freed} freed so far)."
    print_out(summary if output is OutputFormat.TABLE else format_document(output, to_plain(result)))


def format_images_table(listing: images_pb2.ListFleetImagesResponse, now: float) -> str:
    """Format the table of images in the fleet's registry."""
    rows = [
        (
            f"{image.reference} (superseded)" if image.superseded else image.reference,
            image.platform,
            image.digest[7:19],
            format_size(image.size_bytes),
            format_time_ago(image.create_time, now),
        )
        for image in listing.images
    ]
    return format_table(("IMAGE", "PLATFORM", "DIGEST", "SIZE", "PUSHED"), rows)


def format_registry_summary(listing: images_pb2.ListFleetImagesResponse) -> str:
    """Format the number of images in the fleet's registry and their size on disk."""
    count = len({(strip_build_tag(image.reference), image.digest) for image in listing.images})
    return (
        f"{count} image{'' if count == 1 else 's'}, using {format_size(listing.size_bytes) or 'no space'} on the "
        "controller's disk."
    )


def format_pull_sources(listing: images_pb2.ListFleetImagesResponse) -> str:
    """Format the registries that nodes pull from: each zone's mirror (seed), then the fleet's registry."""
    seeds = [_format_seed(seed) for seed in listing.seeds]
    return f"Nodes pull from {', '.join([*seeds, listing.registry])}."


def _format_seed(seed: images_pb2.ZoneSeed) -> str:
    """Format a zone's registry mirror (seed) as its node, zone and address."""
    zone_text = f"in zone {seed.zone}" if seed.zone else "for nodes without a zone"
    name = seed.node.removeprefix("nodes/")
    return f"the image cache on {name} {zone_text} ({seed.at or 'not responding yet'})"


def format_upload_result(result: UploadResult) -> str:
    """Summarize an upload as text: the changed images, the data sent and the registry's address."""
    count = len(result.images)
    new = len(result.changed)
    changes = f"{new} of {count} image{'' if count == 1 else 's'} new or changed" if new else "No new or changed images"
    sent = f" ({result.blobs} blobs uploaded, {format_size(result.size)})" if result.blobs else ""
    return f"{changes}{sent}." + (f" Nodes pull from {result.registry}." if result.registry else f" {NO_REGISTRY}")


def upload_result_to_plain(result: UploadResult) -> dict[str, object]:
    """Convert the result of an upload to a dict for JSON or YAML output."""
    images = [{**to_plain(image), "new": (image.reference, image.digest) in result.changed} for image in result.images]
    return {"registry": result.registry, "images": images, "sent_blobs": result.blobs, "sent_bytes": result.size}


def _find_tenant(context: typer.Context) -> TenantScope | None:
    return find_own_tenant(contexts.find(get_global_options(context).context))


def _qualify_name(name: str, tenant: TenantScope | None) -> str:
    """Return the full reference of an image in the fleet's registry. Raises `Invalid`."""
    return qualify_tenant_image(name, tenant.cluster, tenant.name) if tenant else str(parse_image_name(name))


def _find_earlier_push(
    listing: images_pb2.ListFleetImagesResponse, reference: str, image_id: str
) -> UploadResult | None:
    """Return a result without an upload if the registry already has this image under this name."""
    for image in listing.images:
        if image.reference == reference and image_id in (image.image_id, image.digest):
            return UploadResult((image,), frozenset(), 0, 0, listing.registry)
    return None


async def _find_images(client: Client, references: Sequence[str], platform: str) -> images_pb2.ListFleetImagesResponse:
    """Return the named images and their builds, for one platform or for all. Raises `Missing`."""
    listing = await list_fleet_images(client, show_builds=True)
    images = [
        image
        for image in (*listing.images, *listing.lost_images)
        if platform in ("", image.platform) and {image.reference, strip_build_tag(image.reference)} & {*references}
    ]
    for reference in references:
        if all(image.reference != reference for image in images):
            suffix = f" for {platform}" if platform else ""
            raise Missing(
                f"Image {reference}{suffix} not found in the fleet's registry.",
                "Run `fairlead images ls --all` to list images and their platforms.",
                reason=Reason.IMAGE_NOT_FOUND,
            )
    return images_pb2.ListFleetImagesResponse(images=images)


def _print_warnings(warnings: Sequence[str]) -> None:
    for warning in warnings:
        print_err(f"Warning: {warning}")


def _format_deletion(reference: str, platform: str, response: images_pb2.DeleteFleetImageResponse) -> str:
    """Format the result of deleting one image, with a line for each build that was kept."""
    subject = f"{reference} for {platform}" if platform else reference
    notes = (
        f"Kept {build}, because a cluster needs it to add nodes or to roll back." for build in response.kept_builds
    )
    return "\n".join((f"Deleted {subject} ({format_size(response.freed_bytes) or 'no space'} freed so far).", *notes))
