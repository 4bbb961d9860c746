"""Verifies a bundle: recomputes every digest, follows every reference, and rejects unreferenced members.

`find_problems` returns one message for each problem. It detects a single changed byte anywhere in the file.
"""

from __future__ import annotations

import hashlib
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path
from typing import Any

from fairlead_cli.bundle import layout, oci_documents
from fairlead_cli.bundle.document import ImageEntry
from fairlead_cli.bundle.oci_documents import EMPTY_DIGEST, compute_digest
from fairlead_cli.bundle.reader import Bundle, ManifestDescriptors, UnreadableDocument
from fairlead_cli.images.archive import CONFIG_TYPE, LAYER_TYPE, Blob
from fairlead_cli.images.block_gzip import MAX_THREADS, MalformedGzip
from fairlead_cli.images.progress import StepReporter

MEGABYTE = 1_000_000


def find_problems(path: Path, step: StepReporter) -> list[str]:
    """Return all problems of a bundle, or an empty list if it is valid.

    Reads the whole file once and may raise OSError.
    """
    bundle = Bundle(path)
    messages = [bundle.read_error] if bundle.read_error else []
    messages += [f"{name} appears more than once in the bundle." for name in bundle.duplicates]
    try:
        messages += _find_corrupted_blobs(bundle, step)
    except MalformedGzip as error:
        messages.append(error.message)
    is_intact = not messages
    messages += _ReferenceChecker(bundle, is_intact).find_problems()
    return list(dict.fromkeys(messages))


def compute_blob_digest(blob: Blob) -> str:
    """Compute the digest ("sha256:…") of a blob's actual content."""
    digest = hashlib.sha256()
    for chunk in blob.read_chunks():
        digest.update(chunk)
    return f"sha256:{digest.hexdigest()}"


def _find_corrupted_blobs(bundle: Bundle, step: StepReporter) -> Iterator[str]:
    """Yield a message for each blob in a bundle whose content does not match the digest in its path."""
    total = sum(member.size for member in bundle.members.values()) // MEGABYTE
    done = 0
    blobs = [bundle.get_blob(digest) for digest in map(layout.parse_blob_digest, bundle.members) if digest]
    pool = ThreadPoolExecutor(MAX_THREADS)
    try:
        for blob, actual in zip(blobs, pool.map(compute_blob_digest, blobs), strict=True):
            done += blob.size
            step.update(f"verifying {blob.digest[:12]}", done=done // MEGABYTE, total=total)
            if actual != f"sha256:{blob.digest}":
                yield f"{layout.get_blob_path(blob.digest)} is corrupted: its actual digest is {actual}."
    finally:
        pool.shutdown(cancel_futures=True)


class _ReferenceChecker:
    """Follows every reference in a bundle, starting at index.json, and collects the problems."""

    def __init__(self, bundle: Bundle, is_intact: bool) -> None:
        self._bundle = bundle
        self._is_intact = is_intact  # the file was readable to its end and every blob matches its digest
        self._problems: list[str] = []
        self._document_digests: set[str] = set()
        self._payload_digests: set[str] = set()
        self._image_blob_sizes: dict[str, int] = {}  # of configurations and layers, by digest

    def find_problems(self) -> list[str]:
        """Run all checks and return the problems."""
        try:
            self._check_layout_file()
            self._check_references()
        except UnreadableDocument as error:
            self._problems.append(str(error))
            return self._problems
        self._check_member_list()
        return self._problems

    def _check_layout_file(self) -> None:
        """Record a problem if the `oci-layout` file has unexpected content."""
        if self._bundle.members.get(layout.LAYOUT) and self._bundle.read_member(layout.LAYOUT) != layout.LAYOUT_CONTENT:
            self._problems.append(f"{layout.LAYOUT} is corrupted.")

    def _check_references(self) -> None:
        """Check every blob that the bundle document refers to, and the documents that are derived from it."""
        bundle = self._bundle
        document = bundle.document
        self._check_reference(bundle.digest, layout.INDEX, self._document_digests)
        self._check_reference(bundle.document_digest, layout.get_blob_path(bundle.digest), self._document_digests)
        self._check_reference(EMPTY_DIGEST, layout.get_blob_path(bundle.digest), self._document_digests)
        for program in document.programs:
            self._check_reference(program.digest, f"program {program.name}", self._payload_digests, program.size)
        for entry in document.images:
            self._check_image(entry)
        for owner in document.entries:
            if owner.sbom:
                self._check_reference(
                    owner.sbom.digest, f"the SBOM of {owner.name}", self._document_digests, owner.sbom.size
                )
        self._check_derived_documents()

    def _check_reference(self, digest: str, referrer: str, digests: set[str], size: int | None = None) -> None:
        """Add a referenced digest to `digests`, and check that the blob exists and has the expected size."""
        digests.add(digest)
        name = layout.get_blob_path(digest)
        member = self._bundle.members.get(name)
        if member is None:
            if not self._bundle.read_error:  # otherwise it may be in the unreadable part
                self._problems.append(f"{name} is missing from the bundle (referenced by {referrer}).")
        elif size is not None and member.size != size:
            self._problems.append(f"{name} is {member.size} bytes, but {referrer} expects {size}.")

    def _check_image(self, entry: ImageEntry) -> None:
        """Check that an image's manifest, configuration and layers exist and match its entry in the bundle document."""
        referrer = f"image {entry.name}"
        self._check_reference(entry.manifest, referrer, self._document_digests)
        if layout.get_blob_path(entry.manifest) not in self._bundle.members:
            return
        try:
            manifest = self._bundle.read_manifest(entry)
        except UnreadableDocument as error:
            self._problems.append(str(error))
            return
        self._check_reference(manifest.config.digest, referrer, self._document_digests, manifest.config.size)
        for layer in manifest.layers:
            self._check_reference(layer.digest, referrer, self._payload_digests, layer.size)
        self._image_blob_sizes |= {blob.digest: blob.size for blob in (manifest.config, *manifest.layers)}
        self._problems += _compare_entry_with_manifest(entry, manifest)
        if layout.get_blob_path(manifest.config.digest) in self._bundle.members:
            self._check_image_config(entry, manifest)

    def _check_image_config(self, entry: ImageEntry, manifest: ManifestDescriptors) -> None:
        """Check that an image's configuration matches its entry's platform and the manifest's layers."""
        name = layout.get_blob_path(manifest.config.digest)
        try:
            config = self._bundle.read_json(name)
        except UnreadableDocument as error:
            self._problems.append(str(error))
            return
        platform = f"{config.get('os')}/{config.get('architecture')}"
        if platform != entry.platform:
            self._problems.append(
                f"Image {entry.name} is built for {platform}, but the bundle manifest specifies {entry.platform}."
            )
        if _get_diff_ids(config) != [layer.digest for layer in manifest.layers]:
            self._problems.append(f"The layers of image {entry.name} do not match its configuration.")

    def _check_derived_documents(self) -> None:
        """Check that the artifact manifest, index.json and the total size match the bundle document."""
        bundle = self._bundle
        document = self._bundle.document
        members = bundle.members
        manifests = {entry.manifest: members.get(layout.get_blob_path(entry.manifest)) for entry in document.images}
        document_member = members[layout.get_blob_path(bundle.document_digest)]
        artifact = oci_documents.encode_artifact_manifest(document, bundle.document_digest, document_member.size)
        if bundle.read_member(layout.get_blob_path(bundle.digest)) != artifact:
            self._problems.append(
                "The bundle's OCI artifact manifest does not match the bundle manifest (the list of its images)."
            )
        sizes = {digest: member.size for digest, member in manifests.items() if member}
        if len(sizes) == len(manifests):
            for content in oci_documents.encode_image_indexes(document, sizes).values():
                self._check_reference(compute_digest(content), layout.INDEX, self._document_digests)
            index = oci_documents.encode_index(
                document, bundle.digest, members[layout.get_blob_path(bundle.digest)].size, sizes
            )
            if bundle.read_member(layout.INDEX) != index:
                self._problems.append(f"{layout.INDEX} does not match the bundle manifest.")
        size = sum(self._image_blob_sizes.values())
        if self._is_intact and not self._problems and size != document.size:
            self._problems.append(
                f"The bundle manifest specifies {document.size} bytes, but the images total {size} bytes."
            )

    def _check_member_list(self) -> None:
        """Check the list of the bundle's members.

        The layout files must exist, every member must be referenced, and the order must be canonical.
        """
        expected = layout.order_members(self._document_digests, self._payload_digests)
        if not self._bundle.read_error:
            present = self._bundle.members
            self._problems += [f"{name} is missing from the bundle." for name in expected[:2] if name not in present]
            self._problems += [
                f"Unexpected file {name}: nothing in the bundle references it."
                for name in sorted(set(present) - set(expected))
            ]
        if self._is_intact and not self._problems and list(self._bundle.members) != expected:
            self._problems.append(
                "The blobs in the bundle are out of order. The file may have been repacked after `fairlead "
                "images bundle create` wrote it."
            )


def _compare_entry_with_manifest(entry: ImageEntry, manifest: ManifestDescriptors) -> Iterator[str]:
    """Yield the differences between an image's entry in the bundle document and its manifest."""
    if entry.id != manifest.config.digest:
        yield f"Image {entry.name} has ID {manifest.config.digest}, but the bundle manifest specifies {entry.id}."
    size = manifest.config.size + sum(layer.size for layer in manifest.layers)
    if size != entry.size:
        yield f"Image {entry.name} is {size} bytes, but the bundle manifest specifies {entry.size}."
    if manifest.config.media_type != CONFIG_TYPE or any(layer.media_type != LAYER_TYPE for layer in manifest.layers):
        yield f"Image {entry.name} has a layer or configuration with an unsupported media type."


def _get_diff_ids(config: dict[str, Any]) -> list[Any]:
    """Return the layer digests in an image's configuration, or an empty list if they are malformed."""
    rootfs = config.get("rootfs")
    diff_ids = rootfs.get("diff_ids") if isinstance(rootfs, dict) else None
    return diff_ids if isinstance(diff_ids, list) else []
