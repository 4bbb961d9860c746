"""Chooses the platforms, images and programs of a bundle that a command uses."""

from __future__ import annotations

import platform as python_platform
import re
from collections.abc import Iterable, Sequence

from fairlead_cli.bundle.document import BundleDocument, ImageEntry, ProgramEntry
from fairlead_wire.errors import Invalid, Missing
from fairlead_wire.images.platforms import SUPPORTED_PLATFORMS, get_architecture, normalize_platform


def get_local_platform() -> str:
    """Return the platform of Linux containers on this machine."""
    return normalize_platform(python_platform.machine())


def parse_platforms(values: Iterable[str]) -> list[str]:
    """Return the sorted, distinct platforms in the values of --platform. Raises Invalid for an unsupported one."""
    platforms = set()
    for value in values:
        for name in re.findall(r"[^,\s]+", value) or [value]:
            if normalize_platform(name) not in SUPPORTED_PLATFORMS:
                raise Invalid(
                    f"Platform `{name}` is not supported.", f"Use --platform with {' or '.join(SUPPORTED_PLATFORMS)}."
                )
            platforms.add(normalize_platform(name))
    return sorted(platforms)


def parse_versions(values: Iterable[str]) -> dict[str, str]:
    """Return the versions in the values of --with, by program. Raises Invalid for a malformed or conflicting value."""
    versions: dict[str, str] = {}
    for value in values:
        program, separator, text = value.partition("=")
        if not separator:
            raise Invalid(f"`--with {value}` has no version.", "Use PROGRAM=VERSION, such as `--with runc=1.5.4`.")
        version = text.removeprefix("v")
        if versions.setdefault(program, version) != version:
            raise Invalid(f"--with specifies two versions of {program}.", "Remove one of them.")
    return versions


def require_platform(document: BundleDocument, platform: str, owner: str = "") -> None:
    """Raise Missing unless the bundle has images for a platform. `owner` names the machine that has the platform."""
    if platform not in document.platforms:
        reason = f", the platform of {owner}" if owner else ""
        raise Missing(
            f"The bundle has no images for {platform}{reason}. It contains {' and '.join(document.platforms)}.",
            f"Create a bundle with `fairlead images bundle create --kubernetes {document.release} --platform "
            f"{get_architecture(platform)} -o FILE`.",
        )


def filter_images(document: BundleDocument, queries: Sequence[str], platforms: Sequence[str]) -> list[ImageEntry]:
    """Return the images with these recipe names or references, for these platforms. An empty list selects all.

    Raises Missing.
    """
    return [entry for entry in _filter(document, document.images, queries, platforms) if isinstance(entry, ImageEntry)]


def filter_entries(
    document: BundleDocument, queries: Sequence[str], platforms: Sequence[str]
) -> list[ImageEntry | ProgramEntry]:
    """Return the images and programs with these names, for these platforms. An empty list selects all.

    Raises Missing.
    """
    return _filter(document, document.entries, queries, platforms)


def find_local_program(document: BundleDocument, name: str) -> ProgramEntry | None:
    """Return the program with this name that runs on this machine, or None."""
    wanted = (name, get_local_platform())
    return next((entry for entry in document.programs if (entry.name, entry.platform) == wanted), None)


def _filter(
    document: BundleDocument,
    entries: Sequence[ImageEntry | ProgramEntry],
    queries: Sequence[str],
    platforms: Sequence[str],
) -> list[ImageEntry | ProgramEntry]:
    """Return the entries that match a query and a platform, once each and in the order of the queries."""
    for platform in platforms:
        require_platform(document, platform)
    candidates = [entry for entry in entries if not platforms or entry.platform in platforms]
    selected: dict[tuple[str, str], ImageEntry | ProgramEntry] = {}
    for query in queries:
        matches = [entry for entry in candidates if entry.has_name(query)]
        if not matches:
            names = ", ".join(dict.fromkeys(entry.name for entry in candidates))
            raise Missing(f"Image `{query}` not found in the bundle.", f"Choose from: {names}.")
        selected |= {(entry.name, entry.platform): entry for entry in matches}
    return list(selected.values()) or candidates
