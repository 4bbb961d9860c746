"""Uploads a bundle's images to the fleet's registry, one platform after the other."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from fairlead.api.v1 import clusters_pb2, images_pb2
from fairlead_cli.bundle import layout
from fairlead_cli.bundle.document import ImageEntry
from fairlead_cli.bundle.kubernetes_release import ADDONS, COMPONENTS
from fairlead_cli.bundle.reader import Bundle
from fairlead_cli.connection import lookup
from fairlead_cli.connection.client import Client
from fairlead_cli.images.progress import StepReporter
from fairlead_cli.images.upload import ImageUpload, UploadResult, list_fleet_images, upload_images
from fairlead_wire.errors import Refused
from fairlead_wire.images.platforms import normalize_platform
from fairlead_wire.images.references import normalize_reference


@dataclass(frozen=True)
class ImportResult:
    """The result of the upload for each platform, and the names of the clusters that can use a changed image."""

    uploads: Mapping[str, UploadResult]
    clusters: tuple[str, ...]


async def import_images(
    client: Client, bundle: Bundle, entries: Sequence[ImageEntry], step: StepReporter
) -> ImportResult:
    """Upload images of a verified bundle. Raises Refused before uploading if the controller cannot store them."""
    listing = await list_fleet_images(client)
    if not listing.stores_platforms:
        nodes = await lookup.list_nodes(client)
        check_single_platform(entries, listing.images, (node.architecture for node in nodes))
    uploads = {}
    for platform in sorted({entry.platform for entry in entries}):
        images = prepare_uploads(bundle, [entry for entry in entries if entry.platform == platform])
        uploads[platform] = await upload_images(client, images, step)
    changed = [
        entry for entry in entries if any(digest == entry.manifest for _, digest in uploads[entry.platform].changed)
    ]
    clusters = await lookup.list_clusters(client) if changed else []
    return ImportResult(uploads, list_affected_clusters(clusters, changed, bundle.document.release))


def prepare_uploads(bundle: Bundle, entries: Sequence[ImageEntry]) -> list[ImageUpload]:
    """Return one upload for each reference of each image in a verified bundle."""
    uploads = []
    for entry in entries:
        manifest = bundle.read_member(layout.get_blob_path(entry.manifest))
        image = bundle.get_image(entry)
        uploads += [ImageUpload(reference, manifest, (image.config, *image.layers)) for reference in entry.references]
    return uploads


def check_single_platform(
    entries: Sequence[ImageEntry], stored: Iterable[images_pb2.FleetImage], node_architectures: Iterable[str]
) -> None:
    """Raise Refused if a controller that stores one image for each name would overwrite another platform's image.

    Such a controller does not report the platform of its images, so the platform of the nodes stands in for it.
    """
    platforms = sorted({entry.platform for entry in entries})
    node_platforms = {normalize_platform(architecture) for architecture in node_architectures} - {""}
    limit = "This controller version stores images for only one platform"
    if len(platforms) > 1:
        choice = min(node_platforms & set(platforms) or platforms)
        raise Refused(
            f"{limit}, but the bundle contains {' and '.join(platforms)}. Nothing was imported.",
            f"Upgrade the controller, or import one platform with --platform {choice}.",
        )
    digests = {image.reference: image.digest for image in stored}
    replaces_image = any(
        digests.get(normalize_reference(reference), entry.manifest) != entry.manifest
        for entry in entries
        for reference in entry.references
    )
    if replaces_image and (others := sorted(node_platforms - set(platforms))):
        raise Refused(
            f"{limit}, so the {platforms[0]} images would replace images that {others[0]} nodes pull. Nothing was "
            "imported.",
            "Upgrade the controller, and run the command again.",
        )


def list_affected_clusters(
    clusters: Iterable[clusters_pb2.Cluster], changed: Iterable[ImageEntry], release: str
) -> tuple[str, ...]:
    """Return the names of the clusters that can use one of the changed images.

    An image that is tagged with the bundle's Kubernetes version affects only the clusters of that version.
    """
    references = [name for entry in changed if entry.name in (*COMPONENTS, *ADDONS) for name in entry.references]
    return tuple(
        cluster.name.removeprefix("clusters/")
        for cluster in clusters
        if any(cluster.kubernetes_version == release or not name.endswith(f":{release}") for name in references)
    )
