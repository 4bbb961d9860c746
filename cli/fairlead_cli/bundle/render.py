"""Formats the contents of a bundle as text and as plain values. No I/O."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import Any, get_args

from fairlead_cli.bundle.document import (
    UNKNOWN_LICENSE,
    BundleDocument,
    ImageEntry,
    Origin,
    ProgramEntry,
    UpstreamSource,
)

SHORT_DIGEST_LENGTH = 12  # hex digits, as in Docker's short IDs
MAX_UNKNOWN_NAMES = 5
NO_SOURCE = UpstreamSource(location="-", digest="")


def format_summary(document: BundleDocument) -> str:
    """Summarize a bundle in one line: release, platforms, images, programs and size."""
    programs = "".join(f", {name}" for name in dict.fromkeys(program.name for program in document.programs))
    count = f"{len(document.images) // len(document.platforms)} images{' each' if document.platforms[1:] else ''}"
    return (
        f"{document.release} for {' and '.join(document.platforms)}, {count}{programs}, {document.size / 1e6:.0f} MB."
    )


def format_source_choice(requested: str, chosen: str) -> str:
    """Explain where a new bundle's images come from, given the value of --from and the builder's decision."""
    action = (
        "Using upstream's images and released programs" if chosen == "upstream" else "Building all images from source"
    )
    if requested == chosen:
        return f"{action} (--from {chosen})."
    if chosen == "upstream":
        return f"{action}, because upstream is reachable or its files are cached. To build them, use --from source."
    return f"{action}, because upstream is not reachable. To fail instead, use --from upstream."


def format_origins(entries: Sequence[ImageEntry | ProgramEntry]) -> str:
    """Count images and programs by origin, as in "Origins: 14 pulled, 3 downloaded, 6 built."."""
    counts = Counter(entry.origin for entry in entries)
    return f"Origins: {', '.join(f'{counts[origin]} {origin}' for origin in get_args(Origin) if counts[origin])}."


def format_images_table(entries: Sequence[ImageEntry]) -> str:
    """Format a table with one row for each reference of each image."""
    rows = [("IMAGE", "MANIFEST", "ID", "MB", "PLATFORM", "ORIGIN", "LICENSE", "PACKAGES")]
    rows += [
        (
            reference,
            shorten_digest(entry.manifest),
            shorten_digest(entry.id),
            f"{entry.size / 1e6:.1f}",
            entry.platform,
            entry.origin,
            entry.project.licence,
            format_package_counts(entry),
        )
        for entry in entries
        for reference in entry.references
    ]
    return align_columns(rows)


def format_sources_table(entries: Sequence[ImageEntry | ProgramEntry]) -> str:
    """Format a table of the origin of each image and program, with one row for each upstream source."""
    rows = [("NAME", "PLATFORM", "ORIGIN", "SOURCE", "DIGEST")]
    rows += [
        (entry.name, entry.platform, entry.origin, source.location, source.digest or "-")
        for entry in entries
        for source in entry.sources or [NO_SOURCE]
    ]
    return align_columns(rows)


def format_packages_table(entries: Sequence[ImageEntry | ProgramEntry]) -> str:
    """Format a table of the packages inside the images, with their versions and licenses."""
    rows = [("IMAGE", "KIND", "PACKAGE", "VERSION", "PLATFORM", "LICENSE")]
    rows += [
        (entry.name, part.kind, part.name, part.version, entry.platform, part.licence)
        for entry in entries
        for part in entry.parts
    ]
    return align_columns(rows)


def bundle_to_plain(digest: str, document: BundleDocument, entries: Sequence[ImageEntry]) -> dict[str, Any]:
    """Return the bundle's digest and its document, limited to the given images, for JSON or YAML output.

    `platform` is the first platform of those images. Scripts for single-platform bundles read it.
    """
    platforms = [entry.platform for entry in entries] or document.platforms
    programs = tuple(program for program in document.programs if program.platform in platforms)
    filtered = document.model_copy(update={"images": tuple(entries), "programs": programs})
    return {"digest": digest, "platform": platforms[0], **filtered.model_dump(mode="json")}


def format_unknown_licenses(document: BundleDocument) -> Iterator[str]:
    """Yield a line that names the packages whose licenses could not be determined, if there are any."""
    unlicensed = {part.name for entry in document.entries for part in entry.parts if part.licence == UNKNOWN_LICENSE}
    if unlicensed:
        names = ", ".join(sorted(unlicensed)[:MAX_UNKNOWN_NAMES]) + (
            " …" if len(unlicensed) > MAX_UNKNOWN_NAMES else ""
        )
        yield f"Packages with an unknown license ({len(unlicensed)}): {names}"


def format_package_counts(entry: ImageEntry) -> str:
    """Count an image's packages by kind, as in "81 debian, 12 go"."""
    kinds = Counter(part.kind for part in entry.parts)
    return ", ".join(f"{kinds[kind]} {kind}" for kind in sorted(kinds)) or "-"


def shorten_digest(digest: str) -> str:
    """Shorten a digest to the length of Docker's short IDs."""
    return digest.removeprefix("sha256:")[:SHORT_DIGEST_LENGTH]


def align_columns(rows: Sequence[Sequence[str]]) -> str:
    """Format rows as left-aligned columns."""
    widths = [max(map(len, column)) for column in zip(*rows, strict=True)]
    lines = ("  ".join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)) for row in rows)
    return "\n".join(line.rstrip() for line in lines)
