"""Warns that a new tenant gets the images of a deleted tenant."""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from fairlead_controller.model.fleet_image import TaggedImages
from fairlead_wire.images.tenant_names import format_tenant_prefix


def list_inherited_image_notes(tags: TaggedImages, cluster: str, new_tenants: Iterable[str]) -> Iterator[str]:
    """Yield a plan note for each new tenant that gets the images of a deleted tenant with the same name."""
    for tenant in sorted(new_tenants):
        prefix = format_tenant_prefix(cluster, tenant)
        if any(name.startswith(prefix) for name in tags):
            yield (
                f"The new tenant {tenant} can run and delete the existing images under {prefix}. If they belong to "
                "another team, first delete them with `fairlead images rm`."
            )
