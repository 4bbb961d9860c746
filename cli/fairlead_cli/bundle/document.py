"""Defines the bundle document, which lists a bundle's images and programs.

Format version 2 is the one that Fairlead writes. A version 1 document has one platform, and neither origins nor SBOMs.
It is read into the same models.
"""

from __future__ import annotations

from typing import Annotated, Any, Final, Literal, Self

from pydantic import BaseModel, ConfigDict, Field, model_validator

from fairlead_cli.images.archive import encode_canonical_json

BUNDLE_TYPE_PREFIX: Final = "application/vnd.fairlead.bundle."
BUNDLE_TYPE_V1: Final = "application/vnd.fairlead.bundle.v1+json"
BUNDLE_TYPE: Final = "application/vnd.fairlead.bundle.v2+json"
UNKNOWN_LICENSE = "NOASSERTION"  # SPDX's value for a license that could not be determined

Digest = Annotated[str, Field(pattern=r"^sha256:[0-9a-f]{64}$")]
# Names are used as command arguments and file names, so they are restricted in case a bundle is untrusted.
Name = Annotated[str, Field(pattern=r"^[a-z0-9][a-z0-9.-]*$")]
Reference = Annotated[str, Field(pattern=r"^[a-z0-9][a-z0-9._/:-]*:[A-Za-z0-9_][A-Za-z0-9_.-]*$")]
Platform = Annotated[str, Field(pattern=r"^[a-z0-9]+/[a-z0-9]+$")]
Kind = Literal["alpine", "debian", "go", "python"]
Origin = Literal["pulled", "downloaded", "built", "unknown"]


class BundleModel(BaseModel):
    """Base class of the immutable models of the bundle document. Their field names are part of the bundle format."""

    model_config = ConfigDict(extra="forbid", frozen=True)


class UpstreamProject(BundleModel):
    """The main project that an image or program comes from. `licence` is an SPDX expression."""

    name: str
    licence: str


class UpstreamSource(BundleModel):
    """An upstream image reference with its digest in the registry, or a download URL with the file's checksum."""

    location: str
    digest: str


class Distribution(BundleModel):
    """The Linux distribution of an image, as ID and VERSION_ID in its os-release file."""

    id: str
    version: str


class BundledPackage(BundleModel):
    """A Debian or Alpine package, Go module or Python distribution inside an image or program.

    Distributions publish security advisories by source package. `source` and `source_version` identify that package,
    and are empty for other kinds.
    """

    kind: Kind
    name: str
    version: str
    licence: str
    architecture: str = ""
    source: str = ""
    source_version: str = ""


class SbomFile(BundleModel):
    """The blob with the CycloneDX software bill of materials (SBOM) of one image or program."""

    digest: Digest
    size: int = Field(ge=0)


class Entry(BundleModel):
    """The fields that images and programs share. `size` is in bytes.

    `origin` is "pulled" for an unchanged upstream image, "downloaded" if upstream's released programs are used, "built"
    for a build from source, and "unknown" in format version 1.
    """

    name: Name
    platform: Platform
    size: int = Field(ge=0)
    project: UpstreamProject
    parts: tuple[BundledPackage, ...]
    origin: Origin = "unknown"
    sources: tuple[UpstreamSource, ...] = ()
    sbom: SbomFile | None = None

    def has_name(self, query: str) -> bool:
        """Return whether `query` names this entry."""
        return query == self.name


class ImageEntry(Entry):
    """One image for one platform. `size` is the total of its configuration and layers."""

    references: tuple[Reference, ...] = Field(min_length=1)
    manifest: Digest
    id: Digest
    distribution: Distribution | None = None

    def has_name(self, query: str) -> bool:
        """Return whether `query` is the image's recipe name or one of its references."""
        return query == self.name or query in self.references


class ProgramEntry(Entry):
    """A standalone program for one platform, such as kubectl."""

    digest: Digest


class BundleDocument(BundleModel):
    """The list of a bundle's images and programs, with one entry for each name and platform.

    `size` is the total bytes of all images, counting shared layers once.
    """

    mediaType: Literal["application/vnd.fairlead.bundle.v1+json", "application/vnd.fairlead.bundle.v2+json"] = (
        BUNDLE_TYPE
    )
    release: str
    platforms: tuple[Platform, ...] = Field(min_length=1)
    fairlead: str
    size: int = Field(ge=0)
    images: tuple[ImageEntry, ...]
    programs: tuple[ProgramEntry, ...] = ()

    @model_validator(mode="before")
    @classmethod
    def _upgrade_version_1(cls, data: Any) -> Any:
        """Copy the only platform of a version 1 document to its entries."""
        if not isinstance(data, dict) or data.get("mediaType") != BUNDLE_TYPE_V1 or "platform" not in data:
            return data
        upgraded = dict(data)
        platform = upgraded.pop("platform")
        for key in ("images", "programs"):
            if isinstance(entries := upgraded.get(key), list):
                upgraded[key] = [item | {"platform": platform} if isinstance(item, dict) else item for item in entries]
        return upgraded | {"platforms": [platform]}

    @model_validator(mode="after")
    def _check_platforms(self) -> Self:
        """Require every image and program exactly once for each platform, under the same references."""
        for entries in (self.images, self.programs):
            expected = [(name, platform) for name in {entry.name for entry in entries} for platform in self.platforms]
            if sorted((entry.name, entry.platform) for entry in entries) != sorted(set(expected)):
                raise ValueError("every image and program must be listed once for each platform")
        if len({(image.name, image.references) for image in self.images}) * len(self.platforms) != len(self.images):
            raise ValueError("an image must have the same references on all platforms")
        return self

    @property
    def entries(self) -> tuple[ImageEntry | ProgramEntry, ...]:
        """The images, followed by the programs."""
        return (*self.images, *self.programs)

    def to_bytes(self) -> bytes:
        """Encode the document as the canonical JSON that the bundle stores."""
        return encode_canonical_json(self.model_dump(mode="json"))

    def find_image(self, query: str) -> ImageEntry | None:
        """Return the first platform's image with this recipe name or reference, or None."""
        return next((entry for entry in self.images if entry.has_name(query)), None)
