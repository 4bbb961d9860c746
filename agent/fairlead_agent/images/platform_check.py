"""Rejects an image of another platform before a container fails with "exec format error"."""

from __future__ import annotations

import os

from fairlead_agent.runtime.port import NoSuchImage, Runtime
from fairlead_wire.images.platforms import normalize_platform

NODE_PLATFORM = normalize_platform(os.uname().machine)


async def check_image_platform(runtime: Runtime, reference: str, expected: str = NODE_PLATFORM) -> None:
    """Raise NoSuchImage if an image on the node was built for another platform."""
    actual = await runtime.image_platform(reference)
    if actual and actual != expected:
        raise NoSuchImage(
            f"cannot run image {reference}: the image is for {actual}, but this node is {expected}. Import a bundle "
            f"from `fairlead images bundle create --platform {expected}`, then run `docker rmi {reference}` on this "
            "node"
        )
