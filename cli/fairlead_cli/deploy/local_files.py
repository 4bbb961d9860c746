"""Reads the files and directories on this machine that a project mounts, up to the limits of a Secret."""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Iterator
from dataclasses import replace
from pathlib import Path

from fairlead_cli.deploy.source import find_checkout
from fairlead_cli.deploy.translation.inputs import MAX_FILE_BYTES, MAX_FILES, Document, LocalFile, LocalPath, PathKind
from fairlead_cli.deploy.translation.locations import PLACEHOLDER
from fairlead_wire.kubernetes.object_fields import get_list, get_map

_KERNEL_PATHS = re.compile(r"/|/(dev|proc|sys)(/.*)?")
"""Reading a file there can block or have side effects, as for /proc/kmsg."""


class _CannotCopyError(Exception):
    pass


def read_mounted_paths(document: Document, directory: Path) -> dict[str, LocalPath]:
    """Return the sources of the bind mounts, configs and secrets of the project in a directory."""
    mounts = (entry for spec in get_map(document, "services").values() for entry in get_list(spec, "volumes"))
    definitions = (*get_map(document, "secrets").values(), *get_map(document, "configs").values())
    sources = {entry["source"] for entry in mounts if entry.get("type") == "bind"}
    sources |= {item["file"] for item in definitions if item.get("file")}
    root = find_project_root(directory)
    return {source: replace(_read_path(source), outside=_find_outside_path(source, root)) for source in sources}


def find_home() -> str:
    """Return the directory with which Compose replaces `~`."""
    return os.path.normpath(os.path.expanduser("~"))  # noqa: PTH111 (Path.home raises for a user without a home)


def find_project_root(directory: Path) -> Path:
    """Return the real path of the Git repository that contains a project, or else of the project's directory.

    A repository that contains the home directory, as for dotfiles, is not a project.
    """
    root = find_checkout(directory)
    return directory.resolve() if Path(find_home()).resolve().is_relative_to(root) else root


def _find_outside_path(source: str, root: Path) -> str:
    real = os.path.realpath(source)
    real_home = Path(find_home()).resolve()
    # A Compose file in the home directory does not make ~/.ssh a part of its project.
    is_personal = real_home.is_relative_to(root) and real.startswith(f"{real_home}/.")
    return real if is_personal or not Path(real).is_relative_to(root) else ""


def _read_path(source: str) -> LocalPath:
    if _KERNEL_PATHS.fullmatch(os.path.normpath(source)):
        return LocalPath(PathKind.SPECIAL)
    path = Path(source)
    kind = PathKind.DIRECTORY
    try:
        mode = path.stat().st_mode
        if stat.S_ISREG(mode):
            kind = PathKind.FILE
            return LocalPath(kind, {"": _read_file(path, MAX_FILE_BYTES)})
        if not stat.S_ISDIR(mode):
            return LocalPath(PathKind.SPECIAL)
        return LocalPath(kind, _read_directory(path))
    except (FileNotFoundError, NotADirectoryError):
        return LocalPath(PathKind.MISSING)
    except OSError as error:
        return LocalPath(kind, failure=f"{error.filename}: {error.strerror}")
    except _CannotCopyError as error:
        return LocalPath(kind, failure=str(error))


def _read_directory(root: Path) -> dict[str, LocalFile]:
    files = {}
    directories = set()
    remaining_bytes = MAX_FILE_BYTES
    for count, path in enumerate(_walk(root)):
        if count >= MAX_FILES:
            raise _CannotCopyError(f"it has over {MAX_FILES} files and directories")
        relative = path.relative_to(root).as_posix()
        # A link could copy any file of this machine, which a container with the mount would not see.
        if path.is_symlink() and not (path.is_file() and path.resolve().is_relative_to(root.resolve())):
            raise _CannotCopyError(f"{relative} is a symbolic link, and not to a file in that directory")
        if path.is_file():
            files[relative] = _read_file(path, remaining_bytes)
            remaining_bytes -= len(files[relative].content)
        elif path.is_dir():
            directories.add(relative)
    empty = directories - {name.rpartition("/")[0] for name in (*files, *directories)}
    files |= {f"{name}/{PLACEHOLDER}": LocalFile(b"") for name in empty}
    return dict(sorted(files.items()))


def _walk(directory: Path) -> Iterator[Path]:
    with os.scandir(directory) as entries:
        for entry in entries:
            yield Path(entry.path)
            if entry.is_dir(follow_symlinks=False):
                yield from _walk(Path(entry.path))


def _read_file(path: Path, max_bytes: int) -> LocalFile:
    with path.open("rb") as file:
        content = file.read(max_bytes + 1)
    if len(content) > max_bytes:
        raise _CannotCopyError(f"it is larger than {MAX_FILE_BYTES // 1024} KiB")
    return LocalFile(content, bool(path.stat().st_mode & stat.S_IXUSR))
