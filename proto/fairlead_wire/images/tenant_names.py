"""The names of tenants' images: CLUSTER.fairlead.internal/TENANT/NAME:TAG. No I/O.

The top-level domain `.internal` is reserved for private use, so these names cannot shadow a public image.
deploy/images/go/image-service/pull_sources.go has the same domain.
"""

from __future__ import annotations

from fairlead_wire.images.names import parse_image_name
from fairlead_wire.images.references import to_familiar_name

TENANT_DOMAIN = "fairlead.internal"


def format_tenant_prefix(cluster: str, tenant: str) -> str:
    """Return the start of the references of a tenant's images."""
    return f"{cluster}.{TENANT_DOMAIN}/{tenant}/"


def strip_registry_address(reference: str) -> str:
    """Remove the fleet registry's "HOST:PORT/", which pods on Docker need, from the reference of a tenant's image."""
    rest = reference.partition("/")[2]
    return rest if _has_tenant_host(rest) and not _has_tenant_host(reference) else reference


def qualify_tenant_image(name: str, cluster: str, tenant: str) -> str:
    """Return the full reference for a member's "web:1.0" or "TENANT/web:1.0". Raises `Invalid`."""
    name = strip_registry_address(name)
    if not _has_tenant_host(name):
        name = format_tenant_prefix(cluster, tenant) + to_familiar_name(name).removeprefix(f"{tenant}/")
    return str(parse_image_name(name))


def _has_tenant_host(reference: str) -> bool:
    return reference.partition("/")[0].endswith(f".{TENANT_DOMAIN}")
