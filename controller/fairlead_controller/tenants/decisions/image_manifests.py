"""Checks that a member's image consists only of the blobs in its manifest. No I/O.

A node identifies an unpacked layer by the diff ID in the image's configuration, and skips the download of a layer that
it already has. An unchecked diff ID would therefore give a pod the files of another tenant's image. The diff ID of an
uncompressed layer is its digest.
"""

from __future__ import annotations

import json
from typing import Any

from fairlead_controller.images.manifests import Manifest
from fairlead_wire.errors import Invalid
from fairlead_wire.images.tenant_names import PRIVATE_LAYER_TRAILER

MAX_MANIFEST_BYTES = 64 * 1024
MAX_CONFIG_BYTES = 1024 * 1024
"""The controller stores each manifest in its database, and reads each configuration into memory."""
_LAYER_TYPES = ("application/vnd.oci.image.layer.v1.tar", "application/vnd.docker.image.rootfs.diff.tar")
_REBUILD_HINT = "Build the image again without zstd compression, and push it with `fairlead images push`."


class _JsonObject(dict[str, Any]):
    """A JSON object that knows whether Go, which ignores the case of keys, could read other values."""

    def __init__(self, pairs: list[tuple[str, Any]]) -> None:
        super().__init__(pairs)
        self.is_ambiguous = len({key.casefold() for key, _ in pairs}) < len(pairs)


def check_metadata_sizes(manifest: Manifest) -> None:
    """Raise `Invalid` if an image's manifest or configuration is too large for a tenant."""
    if len(manifest.text.encode()) > MAX_MANIFEST_BYTES or manifest.config.size > MAX_CONFIG_BYTES:
        raise Invalid(
            "The image's manifest is larger than 64 KiB, or its configuration is larger than 1 MiB.",
            "Build the image with fewer labels and layers.",
        )


def check_trailer(layer_end: bytes) -> None:
    """Raise `Invalid` unless a layer is marked as private. Nodes let any image use an unmarked layer."""
    if layer_end != PRIVATE_LAYER_TRAILER:
        raise Invalid(
            "Each layer of a tenant's image must end with the trailer that marks the layer as private.",
            "Push the image with `fairlead images push`.",
        )


def check_layers(manifest: Manifest, config: bytes) -> None:
    """Raise `Invalid` unless the diff IDs in an image's configuration are the digests of its layers."""
    try:
        document = json.loads(manifest.text, object_pairs_hook=_JsonObject)
        settings = json.loads(config.decode(), object_pairs_hook=_JsonObject)
        objects = (document, document["config"], *document["layers"], settings, settings["rootfs"])
        is_valid = (
            settings["rootfs"]["diff_ids"] == [layer.digest for layer in manifest.layers]
            and all(layer["mediaType"] in _LAYER_TYPES for layer in document["layers"])
            and not any(item.is_ambiguous for item in objects)
        )
    except (ValueError, KeyError, TypeError, RecursionError):
        is_valid = False
    if not is_valid:
        raise Invalid(
            "A tenant's image must have uncompressed layers that match the diff IDs in its configuration.",
            _REBUILD_HINT,
        )
