"""Recognizes Fairlead's own images (`fairlead/...`), which must never be pulled from a public registry.

Docker resolves these names to Docker Hub, where anyone could publish them, and several of the images run privileged.
"""

from __future__ import annotations

from fairlead_wire.errors import Refused
from fairlead_wire.images.references import qualify_name
from fairlead_wire.reasons import Reason

RESTIC_REPOSITORY = "docker.io/fairlead/restic"
_NAMESPACE = "fairlead/"
_DOCKER_HUB_DOMAINS = ("docker.io", "hub.docker.com", "mirror.gcr.io")
"""The domains that serve Docker Hub's images, including subdomains such as registry-1.docker.io.

The last one is Google's public mirror of Docker Hub.
"""


def is_own_image(reference: str) -> bool:
    """Return whether the reference names an image in the `fairlead` namespace of Docker Hub, in any spelling."""
    registry, _, path = qualify_name(reference).partition("/")
    host = registry.lower().partition(":")[0].rstrip(".")
    return path.startswith(_NAMESPACE) and any(f".{host}".endswith(f".{domain}") for domain in _DOCKER_HUB_DOMAINS)


def check_pull_allowed(reference: str) -> None:
    """Raise `Refused` if pulling the reference would download one of Fairlead's own images from a public registry."""
    if is_own_image(reference):
        raise Refused(
            f"Cannot pull {reference}: Fairlead images are never pulled from a public registry.",
            "Run `fairlead images bundle import FILE` to make the images available to all nodes, or `fairlead images "
            "bundle load FILE --to ssh://root@SERVER` to load them on one server.",
            reason=Reason.IMAGE_NOT_PULLED,
        )
