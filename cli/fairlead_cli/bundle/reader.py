"""Reads a bundle's member list and documents without reading its layers."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import Any

from pydantic import ValidationError

from fairlead_cli.bundle import layout, selection, tarball
from fairlead_cli.bundle.document import BUNDLE_TYPE, BUNDLE_TYPE_PREFIX, BUNDLE_TYPE_V1, BundleDocument, ImageEntry
from fairlead_cli.images import archive, block_gzip
from fairlead_wire.errors import Invalid, Missing

MAX_DOCUMENT_BYTES = 64 << 20  # many times the size of a real document, and safe to hold in memory
MAX_PROGRAM_BYTES = 256 << 20
READABLE_TYPES = (BUNDLE_TYPE_V1, BUNDLE_TYPE)


class UnreadableDocument(ValueError):
    """A document in a bundle is missing or invalid. The message gives the reason."""


class Bundle:
    """Reads a bundle, the plain or compressed tar file with the images and programs for an installation.

    `read_error` explains why the file could not be read to its end, and is empty otherwise. `duplicates` lists the
    member names that occur more than once.
    """

    def __init__(self, path: Path) -> None:
        self.path = path
        self.read_error = ""
        self.members: dict[str, tarball.TarMember] = {}
        self.duplicates: list[str] = []
        self._index: block_gzip.BlockIndex | None = None
        try:
            self._index = block_gzip.read_index(path)
            size = self._index.size if self._index else path.stat().st_size
            with block_gzip.open_content(path, self._index) as stream:
                for member in tarball.walk_members(stream, size):
                    self.duplicates += [member.name] if member.name in self.members else []
                    self.members[member.name] = member
        except tarball.MalformedTar as error:
            self.read_error = str(error)
        except block_gzip.MalformedGzip as error:
            self.read_error = error.message

    def read_member(self, name: str, max_bytes: int = MAX_DOCUMENT_BYTES) -> bytes:
        """Return the content of a small member, verifying its digest if it is a blob. Raises UnreadableDocument."""
        if name not in self.members:
            raise UnreadableDocument(f"{name} is missing from the bundle.")
        member = self.members[name]
        if member.size > max_bytes:
            raise UnreadableDocument(f"{name} is too large for a metadata file ({member.size} bytes).")
        try:
            with block_gzip.open_content(self.path, self._index) as stream:
                stream.seek(member.offset)
                member_bytes = stream.read(member.size)
        except block_gzip.MalformedGzip as error:
            raise UnreadableDocument(error.message) from error
        expected_digest = layout.parse_blob_digest(name)
        if expected_digest and expected_digest != f"sha256:{hashlib.sha256(member_bytes).hexdigest()}":
            raise UnreadableDocument(f"{name} is corrupted.")
        return member_bytes

    def read_json(self, name: str) -> dict[str, Any]:
        """Parse a file in the bundle's tar that must be a JSON object. Raises UnreadableDocument."""
        try:
            value = json.loads(self.read_member(name))
        except UnreadableDocument:
            raise
        except (ValueError, RecursionError) as error:
            raise UnreadableDocument(f"{name} is not valid JSON.") from error
        if not isinstance(value, dict):
            raise UnreadableDocument(f"{name} is not a JSON object.")
        return value

    @cached_property
    def digest(self) -> str:
        """The digest of the artifact manifest, which identifies the bundle. Raises UnreadableDocument."""
        for descriptor in _filter_dicts(self.read_json(layout.INDEX).get("manifests")):
            artifact_type = str(descriptor.get("artifactType"))
            if artifact_type in READABLE_TYPES:
                return _require_digest(descriptor, layout.INDEX)
            if artifact_type.startswith(BUNDLE_TYPE_PREFIX):
                raise UnreadableDocument(
                    f"The bundle's format ({artifact_type}) requires a newer version of the Fairlead CLI."
                )
        raise UnreadableDocument(f"The bundle's {layout.INDEX} has no entry with media type {BUNDLE_TYPE}.")

    @cached_property
    def document_digest(self) -> str:
        """The digest of the bundle document. Raises UnreadableDocument."""
        name = layout.get_blob_path(self.digest)
        for descriptor in _filter_dicts(self.read_json(name).get("layers")):
            if descriptor.get("mediaType") in READABLE_TYPES:
                return _require_digest(descriptor, name)
        raise UnreadableDocument(f"Manifest {name} has no layer with media type {BUNDLE_TYPE}.")

    @cached_property
    def document(self) -> BundleDocument:
        """The bundle document. Raises UnreadableDocument."""
        name = layout.get_blob_path(self.document_digest)
        content = self.read_member(name)
        try:
            return BundleDocument.model_validate_json(content)
        except (ValidationError, RecursionError) as error:
            raise UnreadableDocument(f"{name} is not a valid bundle manifest.") from error

    def read_manifest(self, entry: ImageEntry) -> ManifestDescriptors:
        """Return the descriptors in an image's manifest. Raises UnreadableDocument."""
        name = layout.get_blob_path(entry.manifest)
        manifest = self.read_json(name)
        config = manifest.get("config")
        layers = _filter_dicts(manifest.get("layers"))
        if not isinstance(config, dict):
            raise UnreadableDocument(f"Image manifest {name} has no `config` field.")
        entries = [config, *layers]
        descriptors = tuple(
            OciDescriptor(_require_digest(raw, name), _require_size(raw, name), str(raw.get("mediaType")))
            for raw in entries
        )
        return ManifestDescriptors(descriptors[0], descriptors[1:])

    def get_blob(self, digest: str) -> archive.Blob:
        """Return a blob that points into the bundle's file. Raises UnreadableDocument if it is missing."""
        member = self.members.get(layout.get_blob_path(digest))
        if member is None:
            raise UnreadableDocument(f"{layout.get_blob_path(digest)} is missing from the bundle.")
        return archive.Blob(digest.removeprefix("sha256:"), self.path, member.size, member.offset, self._index)

    def read_program(self, name: str, platform: str) -> bytes:
        """Return a program such as kubectl, or nothing if the bundle does not have it. Raises Invalid."""
        entry = next((item for item in self.document.programs if (item.name, item.platform) == (name, platform)), None)
        try:
            return self.read_member(layout.get_blob_path(entry.digest), MAX_PROGRAM_BYTES) if entry else b""
        except UnreadableDocument as error:
            raise Invalid(f"{self.path} is not a valid bundle: {error}", tarball.ADVICE) from error

    def get_image(self, entry: ImageEntry) -> archive.Image:
        """Return an image whose blobs point into the bundle's file. Raises UnreadableDocument."""
        manifest = self.read_manifest(entry)
        layers = tuple(self.get_blob(layer.digest) for layer in manifest.layers)
        return archive.Image(self.get_blob(manifest.config.digest), layers, entry.references)


@dataclass(frozen=True)
class OciDescriptor:
    """The digest, size in bytes and media type of a blob that a manifest refers to."""

    digest: str
    size: int
    media_type: str


@dataclass(frozen=True)
class ManifestDescriptors:
    """The descriptors of the configuration and the layers in an image's manifest."""

    config: OciDescriptor
    layers: tuple[OciDescriptor, ...]


def open_bundle(path: Path) -> Bundle:
    """Open a bundle and check that its document is readable, without verifying the layers.

    Raises Missing or Invalid.
    """
    if not path.is_file():
        raise Missing(
            f"Bundle file {path} not found.",
            "Check the path, or run `fairlead images bundle create` to create a bundle.",
        )
    bundle = Bundle(path)
    try:
        if bundle.read_error:
            raise UnreadableDocument(bundle.read_error)
        _ = bundle.document
    except UnreadableDocument as error:
        raise Invalid(f"{path} is not a valid bundle: {error}", tarball.ADVICE) from error
    return bundle


def select_images(bundle: Bundle, queries: Sequence[str]) -> list[ImageEntry]:
    """Return this machine's images with these recipe names or references, or all if none are given. Raises Missing."""
    platform = selection.get_local_platform()
    selection.require_platform(bundle.document, platform, "this machine")
    return selection.filter_images(bundle.document, queries, [platform])


def _filter_dicts(value: Any) -> list[dict[str, Any]]:
    """Return the dicts in a JSON list, or an empty list if the value is not a list."""
    return [item for item in value if isinstance(item, dict)] if isinstance(value, list) else []


def _require_digest(descriptor: dict[str, Any], source_name: str) -> str:
    """Return the digest of an OCI descriptor. Raises UnreadableDocument if it is malformed."""
    value = descriptor.get("digest")
    if not isinstance(value, str) or not layout.parse_blob_digest(layout.get_blob_path(value)) or ":" not in value:
        raise UnreadableDocument(f"{source_name} contains an invalid digest.")
    return value


def _require_size(descriptor: dict[str, Any], source_name: str) -> int:
    """Return the size of an OCI descriptor. Raises UnreadableDocument if it is missing or negative."""
    value = descriptor.get("size")
    if not isinstance(value, int) or value < 0:
        raise UnreadableDocument(f"{source_name} contains a descriptor with a missing or invalid size.")
    return value
