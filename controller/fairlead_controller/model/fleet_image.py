"""Images in the fleet's registry."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace

from fairlead_wire.images.build_tags import add_build_tag, has_build_tag
from fairlead_wire.images.names import MAX_TAG_LENGTH
from fairlead_wire.images.platforms import AMD64
from fairlead_wire.images.references import normalize_reference


@dataclass(frozen=True)
class FleetImage:
    """A container image that is stored in the fleet's registry.

    `reference` is the full reference that nodes use. `digest` and `image_id` are the "sha256:…" digests of the manifest
    and the configuration. `blobs` maps the digests of the configuration and layers to their sizes in bytes. `put_at` is
    the Unix time of the upload. `platform` and `labels` come from the configuration. `manifest` is the manifest's
    exact text, which Docker's classic image store does not keep.
    """

    reference: str
    digest: str
    image_id: str
    blobs: Mapping[str, int]
    put_at: float
    platform: str = AMD64
    labels: Mapping[str, str] = field(default_factory=dict)
    manifest: str = field(default="", compare=False, repr=False)

    @property
    def size(self) -> int:
        """The total size of the configuration and layers, in bytes."""
        return sum(self.blobs.values())


@dataclass(frozen=True)
class ImageDeletion:
    """A request to delete a tag or build tag from the fleet's registry.

    An empty `platform` means all platforms. `force` also deletes the builds that clusters need.
    """

    reference: str
    platform: str = ""
    force: bool = False


@dataclass(frozen=True)
class DeletionResult:
    """The disk space that deleting an image freed, and its build tags that were kept because clusters need them."""

    freed_bytes: int
    kept_builds: tuple[str, ...] = ()


@dataclass(frozen=True)
class UncopiedImages:
    """The references of the pushed images that no holder stores, and the reason of each holder by node name."""

    references: tuple[str, ...] = ()
    failures: Mapping[str, str] = field(default_factory=dict)


PlatformImages = Mapping[str, FleetImage]
"""The images that share one reference, by platform."""
TaggedImages = Mapping[str, PlatformImages]
"""Images by the full reference of their tag or build tag."""


def is_build(reference: str, images: PlatformImages) -> bool:
    """Return whether a reference is the build tag of exactly these images.

    A user's own tag can look like a build tag, for example if it ends in a commit hash.
    """
    return has_build_tag(reference) and reference == _get_build_reference(reference, images)


def list_builds(reference: str, images: PlatformImages) -> dict[str, PlatformImages]:
    """Return the build tags of a tag's images: one for each platform, and one for all platforms together.

    A tag has none if a build ID would make it too long, or if it already ends in a build ID.
    """
    groups = [*({platform: image} for platform, image in images.items()), images]
    builds = {_get_build_reference(reference, group): group for group in groups if group}
    return {
        build: {platform: replace(image, reference=build) for platform, image in group.items()}
        for build, group in builds.items()
        if not has_build_tag(reference) and len(build.rpartition(":")[2]) <= MAX_TAG_LENGTH
    }


def _get_build_reference(reference: str, images: PlatformImages) -> str:
    return add_build_tag(reference, (image.image_id for image in images.values()))


class ImageInventory:
    """An immutable view of the fleet's registry. All mappings are sorted and have full references as keys.

    - `stored`: the tags and build tags on disk. Older controllers stored no build tags.
    - `tags`: the tags under which images were pushed.
    - `current_builds`: the build tags of the images in `tags`, whether they are stored or not.
    - `builds`: the current and the superseded build tags.
    """

    def __init__(self, stored: Mapping[str, PlatformImages]) -> None:
        self.stored: Mapping[str, PlatformImages] = dict(sorted(stored.items()))
        stored_builds = {name: images for name, images in self.stored.items() if is_build(name, images)}
        self.tags: Mapping[str, PlatformImages] = {
            name: images for name, images in self.stored.items() if name not in stored_builds
        }
        self.current_builds: Mapping[str, PlatformImages] = dict(
            sorted(build for name, images in self.tags.items() for build in list_builds(name, images).items())
        )
        self.builds: Mapping[str, PlatformImages] = dict(sorted({**stored_builds, **self.current_builds}.items()))
        self._by_reference = dict(sorted({**self.tags, **self.builds}.items()))
        self._by_platform: dict[str, dict[str, FleetImage]] = {}
        for name, images in self._by_reference.items():
            for platform, image in images.items():
                self._by_platform.setdefault(platform, {})[name] = image

    def get_platform_images(self, reference: str) -> PlatformImages:
        """Return the images of a tag or build tag by platform. The result is empty for an unknown reference."""
        return self._by_reference.get(normalize_reference(reference), {})

    def select_platform(self, platform: str) -> Mapping[str, FleetImage]:
        """Return the images that run on a platform, by tag and by build tag."""
        return self._by_platform.get(platform, {})
