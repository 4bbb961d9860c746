"""Reads the software bills of materials (SBOMs) of a bundle, or generates them for a version 1 bundle."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from pathlib import Path

from fairlead_cli.bundle import atomic_output, cyclonedx, layout, tarball
from fairlead_cli.bundle.document import ImageEntry, ProgramEntry
from fairlead_cli.bundle.oci_documents import get_sbom_file_name
from fairlead_cli.bundle.reader import Bundle, UnreadableDocument
from fairlead_wire.errors import Invalid, Refused


def read_sbom(bundle: Bundle, entries: Sequence[ImageEntry | ProgramEntry]) -> bytes:
    """Return the SBOM of one entry, or a combined SBOM of several. Raises Invalid if the stored SBOM is corrupted."""
    document = bundle.document
    if len(entries) != 1:
        return cyclonedx.encode_combined_sbom(entries, document.release, document.fairlead, bundle.digest)
    [entry] = entries
    if entry.sbom is None:
        return cyclonedx.encode_entry_sbom(entry, document.release, document.fairlead)
    try:
        return bundle.read_member(layout.get_blob_path(entry.sbom.digest))
    except UnreadableDocument as error:
        raise Invalid(f"{bundle.path} is not a valid bundle: {error}", tarball.ADVICE) from error


def write_sbom_files(bundle: Bundle, entries: Sequence[ImageEntry | ProgramEntry], directory: Path) -> list[Path]:
    """Write one SBOM file for each entry and return the paths. Raises Refused if the directory cannot be created."""
    return write_files({get_sbom_file_name(entry): read_sbom(bundle, [entry]) for entry in entries}, directory)


def write_files(files: Mapping[str, bytes], directory: Path) -> list[Path]:
    """Write files to a directory by name and return their paths. Raises Refused if the directory cannot be created."""
    contents = {directory / name: content for name, content in files.items()}
    try:
        directory.mkdir(parents=True, exist_ok=True)
    except OSError as error:
        raise Refused(f"Cannot create directory {directory}: {error.strerror}.", "Choose another path.") from error
    for path, content in contents.items():
        with atomic_output.open_atomically(path, len(content)) as stream:
            stream.write(content)
    return list(contents)


def list_scan_warnings(entries: Sequence[ImageEntry | ProgramEntry], *, is_combined: bool) -> Iterator[str]:
    """Yield the reasons why a vulnerability scan of these SBOMs could miss packages."""
    if any(entry.sbom is None for entry in entries):
        yield (
            "Warning: this bundle has format version 1, which records neither Alpine and distroless packages nor "
            "Debian releases. Scanners will miss vulnerabilities. Recreate the bundle with `fairlead images bundle "
            "create`."
        )
    if is_combined:
        yield from list_distribution_warnings(entries)


def list_distribution_warnings(entries: Sequence[ImageEntry | ProgramEntry]) -> Iterator[str]:
    """Yield a warning if a combined SBOM of the entries has packages of several Linux distributions."""
    distributions = [f"{item.id} {item.version}" for item in cyclonedx.list_distributions(entries)]
    if len(distributions) > 1:
        yield (
            f"Warning: the images use several Linux distributions ({', '.join(distributions)}), and Trivy supports "
            "only one in an SBOM. Add --out-dir DIR and scan each file."
        )
