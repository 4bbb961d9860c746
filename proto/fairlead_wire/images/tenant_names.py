"""The names of tenants' images: CLUSTER.fairlead.internal/TENANT/NAME:TAG. No I/O.

The top-level domain `.internal` is reserved for private use, so these names cannot shadow a public image.
deploy/images/go/image-service/pull_sources.go has the same domain.
"""

from __future__ import annotations

from fairlead_wire.images.names import parse_image_name
from fairlead_wire.images.references import to_familiar_name

TENANT_DOMAIN = "fairlead.internal"
PRIVATE_LAYER_TRAILER = bytes(2048) + b"fairlead.internal/private-layer\n".ljust(512, b"\0")
"""The last bytes of each layer of a tenant's image. Readers of a tar archive stop at the zeros.

Nodes refuse a layer with this trailer in any other image. A tenant's copy of a public layer has another digest, so
the public layer stays usable. deploy/images/go/image-service/private_layers.go has the same bytes.
"""


def format_tenant_prefix(cluster: str, tenant: str) -> str:
    """Return the start of the references of a tenant's images."""
    return f"{cluster}.{TENANT_DOMAIN}/{tenant}/"


def strip_registry_address(reference: str) -> str:
    """Remove the fleet registry's "HOST:PORT/", which pods on Docker need, from the reference of a tenant's image."""
    rest = reference.partition("/")[2]
    return rest if is_tenant_image(rest) and not is_tenant_image(reference) else reference


def qualify_tenant_image(name: str, cluster: str, tenant: str) -> str:
    """Return the full reference for a member's "web:1.0" or "TENANT/web:1.0". Raises `Invalid`."""
    name = strip_registry_address(name)
    if not is_tenant_image(name):
        name = format_tenant_prefix(cluster, tenant) + to_familiar_name(name).removeprefix(f"{tenant}/")
    return str(parse_image_name(name))


def is_tenant_image(reference: str) -> bool:
    """Return whether a full reference is under the prefix of any tenant."""
    return reference.partition("/")[0].endswith(f".{TENANT_DOMAIN}")
