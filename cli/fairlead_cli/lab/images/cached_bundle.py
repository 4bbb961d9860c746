"""Takes images that the cache is missing from a local bundle, which saves half an hour of compiling.

`fairlead lab up` looks for the bundle in the cache's `bundles` directory. The agent always matches this checkout, so
that developers see their changes: the bundle's agent is used only if it was built from the same files. Images that the
cache already has are taken from the cache.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from functools import cache
from pathlib import Path
from threading import Lock
from typing import TYPE_CHECKING

from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.builder.builder import BuiltImage, ImageBuilder
from fairlead_cli.builder.cache import get_default_cache_root
from fairlead_cli.builder.estimate import IMAGE_MEGABYTES, BuildCost
from fairlead_cli.builder.kubernetes_releases import strip_release_suffix
from fairlead_cli.bundle.kubernetes_release import CONTAINERD, HELM, RESTIC
from fairlead_cli.lab.images import image_source

if TYPE_CHECKING:  # most labs use no bundle and start faster without this import
    from fairlead_cli.lab.images.from_bundle import BundleImageSource

BUNDLES_DIRECTORY = "bundles"
MUST_MATCH_CHECKOUT = frozenset({image_source.AGENT})


def find_newest_bundle(cache: Path | None = None) -> Path | None:
    """Return the path of the newest bundle in the cache without opening it, or None if there is none."""
    root = cache or get_default_cache_root(os.environ, Path.home())
    bundles = sorted((root / BUNDLES_DIRECTORY).glob("*.tar"), key=lambda path: path.stat().st_mtime)
    return bundles[-1] if bundles else None


class CacheFirstImageSource(image_source.ImageSource):
    """Provides images from the cache, then from a bundle, and builds the rest.

    `open_bundle` verifies the bundle. It is called only when the bundle is first needed.
    """

    def __init__(
        self, open_bundle: Callable[[], BundleImageSource], builder: ImageBuilder | None = None, release: str = ""
    ) -> None:
        super().__init__(release)
        self._open = cache(open_bundle)
        self._open_lock = Lock()
        self._builder = builder or ImageBuilder()

    @property
    def _bundle(self) -> BundleImageSource:
        """The bundle as an image source, which is opened and verified by the first step that uses it."""
        with self._open_lock:
            return self._open()

    def resolve_origin(self, names: Sequence[str]) -> None:
        """Decide nothing, because the images come from the bundle."""

    def estimate_cost(self, names: Sequence[str]) -> BuildCost:
        """Estimate the space of the images that are not cached, without verifying the bundle. Extraction is fast."""
        archives = (self._builder.cache.root / "images").glob("*-bundled-*.tar")
        extracted = {path.name.partition("-bundled-")[0] for path in archives}
        return BuildCost(cache_bytes=IMAGE_MEGABYTES * 10**6 * len({*names} - {*extracted, *self._find_cached(names)}))

    def list_available(self, names: Sequence[str]) -> list[str]:
        """Return the names without verifying the bundle. The images that older bundles omit must be cached."""
        return [name for name in names if name not in (CONTAINERD, HELM, RESTIC) or self._find_cached([name])]

    def build(self, names: Sequence[str], report: ReportStatus) -> list[BuiltImage]:
        """Return the images, building only those that neither the cache nor the bundle has."""
        from_bundle = self._list_needed_from_bundle(names)
        if from_bundle:
            report(f"using {len(from_bundle)} images from the bundle")
            self._built |= {image.name: image for image in self._bundle.build(from_bundle, report)}
        if others := [name for name in names if name not in self._built]:
            super().build(others, report)
        return self.get(*names)

    def load(self, names: Sequence[str], report: ReportStatus) -> list[BuiltImage]:
        """Return the images after loading them into the host's Docker Engine."""
        from_bundle = self._list_needed_from_bundle(names)
        if from_bundle:
            self._built |= {image.name: image for image in self._bundle.load(from_bundle, report)}
        if others := [name for name in names if name not in from_bundle]:
            super().load(others, report)
        return self.get(*names)

    def get_program(self, name: str, report: ReportStatus) -> Path:
        """Return a program such as kubectl from the bundle, because requesting it from the cache would compile it."""
        return self._bundle.get_program(name, report)

    def _list_needed_from_bundle(self, names: Sequence[str]) -> list[str]:
        """Record the images that are cached, and return the names of the others that the bundle can provide."""
        unresolved = [name for name in names if name not in self._built]
        cached = self._find_cached(unresolved)
        self._built |= cached
        return [name for name in unresolved if name not in cached and self._is_usable_from_bundle(name)]

    def _find_cached(self, names: Sequence[str]) -> dict[str, BuiltImage]:
        """Return the images that the build cache has, by name without the release suffix."""
        cached = self._builder.find(self._resolve_recipe_names(self._builder, names))
        return {strip_release_suffix(name): image for name, image in cached.items()}

    def _is_usable_from_bundle(self, name: str) -> bool:
        """Return whether the bundle's image can replace a local build: same release and, if required, same sources."""
        recipes = self._builder.recipes
        others = {recipes.resolve_for_release(name, release) for release in recipes.releases}
        others.remove(recipes.resolve_for_release(name, self._release or recipes.release))
        other_tags = {image.rpartition(":")[2] for other in others for image in recipes.recipes[other].images}
        tags = {reference.rpartition(":")[2] for reference in self._bundle.get_references(name)}
        matches_release = tags and not tags & other_tags
        return bool(matches_release) and (
            name not in MUST_MATCH_CHECKOUT or self._bundle.get_cache_key(name) == self._builder.get_cache_key(name)
        )
