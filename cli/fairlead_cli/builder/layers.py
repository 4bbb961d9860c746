"""Writes reproducible image layers, with fixed times, numeric owners and a defined order."""

from __future__ import annotations

import io
import tarfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path, PurePosixPath
from typing import IO

from fairlead_cli.images.archive import EPOCH

TIME_RECORDS = ("mtime", "atime", "ctime", "LIBARCHIVE.creationtime")


@dataclass(frozen=True)
class LayerFile:
    """A regular file in a layer, with its content (a path or bytes) and its mode."""

    content: Path | bytes
    mode: int = 0o644


@dataclass(frozen=True)
class LayerSymlink:
    """A symbolic link in a layer."""

    target: str


@dataclass(frozen=True)
class LayerDirectory:
    """A directory in a layer that is empty or needs a special mode."""

    mode: int = 0o755


LayerEntry = LayerFile | LayerSymlink | LayerDirectory


def write_layer(entries: Mapping[str, LayerEntry], out: Path) -> None:
    """Write a layer with the entries, which are keyed by absolute path, and their parent directories."""
    all_entries: dict[str, LayerEntry] = {path: LayerDirectory() for path in _list_parent_directories(entries)}
    all_entries.update(entries)
    with tarfile.open(out, "w", format=tarfile.PAX_FORMAT) as tar:
        for path in sorted(all_entries):
            _add_entry(tar, path, all_entries[path])


def normalize_layer(source: IO[bytes], out: Path, exclude: frozenset[str] = frozenset()) -> None:
    """Rewrite a layer from Docker or mmdebstrap with numeric owners and whole-second times no later than `EPOCH`.

    The paths in `exclude` are dropped. The order stays the same, because both tools walk directories in sorted order.
    """
    with tarfile.open(fileobj=source) as old, tarfile.open(out, "w", format=tarfile.PAX_FORMAT) as new:
        for member in old:
            if member.name.removeprefix("./") in exclude:
                continue
            member.mtime = min(int(member.mtime), EPOCH)
            member.uname = member.gname = ""
            records = member.pax_headers
            member.pax_headers = {key: records[key] for key in records if key not in TIME_RECORDS}
            new.addfile(member, old.extractfile(member) if member.isreg() else None)


def _list_parent_directories(entries: Mapping[str, LayerEntry]) -> Iterator[str]:
    """Yield every parent directory of the paths in an image layer, except the root."""
    for path in entries:
        for parent in PurePosixPath(path).parents:
            if str(parent) != "/":
                yield str(parent)


def _add_entry(tar: tarfile.TarFile, path: str, entry: LayerEntry) -> None:
    """Add a directory, symlink or file to a layer's tar, with a fixed time."""
    member = tarfile.TarInfo(path.lstrip("/"))
    member.mtime = EPOCH
    if isinstance(entry, LayerDirectory):
        member.type, member.mode = tarfile.DIRTYPE, entry.mode
        tar.addfile(member)
    elif isinstance(entry, LayerSymlink):
        member.type, member.mode, member.linkname = tarfile.SYMTYPE, 0o777, entry.target
        tar.addfile(member)
    else:
        _add_file(tar, member, entry)


def _add_file(tar: tarfile.TarFile, member: tarfile.TarInfo, entry: LayerFile) -> None:
    """Add a regular file to an image layer's tar, from bytes or from a path."""
    member.mode = entry.mode
    if isinstance(entry.content, bytes):
        member.size = len(entry.content)
        tar.addfile(member, io.BytesIO(entry.content))
        return
    member.size = entry.content.stat().st_size
    with entry.content.open("rb") as stream:
        tar.addfile(member, stream)
