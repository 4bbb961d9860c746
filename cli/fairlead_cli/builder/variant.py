"""Decides, for one source and platform, which images are pulled and which programs are downloaded. No I/O.

A build uses one source. A fallback per image would silently mix in source builds, which omit some features.
"""

from __future__ import annotations

import platform
import sys
from dataclasses import dataclass
from typing import Literal

from fairlead_cli.builder.kubernetes_releases import strip_release_suffix
from fairlead_cli.builder.recipe import Download, GoBinary
from fairlead_cli.builder.recipe_catalog import RecipeCatalog
from fairlead_cli.images.errors import ImageError
from fairlead_wire.errors import Invalid
from fairlead_wire.images.platforms import SUPPORTED_PLATFORMS, get_architecture, normalize_platform
from fairlead_wire.images.references import normalize_reference

ImageSource = Literal["upstream", "source"]


def detect_architecture(machine: str | None = None) -> str:
    """Return Go's and Docker's name for this machine's architecture. Raises ImageError if it is not supported."""
    machine = machine or platform.machine()
    if normalize_platform(machine) not in SUPPORTED_PLATFORMS:
        raise ImageError(
            f"Cannot build images on unsupported architecture {machine}.", "Use an x86_64 or aarch64 machine."
        )
    return get_architecture(normalize_platform(machine))


def require_linux(system: str = sys.platform) -> None:
    """Raise ImageError on any system other than Linux, because builds run Linux programs."""
    if system != "linux":
        raise ImageError(
            f"Building images requires Linux, but this system is {system}.",
            "Run this command on a Linux machine or in a Linux virtual machine. Add `--platform` if the nodes have "
            "another architecture.",
        )


def parse_architecture(text: str) -> str:
    """Return the architecture for a `--platform` value, or this machine's for empty text. Raises Invalid."""
    if not text:
        return detect_architecture()
    if normalize_platform(text) not in SUPPORTED_PLATFORMS:
        raise Invalid(f"Platform {text} is not supported.", f"Use {' or '.join(SUPPORTED_PLATFORMS)}.")
    return get_architecture(normalize_platform(text))


@dataclass(frozen=True)
class BuildVariant:
    """One way to obtain all images: from upstream where possible or from source only, for one architecture."""

    recipes: RecipeCatalog
    source: ImageSource
    architecture: str

    def is_pulled(self, name: str) -> bool:
        """Return whether a recipe's image is upstream's own."""
        return self.source == "upstream" and self.recipes.recipes[name].upstream

    def get_pinned_digest(self, name: str) -> str:
        """Return the digest by which a recipe's upstream image is pulled, or "" if it is pulled by tag."""
        return self.recipes.digests.get(normalize_reference(self.recipes.recipes[name].images[0]), "")

    def find_download(self, binary: GoBinary) -> Download | None:
        """Return the released file that contains a program, with its final URL, or None if the program is compiled."""
        if self.source != "upstream":
            return None
        for download in self.recipes.downloads:
            if download.module == strip_release_suffix(binary.module) and binary.name in download.programs:
                release = binary.module.partition("@")[2] or self.recipes.release
                url = download.url.format(release=release, architecture=self.architecture)
                prefix = download.prefix.format(architecture=self.architecture)
                return download.model_copy(update={"url": url, "prefix": prefix})
        return None

    def list_downloads(self, name: str) -> list[Download]:
        """Return the released files that the build of a recipe needs, without duplicates."""
        downloads = map(self.find_download, self.recipes.recipes[name].binaries)
        return list({download.url: download for download in downloads if download}.values())

    def list_compiled_binaries(self, name: str) -> list[GoBinary]:
        """Return the programs that the build of a recipe compiles."""
        return [binary for binary in self.recipes.recipes[name].binaries if not self.find_download(binary)]

    def has_upstream_parts(self, name: str) -> bool:
        """Return whether a recipe's image or one of its base images contains anything pulled or downloaded."""
        base = self.recipes.recipes[name].base
        return self.is_pulled(name) or bool(self.list_downloads(name)) or bool(base and self.has_upstream_parts(base))
