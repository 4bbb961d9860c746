"""The names and sizes of tenants' images in the fleet's registry."""

from __future__ import annotations

from fairlead_controller.model.fleet_image import TaggedImages
from fairlead_wire.security.identity import TenantScope


def format_image_prefix(scope: TenantScope) -> str:
    """Return the start of the references of a tenant's images. No public registry can have a name in `.internal`."""
    return f"{scope.cluster}.fairlead.internal/{scope.name}/"


def count_image_bytes(tags: TaggedImages, scope: TenantScope) -> int:
    """Return the size of a tenant's images. A blob that several of them share counts once."""
    prefix = format_image_prefix(scope)
    images = (image for name, platforms in tags.items() if name.startswith(prefix) for image in platforms.values())
    return sum({digest: size for image in images for digest, size in image.blobs.items()}.values())
