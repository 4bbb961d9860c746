"""Reads the list of installed Debian packages from an image's layers, without unpacking them."""

from __future__ import annotations

import tarfile
from collections.abc import Sequence
from functools import lru_cache
from pathlib import Path

from fairlead_wire.errors import Invalid
from fairlead_wire.images.debian_packages import DPKG_STATUS, DebianPackage, parse_packages

MAX_STATUS_BYTES = 2 << 20  # about 15 times the size in Fairlead's images
MAX_LAYER_FILES = 100_000
CACHED_LAYERS = 256


def read_debian_packages(layers: Sequence[Path]) -> tuple[DebianPackage, ...]:
    """Return the packages in the highest layer that has a dpkg status file. `layers` starts with the base layer.

    Blocks, and raises `OSError` or `Invalid`.
    """
    for path in reversed(layers):
        if (packages := _read_layer_packages(path)) is not None:
            return packages
    return ()


@lru_cache(CACHED_LAYERS)  # a blob's path contains its digest, so an entry is never outdated
def _read_layer_packages(path: Path) -> tuple[DebianPackage, ...] | None:
    """Return the packages in an uncompressed layer's dpkg status file, or None if the layer has no such file."""
    try:
        with tarfile.open(path, mode="r:") as tar:
            for count, member in enumerate(tar):
                if count >= MAX_LAYER_FILES:
                    raise tarfile.ReadError(f"more than {MAX_LAYER_FILES} files")
                if member.isreg() and member.name.removeprefix("./").lstrip("/") == DPKG_STATUS:
                    return tuple(parse_packages(_read_status(tar, member)))
    except tarfile.TarError as error:
        raise Invalid(
            f"Cannot read the Debian packages in image layer sha256:{path.parent.name}: {error}.",
            "Run `fairlead images bundle import FILE` with a new bundle, and apply the cluster's spec.",
        ) from error
    return None


def _read_status(tar: tarfile.TarFile, member: tarfile.TarInfo) -> str:
    if member.size > MAX_STATUS_BYTES:
        raise tarfile.ReadError(f"/{DPKG_STATUS} is larger than {MAX_STATUS_BYTES} bytes")
    stream = tar.extractfile(member)
    assert stream is not None  # called only for regular files
    return stream.read().decode("utf-8", "replace")
