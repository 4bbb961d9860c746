"""Parses the manifests and indexes of registries, in the OCI format and in Docker's. No I/O."""

from __future__ import annotations

from pydantic import BaseModel, Field, ValidationError

from fairlead_cli.builder.bounded_download import DownloadFailed
from fairlead_cli.images import archive

MEDIA_TYPES = (
    archive.INDEX_TYPE,
    archive.MANIFEST_TYPE,
    "application/vnd.docker.distribution.manifest.list.v2+json",
    "application/vnd.docker.distribution.manifest.v2+json",
)
BASELINE_VARIANTS = ("", "v1", "v8")
"""The variants of amd64 and arm64 that every CPU of the architecture runs."""


class Platform(BaseModel):
    """The platform of an index's entry. Attestations have the platform unknown/unknown."""

    os: str = ""
    architecture: str = ""
    variant: str = ""


class Descriptor(BaseModel):
    """A reference to a manifest or blob."""

    digest: str = Field(pattern=r"^sha256:[0-9a-f]{64}$")
    size: int = Field(ge=0)
    platform: Platform = Platform()


class Manifest(BaseModel):
    """An image's manifest, which has `config` and `layers`, or an index, which has `manifests`."""

    config: Descriptor | None = None
    layers: tuple[Descriptor, ...] = ()
    manifests: tuple[Descriptor, ...] = ()

    def select_platform(self, architecture: str) -> Descriptor:
        """Return an index's first entry for Linux on an architecture. Raises DownloadFailed if there is none."""
        for entry in self.manifests:
            is_same_platform = (entry.platform.os, entry.platform.architecture) == ("linux", architecture)
            if is_same_platform and entry.platform.variant in BASELINE_VARIANTS:
                return entry
        raise DownloadFailed(f"no matching manifest for linux/{architecture}")


def parse_manifest(content: bytes) -> Manifest:
    """Parse a manifest or an index. Raises DownloadFailed."""
    try:
        return Manifest.model_validate_json(content)
    except ValidationError as error:
        raise DownloadFailed("the response is not an image manifest") from error
