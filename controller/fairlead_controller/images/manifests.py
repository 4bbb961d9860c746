"""Parses and validates image manifests. No I/O.

Supports OCI image manifests (github.com/opencontainers/image-spec v1.1.0, manifest.md) and Docker's version 2, schema
2.
"""

from __future__ import annotations

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from hashlib import sha256
from typing import Any

from fairlead_controller.images.image_config import ImageConfig
from fairlead_controller.model.fleet_image import FleetImage
from fairlead_wire.errors import Invalid, Problem
from fairlead_wire.images.layout import is_digest

# The registry's own limit (registry/handlers/manifests.go, maxManifestBodySize).
MAX_MANIFEST_BYTES = 4 * 1024 * 1024
OCI_MANIFEST_TYPE = "application/vnd.oci.image.manifest.v1+json"
DOCKER_MANIFEST_TYPE = "application/vnd.docker.distribution.manifest.v2+json"
# The config media type that distinguishes an image from other artifacts, by manifest media type.
CONFIG_TYPES = {
    OCI_MANIFEST_TYPE: "application/vnd.oci.image.config.v1+json",
    DOCKER_MANIFEST_TYPE: "application/vnd.docker.container.image.v1+json",
}
OCI_INDEX_TYPE = "application/vnd.oci.image.index.v1+json"
INDEX_TYPES = (OCI_INDEX_TYPE, "application/vnd.docker.distribution.manifest.list.v2+json")
MANIFEST_HINT = "Send a single-platform image manifest in OCI or Docker V2 Schema 2 format."


@dataclass(frozen=True)
class BlobDescriptor:
    """A manifest's reference to a blob: its digest ("sha256:…") and its size in bytes."""

    digest: str
    size: int


@dataclass(frozen=True)
class Manifest:
    """A parsed image manifest: its own digest, its config blob and its layers, base layer first."""

    digest: str
    config: BlobDescriptor
    layers: tuple[BlobDescriptor, ...]
    text: str

    @property
    def blobs(self) -> tuple[BlobDescriptor, ...]:
        """The config and layer blobs, without duplicates."""
        return tuple({blob.digest: blob for blob in (self.config, *self.layers)}.values())


def compute_digest(content: bytes) -> str:
    """Return the "sha256:…" digest of the content."""
    return f"sha256:{sha256(content).hexdigest()}"


def parse_manifest(content: bytes) -> Manifest:
    """Parse the manifest of a single-platform image. Raises `Invalid` with all problems found."""
    document = _parse_json_object(content)
    media_type = str(document.get("mediaType", OCI_MANIFEST_TYPE))
    if media_type in INDEX_TYPES or "manifests" in document:
        raise Invalid(
            "Multi-platform image indexes (manifest lists) cannot be uploaded.",
            "Send the single-platform manifest of each platform under the same reference.",
        )
    config = document.get("config")
    layers = document.get("layers")
    problems = list(_find_manifest_problems(document, media_type, config, layers))
    if problems:
        raise Invalid("The image manifest is invalid.", MANIFEST_HINT, problems)
    assert isinstance(config, dict)
    assert isinstance(layers, list)
    return Manifest(
        compute_digest(content), _parse_descriptor(config), tuple(map(_parse_descriptor, layers)), content.decode()
    )


def build_fleet_image(reference: str, manifest: Manifest, put_at: float, config: ImageConfig) -> FleetImage:
    """Return the image record for a manifest and reference. `put_at` is the Unix time of the push."""
    return FleetImage(
        reference,
        manifest.digest,
        manifest.config.digest,
        {blob.digest: blob.size for blob in manifest.blobs},
        put_at,
        config.platform,
        config.labels,
        manifest.text,
    )


def _parse_json_object(content: bytes) -> dict[str, Any]:
    """Parse a manifest as a JSON object. Raises `Invalid` if it is too large or is not an object."""
    if len(content) > MAX_MANIFEST_BYTES:
        raise Invalid(
            f"The image manifest is too large: {len(content)} bytes (limit: {MAX_MANIFEST_BYTES}).", MANIFEST_HINT
        )
    try:
        document = json.loads(content.decode(), parse_constant=_reject_json_constant)
    except (ValueError, RecursionError):
        raise Invalid("The image manifest is not valid JSON.", MANIFEST_HINT) from None
    if not isinstance(document, dict):
        raise Invalid("The image manifest is not a JSON object.", MANIFEST_HINT)
    return document


def _reject_json_constant(constant: str) -> None:
    """Reject NaN and Infinity, which Python's parser accepts but JSON does not allow."""
    raise ValueError(constant)


def _find_manifest_problems(document: dict[str, Any], media_type: str, config: Any, layers: Any) -> Iterator[Problem]:
    if not (isinstance(document.get("schemaVersion"), int) and document["schemaVersion"] == 2):
        yield Problem("schemaVersion", "must be 2")
    if media_type not in CONFIG_TYPES:
        yield Problem("mediaType", f"must be {' or '.join(CONFIG_TYPES)}")
    yield from _find_descriptor_problems(config, "config")
    if isinstance(config, dict) and media_type in CONFIG_TYPES and config.get("mediaType") != CONFIG_TYPES[media_type]:
        yield Problem("config.mediaType", f"must be {CONFIG_TYPES[media_type]}")
    if not isinstance(layers, list):
        yield Problem("layers", "must be a list")
    for number, layer in enumerate(layers if isinstance(layers, list) else ()):
        yield from _find_descriptor_problems(layer, f"layers[{number}]")
    yield from _find_size_conflicts([config, *(layers if isinstance(layers, list) else ())])


def _find_descriptor_problems(descriptor: Any, field_path: str) -> Iterator[Problem]:
    """Yield the problems of one blob descriptor in a manifest."""
    if not isinstance(descriptor, dict):
        yield Problem(field_path, "must be an object with digest and size")
        return
    digest = descriptor.get("digest")
    size = descriptor.get("size")
    if not (isinstance(digest, str) and is_digest(digest)):
        yield Problem(f"{field_path}.digest", "must be sha256: followed by 64 hexadecimal digits")
    if not isinstance(size, int) or isinstance(size, bool) or not 0 <= size < 2**63:
        yield Problem(f"{field_path}.size", "must be a number of bytes")
    if descriptor.get("urls"):
        yield Problem(f"{field_path}.urls", "must not be set: the fleet's registry does not support external blobs")


def _find_size_conflicts(descriptors: Sequence[Any]) -> Iterator[Problem]:
    """Yield a problem for each digest that the manifest lists with different sizes."""
    sizes: dict[Any, Any] = {}
    for descriptor in descriptors:
        digest, size = (
            (descriptor.get("digest"), descriptor.get("size")) if isinstance(descriptor, dict) else (None, None)
        )
        if isinstance(digest, str) and sizes.setdefault(digest, size) != size:
            yield Problem("layers", f"{digest} is listed with different sizes")


def _parse_descriptor(descriptor: dict[str, Any]) -> BlobDescriptor:
    return BlobDescriptor(descriptor["digest"], descriptor["size"])
