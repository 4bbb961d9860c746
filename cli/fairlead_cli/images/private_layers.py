"""Adds the trailer by which nodes recognize the layers of a tenant's image."""

from __future__ import annotations

import json
from dataclasses import replace
from pathlib import Path

from fairlead_cli.images.archive import Blob, Image, add_blob, adopt_blob, encode_canonical_json
from fairlead_wire.errors import Invalid
from fairlead_wire.images.tenant_names import PRIVATE_LAYER_TRAILER


def mark_layers_private(image: Image, directory: Path) -> Image:
    """Return an image with the same files and other digests. Changes the blobs that were unpacked to `directory`."""
    if any(layer.is_zstd for layer in image.layers):
        raise Invalid("A tenant's image cannot have zstd layers.", "Build the image again without zstd compression.")
    # An image can have the same layer several times.
    marked = {layer: _append_trailer(layer, directory) for layer in dict.fromkeys(image.layers)}
    layers = tuple(marked[layer] for layer in image.layers)
    config = json.loads(b"".join(image.config.read_chunks()))
    config["rootfs"]["diff_ids"] = [f"sha256:{layer.digest}" for layer in layers]
    return replace(image, config=add_blob(directory, encode_canonical_json(config)), layers=layers)


def _append_trailer(layer: Blob, directory: Path) -> Blob:
    with layer.path.open("r+b") as stream:
        stream.seek(max(0, layer.size - len(PRIVATE_LAYER_TRAILER)))
        if stream.read() != PRIVATE_LAYER_TRAILER:
            stream.write(PRIVATE_LAYER_TRAILER)
    return adopt_blob(directory, layer.path)
