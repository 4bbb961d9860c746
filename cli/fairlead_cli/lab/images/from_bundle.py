"""Provides all images of a lab from a bundle, without building anything or contacting a registry.

Servers load images from archives. A cached archive of the identical image is reused, and other archives are written
from the bundle into the cache. Images that only the host's Docker Engine needs are streamed to it.
"""

from __future__ import annotations

import json
import os
import time
from collections.abc import Iterable, Sequence
from pathlib import Path

from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.builder.builder import BuiltImage
from fairlead_cli.builder.cache import BuildCache, compute_key, get_default_cache_root
from fairlead_cli.builder.estimate import BuildCost
from fairlead_cli.bundle import docker_archive
from fairlead_cli.bundle import load as bundle_load
from fairlead_cli.bundle.document import ImageEntry
from fairlead_cli.bundle.kubernetes_release import ADDONS, CONTAINERD, RESTIC
from fairlead_cli.bundle.reader import Bundle, select_images
from fairlead_cli.bundle.selection import find_local_program
from fairlead_cli.images import archive
from fairlead_cli.images.engine import EngineImages
from fairlead_cli.images.progress import StepReporter
from fairlead_cli.lab.images import image_source
from fairlead_wire.errors import Invalid
from fairlead_wire.images.references import normalize_reference

_NEWER_IMAGES = frozenset({CONTAINERD, RESTIC, *ADDONS})
"""The images that an older bundle may not have."""


class BundleImageSource(image_source.ImageSource):
    """Provides a lab's container images from a verified bundle file instead of building or pulling them.

    Raises Invalid if the bundle is missing an image that the lab requires. Missing optional images are omitted from
    every result.
    """

    def __init__(self, bundle: Bundle, cache: BuildCache | None = None) -> None:
        super().__init__()
        self._bundle = bundle
        self._cache = cache or BuildCache(get_default_cache_root(os.environ, Path.home()))
        required = {*image_source.COMPONENTS, *image_source.HOST_IMAGES, *image_source.AGENT_IMAGES}
        self.require_images(required - _NEWER_IMAGES)

    def require_images(self, names: Iterable[str]) -> None:
        """Raise Invalid unless the bundle has these images."""
        if missing := sorted(name for name in names if not self.has_image(name)):
            message = f"Bundle {self._bundle.path} is missing images that the lab requires: {', '.join(missing)}."
            raise Invalid(message, "Run `fairlead images bundle create --for-lab` to create a bundle for a lab.")

    def find(self, names: Sequence[str]) -> list[BuiltImage] | None:
        """Return the named images of the bundle, or None if an archive must first be extracted into the cache."""
        names = self._drop_missing_images(names)
        images = {name: self._to_built_image(name) for name in names}
        archived = {name for name, image in images.items() if image.archive.exists()}
        self._built |= {
            name: image for name, image in images.items() if name in image_source.HOST_IMAGES or name in archived
        }
        return self.get(*names) if all(name in self._built for name in names) else None

    def resolve_origin(self, names: Sequence[str]) -> None:
        """Decide nothing, because the images come from the bundle."""

    def estimate_cost(self, names: Sequence[str]) -> BuildCost:
        """Return the space of the images that are not extracted yet. Extracting them takes no significant time."""
        archived = [name for name in self._drop_missing_images(names) if name not in image_source.HOST_IMAGES]
        entries = map(self._get_entry, archived)
        return BuildCost(cache_bytes=sum(entry.size for entry in entries if not self._get_archive_path(entry).exists()))

    def list_available(self, names: Sequence[str]) -> list[str]:
        """Return all names, because nothing is built for a lab that uses a bundle."""
        return list(names)

    def build(self, names: Sequence[str], report: ReportStatus) -> list[BuiltImage]:
        """Return the images after writing their missing archives from the bundle."""
        for name in self._drop_missing_images(names):
            built = self._to_built_image(name)
            if not built.archive.exists():
                report(f"{name}: extracting the image from the bundle")
                self._cache.prune_archives(f"{name}-bundled")
                with self._cache.write_atomically(built.archive) as temporary:
                    docker_archive.write_images(self._bundle, [self._get_entry(name)], temporary)
            self._built[name] = built
        return self.get(*names)

    def load(self, names: Sequence[str], report: ReportStatus) -> list[BuiltImage]:
        """Return the images after streaming the missing ones to the host's Docker Engine."""
        step = StepReporter(
            "lab images", lambda progress: report(image_source.format_build_progress(progress)), time.monotonic
        )
        bundle_load.load_into_engine(self._bundle, select_images(self._bundle, names), EngineImages(), step)
        self._built |= {name: self._to_built_image(name) for name in names}
        return self.get(*names)

    def get(self, *names: str) -> list[BuiltImage]:
        """Return the named images that `find`, `build` or `load` already provided, without missing optional ones."""
        return super().get(*self._drop_missing_images(names))

    def get_program(self, name: str, report: ReportStatus) -> Path:
        """Extract a program from the bundle and return its path. Raises Invalid if the bundle does not have it."""
        entry = find_local_program(self._bundle.document, name)
        if entry is None:
            raise Invalid(
                f"Bundle {self._bundle.path} does not contain {name}.", f"Install {name} in a directory on your PATH."
            )
        path = self._cache.get_directory("programs", compute_key(entry.digest)) / name
        if not path.exists():
            report(f"extracting {name} from the bundle")
            with self._cache.write_atomically(path) as temporary:
                _extract_executable(self._bundle.get_blob(entry.digest), temporary)
        return path

    @property
    def release(self) -> str:
        """The bundle's Kubernetes release."""
        return self._bundle.document.release

    def has_image(self, name: str) -> bool:
        """Return whether the bundle has an image."""
        return self._bundle.document.find_image(name) is not None

    def get_references(self, name: str) -> set[str]:
        """Return the references of an image, or an empty set if the bundle does not have it."""
        return set(self._get_entry(name).references) if self.has_image(name) else set()

    def get_cache_key(self, name: str) -> str:
        """Return the cache key that an image was built with (see `builder.cache_keys`), or an empty string if it was
        pulled.
        """
        config = self._bundle.get_image(self._get_entry(name)).config
        with config.open() as source:
            labels = json.loads(source.read(config.size)).get("config", {}).get("Labels") or {}
        return str(labels.get(archive.KEY_LABEL, ""))

    def _drop_missing_images(self, names: Sequence[str]) -> list[str]:
        """Return the image names without the optional images that the bundle does not have."""
        return [name for name in names if name not in _NEWER_IMAGES or self.has_image(name)]

    def _get_entry(self, name: str) -> ImageEntry:
        """Return an image's entry in the bundle document. Raises Missing if there is none."""
        [entry] = select_images(self._bundle, [name])
        return entry

    def _to_built_image(self, name: str) -> BuiltImage:
        """Describe an image of the bundle as a `BuiltImage`, whose archive may not exist yet."""
        entry = self._get_entry(name)
        return BuiltImage(
            name, entry.references, self._get_archive_path(entry), entry.id, entry.manifest, "cached", 0.0
        )

    def _get_archive_path(self, entry: ImageEntry) -> Path:
        """Return the path of a cached archive with the same image ID, or else the path at which to write one.

        That path is derived from the image ID, so it never refers to a different image.
        """
        default_path = self._cache.get_image_path(f"{entry.name}-bundled", compute_key(entry.id, *entry.references))
        for path in sorted(default_path.parent.glob(f"{entry.name}[-@]*.tar")):
            if path != default_path and _is_archive_of(path, entry):
                return path
        return default_path


def _is_archive_of(path: Path, entry: ImageEntry) -> bool:
    """Return whether an archive contains only this image, under fully qualified names, which Docker 29 requires."""
    return set(archive.read_image_ids(path).values()) == {entry.id} and all(
        name == normalize_reference(name) for name in archive.read_manifest_digests(path) if name
    )


def _extract_executable(blob: archive.Blob, out: Path) -> None:
    """Copy a program's blob out of the bundle's file to `out` and make it executable."""
    with out.open("wb") as target:
        target.writelines(blob.read_chunks())
    out.chmod(0o755)
