"""Compares a bundle's images with the builds that the fleet runs under the same tags. No I/O."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence

from fairlead.api.v1.images_pb2 import RunningImage
from fairlead_cli.bundle.document import ImageEntry
from fairlead_wire.images.build_tags import strip_build_tag
from fairlead_wire.images.debian_packages import is_newer_version
from fairlead_wire.images.references import normalize_reference


def is_outdated(entry: ImageEntry, running: Iterable[RunningImage]) -> bool:
    """Return whether an image would downgrade a Debian package of a running build."""
    packages = _read_packages(entry)
    return any(_list_newer(build.debian_packages, packages) for build in _list_other_builds(entry, running))


def find_rebuilds(entries: Iterable[ImageEntry], running: Sequence[RunningImage]) -> dict[str, tuple[str, ...]]:
    """Return the images that can replace a running build, by name, each with its newer Debian packages."""
    newer: dict[str, set[str]] = {}
    outdated = set()
    for entry in entries:
        for build in _list_other_builds(entry, running):
            newer.setdefault(build.name, set()).update(_list_newer(_read_packages(entry), build.debian_packages))
            if is_outdated(entry, [build]):
                outdated.add(build.name)  # an update imports an image for all platforms
    return {name: tuple(sorted(packages)) for name, packages in newer.items() if name not in outdated}


def _list_other_builds(entry: ImageEntry, running: Iterable[RunningImage]) -> list[RunningImage]:
    key = (normalize_reference(entry.references[0]), entry.platform)
    return [
        item
        for item in running
        if (strip_build_tag(item.reference), item.platform) == key and item.image_id != entry.id
    ]


def _read_packages(entry: ImageEntry) -> dict[str, str]:
    return {part.name: part.version for part in entry.parts if part.kind == "debian"}


def _list_newer(packages: Mapping[str, str], others: Mapping[str, str]) -> list[str]:
    return [name for name, version in packages.items() if name in others and is_newer_version(version, others[name])]
