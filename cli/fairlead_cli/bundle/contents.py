"""Assembles the members of a bundle from its images and programs. Layers are read only to find licenses."""

from __future__ import annotations

import hashlib
import json
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from functools import cached_property
from pathlib import Path
from typing import TypeVar

from fairlead_cli.bundle import cyclonedx, layout, oci_documents, tarball
from fairlead_cli.bundle.document import BundleDocument, ImageEntry, Origin, ProgramEntry, SbomFile, UpstreamSource
from fairlead_cli.bundle.licenses import go_info
from fairlead_cli.bundle.licenses.parts import LicenseScanner, sort_packages
from fairlead_cli.bundle.oci_documents import EMPTY_CONFIG, compute_digest
from fairlead_cli.bundle.projects import get_project
from fairlead_cli.images import archive
from fairlead_cli.images.archive import Blob, Image
from fairlead_cli.images.progress import StepReporter
from fairlead_wire.errors import Invalid

MemberContent = bytes | Blob
EntryT = TypeVar("EntryT", ImageEntry, ProgramEntry)


@dataclass(frozen=True)
class InputImage:
    """An image to add to a bundle, with the name of its recipe and its origin."""

    name: str
    image: Image
    origin: Origin = "built"
    sources: tuple[UpstreamSource, ...] = ()

    @cached_property
    def platform(self) -> str:
        """The platform in the image's configuration, such as "linux/amd64"."""
        config = json.loads(_read_blob(self.image.config))
        return f"{config.get('os')}/{config.get('architecture')}"


@dataclass(frozen=True)
class InputProgram:
    """A standalone program to add to a bundle, with its origin."""

    name: str
    platform: str
    path: Path
    origin: Origin = "built"
    sources: tuple[UpstreamSource, ...] = ()


@dataclass(frozen=True)
class BundleContents:
    """A bundle before it is written: its document, its digest, and its tar members in order."""

    document: BundleDocument
    digest: str
    members: Mapping[str, MemberContent]

    @property
    def length(self) -> int:
        """The size of the uncompressed bundle in bytes."""
        return tarball.compute_tar_size({name: get_content_size(content) for name, content in self.members.items()})


def get_content_size(content: MemberContent) -> int:
    """Return the size in bytes of a file in a bundle's tar, given as bytes or as a blob."""
    return len(content) if isinstance(content, bytes) else content.size


def assemble_bundle(
    release: str,
    fairlead_version: str,
    inputs: Sequence[InputImage],
    programs: Sequence[InputProgram],
    scanner: LicenseScanner,
    step: StepReporter,
) -> BundleContents:
    """Assemble the contents of a bundle. The order of the inputs does not matter.

    Raises Invalid unless every image is present for every platform.
    """
    inputs = sorted(inputs, key=lambda source: (source.name, source.platform))
    programs = sorted(programs, key=lambda program: (program.name, program.platform))
    platforms = _list_platforms(inputs)
    manifests = [archive.encode_canonical_json(archive.build_manifest(source.image)) for source in inputs]
    sboms: list[bytes] = []

    def attach_sbom(entry: EntryT) -> EntryT:
        sboms.append(cyclonedx.encode_entry_sbom(entry, release, fairlead_version))
        return entry.model_copy(update={"sbom": SbomFile(digest=compute_digest(sboms[-1]), size=len(sboms[-1]))})

    entries = []
    for number, (source, manifest) in enumerate(zip(inputs, manifests, strict=True)):
        step.update(f"scanning packages in {source.name}", done=number, total=len(inputs))
        entries.append(attach_sbom(_build_image_entry(source, compute_digest(manifest), scanner)))
    files = {program: _hash_file_as_blob(program.path) for program in programs}
    document = BundleDocument(
        release=release,
        platforms=platforms,
        fairlead=fairlead_version,
        size=_sum_unique_blob_sizes(inputs),
        images=tuple(entries),
        programs=tuple(attach_sbom(_build_program_entry(program, blob, scanner)) for program, blob in files.items()),
    )
    return _arrange_members(document, manifests, sboms, inputs, files.values())


def _arrange_members(
    document: BundleDocument,
    manifests: Sequence[bytes],
    sboms: Sequence[bytes],
    inputs: Sequence[InputImage],
    programs: Iterable[Blob],
) -> BundleContents:
    """Generate the OCI documents of a bundle and put all members in their canonical order."""
    content = document.to_bytes()
    sizes = {compute_digest(manifest): len(manifest) for manifest in manifests}
    artifact = oci_documents.encode_artifact_manifest(document, compute_digest(content), len(content))
    index = oci_documents.encode_index(document, compute_digest(artifact), len(artifact), sizes)
    image_indexes = oci_documents.encode_image_indexes(document, sizes).values()
    small: dict[str, MemberContent] = {
        compute_digest(item): item for item in (artifact, content, EMPTY_CONFIG, *image_indexes, *manifests, *sboms)
    }
    small |= {_format_oci_digest(item.image.config): item.image.config for item in inputs}
    large: dict[str, MemberContent] = {_format_oci_digest(blob): blob for blob in (*_list_layers(inputs), *programs)}
    by_name: dict[str, MemberContent] = {layout.LAYOUT: layout.LAYOUT_CONTENT, layout.INDEX: index}
    by_name |= {layout.get_blob_path(digest): item for digest, item in (large | small).items()}
    order = layout.order_members(small, large)
    return BundleContents(document, compute_digest(artifact), {name: by_name[name] for name in order})


def _build_image_entry(source: InputImage, manifest: str, scanner: LicenseScanner) -> ImageEntry:
    """Build an image's entry for the bundle document, including the packages in its layers."""
    image = source.image
    return ImageEntry(
        name=source.name,
        platform=source.platform,
        references=image.names,
        manifest=manifest,
        id=_format_oci_digest(image.config),
        size=image.config.size + sum(layer.size for layer in image.layers),
        project=get_project(source.name),
        parts=scanner.list_image_packages(image.layers),
        distribution=scanner.find_distribution(image.layers),
        origin=source.origin,
        sources=source.sources,
    )


def _build_program_entry(program: InputProgram, blob: Blob, scanner: LicenseScanner) -> ProgramEntry:
    """Build a program's entry for the bundle document, including the Go modules in it."""
    with blob.path.open("rb") as stream:
        info = go_info.read_build_info(stream)
    return ProgramEntry(
        name=program.name,
        platform=program.platform,
        digest=_format_oci_digest(blob),
        size=blob.size,
        project=get_project(program.name),
        parts=sort_packages(scanner.list_go_packages([info] if info else [])),
        origin=program.origin,
        sources=program.sources,
    )


def _list_platforms(inputs: Sequence[InputImage]) -> tuple[str, ...]:
    """Return the sorted platforms of the sorted images. Raises Invalid unless each image has each platform once."""
    platforms = sorted({source.platform for source in inputs})
    for name in dict.fromkeys(source.name for source in inputs):
        present = [source.platform for source in inputs if source.name == name]
        if present != platforms:
            raise Invalid(
                f"A bundle needs each image once for each of its platforms ({', '.join(platforms)}), but {name} is "
                f"built for {', '.join(present)}.",
                "Run the command again with --refresh.",
            )
    return tuple(platforms)


def _sum_unique_blob_sizes(inputs: Iterable[InputImage]) -> int:
    """Return the total bytes of the images' configurations and layers, counting shared ones once."""
    blobs = {blob.digest: blob.size for source in inputs for blob in (source.image.config, *source.image.layers)}
    return sum(blobs.values())


def _list_layers(inputs: Iterable[InputImage]) -> list[Blob]:
    """Return the layer blobs of all images that go into a bundle, including duplicates."""
    return [layer for source in inputs for layer in source.image.layers]


def _hash_file_as_blob(path: Path) -> Blob:
    """Compute a file's SHA-256 and return a blob that covers the whole file."""
    with path.open("rb") as stream:
        digest = hashlib.file_digest(stream, "sha256").hexdigest()
    return Blob(digest, path, path.stat().st_size)


def _read_blob(blob: Blob) -> bytes:
    """Return the content of a blob from its byte range in a file."""
    with blob.open() as stream:
        return stream.read(blob.size)


def _format_oci_digest(blob: Blob) -> str:
    """Return a blob's digest in OCI format ("sha256:…")."""
    return f"sha256:{blob.digest}"
