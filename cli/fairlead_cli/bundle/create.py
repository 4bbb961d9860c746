"""Creates a bundle: builds the images or takes them from the cache, and writes them to one file."""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping
from dataclasses import dataclass
from importlib.metadata import version
from pathlib import Path

from fairlead_cli.builder.builder import BuiltImage, ImageBuilder
from fairlead_cli.builder.kubernetes_releases import strip_release_suffix
from fairlead_cli.builder.locks import use_cache
from fairlead_cli.builder.provenance import Provenance
from fairlead_cli.bundle import atomic_output, kubernetes_release, tarball
from fairlead_cli.bundle.contents import (
    BundleContents,
    InputImage,
    InputProgram,
    MemberContent,
    assemble_bundle,
    get_content_size,
)
from fairlead_cli.bundle.document import BundleDocument, UpstreamSource
from fairlead_cli.bundle.layout import parse_blob_digest
from fairlead_cli.bundle.licenses import go_table
from fairlead_cli.bundle.licenses.parts import LicenseScanner
from fairlead_cli.images import archive, block_gzip
from fairlead_cli.images.archive import Image
from fairlead_cli.images.errors import ImageError
from fairlead_cli.images.progress import StepReporter
from fairlead_wire.errors import Invalid

MEGABYTE = 1_000_000
EXPECTED_COMPRESSION_RATIO = 3
URL_CREDENTIALS = re.compile(r"(?<=://)[^/]*@")


@dataclass(frozen=True)
class CreatedBundle:
    """The document, digest and file size in bytes of a bundle that was just written."""

    document: BundleDocument
    digest: str
    length: int


def create_bundle(
    builders: Mapping[str, ImageBuilder],
    kubernetes: str,
    out: Path,
    step: StepReporter,
    *,
    for_lab: bool = False,
    only: Collection[str] = (),
    compress: bool = True,
) -> CreatedBundle:
    """Build the images of a Kubernetes release with one builder for each platform, and write a bundle to `out`.

    Raises Invalid for an unsupported release, ImageError if an image cannot be built or pulled, and Refused if the disk
    is full. After an error or Ctrl-C, `out` is unchanged.
    """
    inputs: list[InputImage] = []
    programs: list[InputProgram] = []
    cache = next(iter(builders.values())).cache
    for builder in builders.values():  # before the first platform's long build
        builder.check_cross_build(
            kubernetes_release.list_kubernetes_release_recipes(kubernetes, builder.recipes, for_lab=for_lab, only=only)
        )
    with use_cache(cache), cache.create_scratch_dir() as scratch:
        for platform, builder in builders.items():
            built = builder.build(
                kubernetes_release.list_kubernetes_release_recipes(
                    kubernetes, builder.recipes, for_lab=for_lab, only=only
                )
            )
            inputs += [_require_platform(image, platform) for image in read_input_images(built.values(), scratch)]
            for name in kubernetes_release.list_programs(only):
                path = builder.build_binary(name, kubernetes)
                provenance = builder.get_program_provenance(name, kubernetes)
                programs.append(InputProgram(name, platform, path, provenance.origin, _list_sources(provenance)))
        bundle_contents = assemble_bundle(
            kubernetes, version("fairlead"), inputs, programs, LicenseScanner(go_table.load_license_table()), step
        )
        write_bundle(bundle_contents, out, step, compress=compress)
    return CreatedBundle(bundle_contents.document, bundle_contents.digest, out.stat().st_size)


def read_input_images(built: Iterable[BuiltImage], scratch: Path) -> Iterable[InputImage]:
    """Yield built images as blobs that point into their cached archives.

    Compressed archives are unpacked to `scratch`.
    """
    for built_image in built:
        [image] = archive.read_images_in_place(built_image.archive) or archive.unpack_images(
            built_image.archive, scratch
        )
        yield InputImage(
            strip_release_suffix(built_image.name),
            Image(image.config, image.layers, built_image.images),
            built_image.provenance.origin,
            _list_sources(built_image.provenance),
        )


def _list_sources(provenance: Provenance) -> tuple[UpstreamSource, ...]:
    """Return the upstream sources of an image or program, without the credentials that a mirror's URL can contain."""
    return tuple(
        UpstreamSource(location=URL_CREDENTIALS.sub("", source.location), digest=source.digest)
        for source in provenance.sources
    )


def _require_platform(image: InputImage, platform: str) -> InputImage:
    """Return the image, or raise ImageError if it is for another platform, as a single-platform upstream image is."""
    if image.platform != platform:
        raise ImageError(
            f"Image {image.image.names[0]} is for {image.platform}, but {platform} was requested.",
            "Build the images with --from source.",
        )
    return image


def write_bundle(bundle_contents: BundleContents, out: Path, step: StepReporter, *, compress: bool = True) -> None:
    """Write a bundle's file atomically. Raises Invalid if a blob no longer matches its digest."""
    size = bundle_contents.length
    step.update(f"writing {out.name}", done=0, total=size // MEGABYTE)
    chunks = _iter_tar_chunks(bundle_contents, lambda done: step.update(f"writing {out.name}", done // MEGABYTE))
    if compress:
        chunks = block_gzip.compress(chunks)
        size //= EXPECTED_COMPRESSION_RATIO
    with atomic_output.open_atomically(out, size) as stream:
        stream.writelines(chunks)


def _iter_tar_chunks(bundle_contents: BundleContents, on_progress: Callable[[int], None]) -> Iterator[bytes]:
    done = 0
    for name, content in bundle_contents.members.items():
        size = get_content_size(content)
        yield tarball.encode_header(name, size)
        yield from _iter_member_chunks(name, content)
        yield bytes(tarball.compute_padding(size))
        done += size
        on_progress(done)
    yield tarball.END_OF_ARCHIVE


def _iter_member_chunks(name: str, content: MemberContent) -> Iterator[bytes]:
    """Yield a member's content, and verify the digest if the content is a blob."""
    if isinstance(content, bytes):
        yield content
        return
    digest = hashlib.sha256()
    for chunk in content.read_chunks():
        digest.update(chunk)
        yield chunk
    if f"sha256:{digest.hexdigest()}" != parse_blob_digest(name):
        raise Invalid(
            f"{content.path} is corrupted: the content of {name} does not match its digest.",
            "Delete the file and try again.",
        )
