"""Maps host paths to paths in the agent's container, where the host's `/` is mounted at /host.

An absolute symlink such as /var/run → /run would resolve inside the container. `HostPaths` resolves it within the
host's file system.
"""

from __future__ import annotations

import os
import stat
from pathlib import Path

from fairlead_agent.effects import HostFailure

MAX_SYMLINKS = 40
"""The same limit as in Linux (path_resolution(7))."""


class HostPaths:
    """Translates host paths to paths that the agent can open.

    `root` is the mount point of the host's `/`, or "" if the agent runs directly on the host.
    """

    def __init__(self, root: str = "") -> None:
        self.root = root.rstrip("/")

    def locate(self, path: str) -> Path:
        """Return the agent's path for an absolute host path, without following a symlink in the last component."""
        parent, name = os.path.split(normalize_path(path))
        return self.resolve(parent) / name if name else self.resolve(parent)

    def resolve(self, path: str) -> Path:
        """Return the agent's path for an absolute host path, following all symlinks as the host would."""
        return Path(f"{self.root}{self.canonicalize(path)}")

    def is_empty(self, path: str) -> bool:
        """Return whether a host path is missing or is an empty directory.

        Returns False if that cannot be determined.
        """
        try:
            return next(self.resolve(path).iterdir(), None) is None
        except FileNotFoundError:
            return Path(self.root or "/").is_dir()
        except (OSError, HostFailure):
            return False

    def canonicalize(self, path: str) -> str:
        """Return a host path with all symlinks resolved, as the host sees it. The path does not have to exist."""
        remaining_parts = _split_path(normalize_path(path))
        resolved = ""
        symlink_count = 0
        while remaining_parts:
            part = remaining_parts.pop(0)
            candidate = f"{resolved}/{part}"
            if not _is_link(f"{self.root}{candidate}"):
                resolved = candidate
                continue
            symlink_count += 1
            if symlink_count > MAX_SYMLINKS:
                raise HostFailure(f"cannot resolve {path}: too many levels of symbolic links")
            target = os.path.normpath(os.path.join(resolved or "/", os.readlink(f"{self.root}{candidate}")))  # noqa: PTH115, PTH118
            remaining_parts = _split_path(target) + remaining_parts
            resolved = ""
        return resolved or "/"


def resolve_engine_url(url: str, paths: HostPaths) -> str:
    """Return the URL of the Docker socket in the host's file system, or `url` if that directory is not visible.

    The agent's own mount of the socket is a file bind mount. After dockerd restarts, it would still refer to the old
    socket, and with live-restore nothing restarts the agent.
    """
    scheme, _, path = url.partition("://")
    socket_path = paths.resolve(path) if scheme == "unix" else Path()
    return f"unix://{socket_path}" if socket_path.parent.is_dir() and socket_path.is_absolute() else url


def normalize_path(path: str) -> str:
    """Normalize a host path. Raises HostFailure if it is relative or contains `..`."""
    if not path.startswith("/") or ".." in path.split("/"):
        raise HostFailure(f"invalid path {path!r}: it must be absolute and must not contain `..`")
    return os.path.normpath("/" + path.lstrip("/"))


def is_within(path: str, directory: str) -> bool:
    """Return whether `path` is `directory` or is below it. Both must be absolute."""
    return path == directory or path.startswith(f"{directory.rstrip('/')}/")


def _split_path(path: str) -> list[str]:
    """Split a path at slashes into its non-empty components."""
    return [part for part in path.split("/") if part]


def _is_link(path: str) -> bool:
    try:
        return stat.S_ISLNK(os.lstat(path).st_mode)
    except OSError:
        return False


def find_existing_directory(paths: HostPaths, path: str) -> Path:
    """Return the agent's path for a host directory, or for its nearest ancestor that exists."""
    directory = paths.resolve(path)
    root = Path(paths.root or "/")
    while not directory.is_dir() and directory != root:
        directory = directory.parent
    return directory
