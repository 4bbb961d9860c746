"""The names and sizes of tenants' images in the fleet's registry, and the choice of the tags that a push deletes."""

from __future__ import annotations

from collections.abc import Set
from typing import Protocol

from fairlead_controller.model.fleet_image import PlatformImages, TaggedImages
from fairlead_wire.images.tenant_names import format_tenant_prefix

MAX_IMAGES = 100
"""Per tenant. A tag needs almost no disk space, but every agent receives the list of all images."""
MIN_AGE_SECONDS = 3600.0
"""The minimum age of a tag that a push deletes. A newer tag may not be deployed yet."""


class TenantScope(Protocol):
    """The fields of `identity.TenantScope`, whose module imports `cryptography`."""

    @property
    def cluster(self) -> str: ...

    @property
    def name(self) -> str: ...


def format_image_prefix(scope: TenantScope) -> str:
    """Return the start of the references of a tenant's images."""
    return format_tenant_prefix(scope.cluster, scope.name)


def select_tenant_images(tags: TaggedImages, scope: TenantScope) -> dict[str, PlatformImages]:
    """Return the tags that belong to a tenant."""
    prefix = format_image_prefix(scope)
    return {name: images for name, images in tags.items() if name.startswith(prefix)}


def count_image_bytes(tags: TaggedImages, scope: TenantScope) -> int:
    """Return the size of a tenant's images. A blob that several of them share counts once."""
    return sum(collect_blobs(select_tenant_images(tags, scope)).values())


def collect_blobs(tags: TaggedImages) -> dict[str, int]:
    """Return the sizes of the images' configurations and layers, by digest."""
    images = (image for platforms in tags.values() for image in platforms.values())
    return {digest: size for image in images for digest, size in image.blobs.items()}


def fits_quota(tags: TaggedImages, quota_bytes: int) -> bool:
    """Return whether one tenant can have all of these images."""
    return sum(map(len, tags.values())) <= MAX_IMAGES and sum(collect_blobs(tags).values()) <= quota_bytes


def choose_expired_tags(tags: TaggedImages, kept: Set[str], quota_bytes: int) -> list[str] | None:
    """Return the oldest tags whose deletion lets the others fit, or None if even the `kept` tags do not fit.

    A tag stays if it fits next to the newer tags, for example because it shares their layers.
    """
    remaining = {name: images for name, images in tags.items() if name in kept}
    if not fits_quota(remaining, quota_bytes):
        return None
    expired = []
    for name in sorted(tags.keys() - kept, key=lambda name: (_get_push_time(tags[name]), name), reverse=True):
        if fits_quota({**remaining, name: tags[name]}, quota_bytes):
            remaining[name] = tags[name]
        else:
            expired.append(name)
    return expired[::-1]


def select_recent_tags(tags: TaggedImages, now: float) -> set[str]:
    """Return the tags that are too new to expire."""
    return {name for name, images in tags.items() if now - _get_push_time(images) < MIN_AGE_SECONDS}


def _get_push_time(images: PlatformImages) -> float:
    return max(image.put_at for image in images.values())
