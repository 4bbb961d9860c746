"""Builds and parses the OCI image index of a tag with several platforms (image-spec v1.1.0, image-index.md). No I/O."""

from __future__ import annotations

import json
from collections.abc import Mapping

from fairlead_controller.images.manifests import OCI_INDEX_TYPE, OCI_MANIFEST_TYPE, compute_digest


def build_index(manifests: Mapping[str, bytes]) -> bytes:
    """Return the index of valid image manifests by platform. The same manifests always give the same bytes."""
    descriptors = [
        {
            "mediaType": json.loads(manifest).get("mediaType", OCI_MANIFEST_TYPE),
            "digest": compute_digest(manifest),
            "size": len(manifest),
            "platform": dict(zip(("os", "architecture"), platform.split("/"), strict=True)),
        }
        for platform, manifest in sorted(manifests.items())
    ]
    return json.dumps({"schemaVersion": 2, "mediaType": OCI_INDEX_TYPE, "manifests": descriptors}).encode()


def list_index_digests(content: bytes) -> tuple[str, ...]:
    """Return the manifest digests in an index from `build_index`, or nothing for any other content."""
    try:
        return tuple(str(descriptor["digest"]) for descriptor in json.loads(content)["manifests"])
    except (ValueError, KeyError, TypeError):
        return ()
