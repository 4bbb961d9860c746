"""Detects an incomplete archive from `docker save`, which exits successfully even if it omits an image's content."""

from __future__ import annotations

import json
import tarfile

OMISSION_CAUSE = (
    "With the containerd image store, Docker before 29.9 does not download a layer that another image has already "
    "unpacked."
)
"""See moby/moby#49473. The archive then has neither the image's configuration nor any of its layers."""


def is_complete(tar: tarfile.TarFile) -> bool:
    """Return whether an archive lists at least one image, and has the configuration and layers of each."""
    names = set(tar.getnames())
    manifest = tar.extractfile("manifest.json") if "manifest.json" in names else None
    entries = json.load(manifest) if manifest else None
    if not entries:
        return False
    return all(names.issuperset((entry["Config"], *(entry["Layers"] or ()))) for entry in entries)
