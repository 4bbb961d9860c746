"""Builds small images and bundles whose layers contain a few files."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from pathlib import Path

from fairlead_cli.builder import layers
from fairlead_cli.bundle import create
from fairlead_cli.bundle.contents import BundleContents, InputImage, InputProgram, assemble_bundle
from fairlead_cli.bundle.licenses.parts import LicenseScanner
from fairlead_cli.images import archive
from fairlead_cli.images.progress import StepReporter, ignore_progress

BASE: Mapping[str, bytes] = {"/etc/base": b"what both have\n" * 40}
GO_LICENSES = {"example.com/tool": "MIT"}


def build_silent_step() -> StepReporter:
    """Build a progress step that prints nothing."""
    return StepReporter("bundle", ignore_progress, time.monotonic)


def build_image(
    directory: Path, name: str, *contents: Mapping[str, bytes], architecture: str = "amd64", key: str = ""
) -> InputImage:
    """Build an image with one layer for each mapping of files, lowest first. `key` is its build cache key."""
    directory.mkdir(parents=True, exist_ok=True)
    blobs = tuple(build_layer(directory, files) for files in contents)
    labels = {"Labels": {archive.KEY_LABEL: key}} if key else {}
    document = archive.build_image_config({"Entrypoint": ["/tool"], **labels}, blobs, architecture, "a test")
    config = archive.add_blob(directory, archive.encode_canonical_json(document))
    return InputImage(name, archive.Image(config, blobs, (f"example.com/{name}:1",)))


def build_layer(directory: Path, files: Mapping[str, bytes]) -> archive.Blob:
    """Build a layer. Files in a `bin` directory are executable."""
    out = directory / "layer"
    entries = {path: layers.LayerFile(content, 0o755 if "/bin/" in path else 0o644) for path, content in files.items()}
    layers.write_layer(entries, out)
    return archive.adopt_blob(directory, out)


def build_two_images(directory: Path, architecture: str = "amd64") -> list[InputImage]:
    """Build two images that share a base layer."""
    return [
        build_image(directory, "one", BASE, {"/one": b"1" * 700}, architecture=architecture),
        build_image(directory, "two", BASE, {"/two": b"2" * 512}, architecture=architecture),
    ]


def build_bundle_contents(images: Sequence[InputImage], programs: Mapping[str, Path] | None = None) -> BundleContents:
    """Build the contents of a bundle without writing it."""
    files = [InputProgram(name, images[0].platform, path) for name, path in (programs or {}).items()]
    return assemble_bundle("v0.0.1", "0.1.0", images, files, LicenseScanner(GO_LICENSES), build_silent_step())


def write_bundle(directory: Path, name: str = "bundle.tar", architectures: Sequence[str] = ("amd64",)) -> Path:
    """Write a bundle of the two sample images for each architecture and return its path."""
    images = [image for architecture in architectures for image in build_two_images(directory / "blobs", architecture)]
    return write_images(images, directory / name)


def write_images(images: Sequence[InputImage], out: Path) -> Path:
    """Write a bundle of these images and return its path."""
    create.write_bundle(build_bundle_contents(images), out, build_silent_step())
    return out
