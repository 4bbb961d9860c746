"""Build tags: image tags that change whenever the image's content does.

An image such as `fairlead/api-proxy:3.0` keeps its tag when it is rebuilt with a security fix, and Docker never pulls a
tag that it already has. Clusters therefore run `fairlead/api-proxy:3.0-build.0123456789ab`, which names one build.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Iterable

_SEPARATOR = "-build."
_ID_LENGTH = 12  # hex digits, as in `docker images`
_SUFFIX = re.compile(rf"{re.escape(_SEPARATOR)}[0-9a-f]{{{_ID_LENGTH}}}$")


def add_build_tag(reference: str, image_ids: Iterable[str]) -> str:
    """Return the reference for one build of a tagged image.

    `image_ids` are the "sha256:…" digests of the image's configuration, one for each platform. With one platform, the
    tag ends in the short image ID.
    """
    ids = sorted({image_id.removeprefix("sha256:") for image_id in image_ids})
    build_id = ids[0] if len(ids) == 1 else hashlib.sha256(" ".join(ids).encode()).hexdigest()
    return f"{strip_build_tag(reference)}{_SEPARATOR}{build_id[:_ID_LENGTH]}"


def strip_build_tag(reference: str) -> str:
    """Return a reference without its build ID, or the unchanged reference if it has none."""
    return _SUFFIX.sub("", reference)


def has_build_tag(reference: str) -> bool:
    """Return whether a reference names one build of an image."""
    return _SUFFIX.search(reference) is not None
