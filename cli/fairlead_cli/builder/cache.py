"""The content-addressed build cache, which is stored outside the checkout.

A key is a digest of every input of an artifact: recipe files, sources and toolchain. Debian packages and image tags
change upstream without a new key, until `expire_moving_inputs` is called. The cache can be copied to other machines or
deleted at any time.
"""

from __future__ import annotations

import contextlib
import hashlib
import os
import re
import shutil
import tempfile
import uuid
from collections.abc import Iterable, Iterator, Mapping
from pathlib import Path

from fairlead_cli.images.errors import ImageError

MAX_ARCHIVES_PER_IMAGE = 3  # keeps an older release or branch without piling up a day's builds
KEY_LENGTH = 16  # hex digits of SHA-256: 64 bits make a collision on one machine negligible
KEY_PATTERN = f"[0-9a-f]{{{KEY_LENGTH}}}"
IGNORED_DIRECTORIES = frozenset({"__pycache__", ".mypy_cache", ".ruff_cache", ".pytest_cache"})


def build_changed_sources_error(name: str) -> ImageError:
    """Return the error for an image or Go module whose sources no longer match its cache key."""
    return ImageError(
        f"Cannot build {name}, because its source files changed during the build.",
        "Run the command again, and do not edit or update the checkout until it completes.",
    )


def get_default_cache_root(environment: Mapping[str, str], home: Path) -> Path:
    """Return the cache directory: FAIRLEAD_CACHE, or `fairlead` in XDG_CACHE_HOME or ~/.cache."""
    if environment.get("FAIRLEAD_CACHE"):
        return Path(environment["FAIRLEAD_CACHE"])
    return Path(environment.get("XDG_CACHE_HOME") or home / ".cache") / "fairlead"


def compute_key(*parts: str | bytes) -> str:
    """Hash parts into a cache key. Their boundaries matter, so ("ab", "c") differs from ("a", "bc")."""
    digest = hashlib.sha256()
    for part in parts:
        data = part.encode() if isinstance(part, str) else part
        digest.update(len(data).to_bytes(8, "big") + data)
    return digest.hexdigest()[:KEY_LENGTH]


def compute_tree_digest(directory: Path, paths: Iterable[Path] | None = None) -> str:
    """Hash the relative paths, executable bits and contents of the files in a directory."""
    files = sorted(walk_files(directory) if paths is None else paths)
    parts: list[str | bytes] = []
    for path in files:
        executable = "x" if os.access(path, os.X_OK) else "-"
        parts += [str(path.relative_to(directory)), executable, path.read_bytes()]
    return compute_key(*parts)


def walk_files(directory: Path) -> Iterator[Path]:
    """Yield all files below a directory, except the caches of Python tools."""
    for path in directory.rglob("*"):
        if path.is_file() and not IGNORED_DIRECTORIES & set(path.parts):
            yield path


class BuildCache:
    """Stores image archives, Go programs and other build artifacts on disk, by name and hash of their inputs.

    An artifact gets its final name only when it is complete.
    """

    def __init__(self, root: Path) -> None:
        self.root = root

    def get_image_path(self, name: str, key: str) -> Path:
        """Return the path of an image's archive, which may not exist."""
        return self.root / "images" / f"{name}-{key}.tar"

    def prune_archives(self, name: str) -> None:
        """Remove the oldest archives of an image before a new one is added."""
        pattern = re.compile(rf"{re.escape(name)}-{KEY_PATTERN}\.tar")
        archives = [path for path in (self.root / "images").glob("*.tar") if pattern.fullmatch(path.name)]
        for path in sorted(archives, key=lambda archive: archive.stat().st_mtime, reverse=True)[
            MAX_ARCHIVES_PER_IMAGE - 1 :
        ]:
            path.unlink(missing_ok=True)
            path.with_name(f"{path.name}.json").unlink(missing_ok=True)  # its provenance

    def read_refresh_stamp(self) -> str:
        """Return the value that the last refresh set, or "". It is part of the keys of entries that can age."""
        try:
            return (self.root / "refresh-stamp").read_text(encoding="ascii")
        except FileNotFoundError:
            return ""

    def expire_moving_inputs(self) -> None:
        """Invalidate the images with Debian packages and those pulled by tag, which get updates under the same name."""
        with self.write_atomically(self.root / "refresh-stamp") as temporary:
            temporary.write_text(uuid.uuid4().hex, encoding="ascii")

    def get_binary_path(self, module: str, key: str, name: str) -> Path:
        """Return the path of a Go program, which may not exist."""
        return self.root / "go" / f"{module}-{key}" / name

    def get_directory(self, name: str, key: str) -> Path:
        """Return the cache directory, which may not exist, of an artifact other than an image archive or Go program."""
        return self.root / name / key

    @contextlib.contextmanager
    def write_atomically(self, final: Path) -> Iterator[Path]:
        """Yield a temporary path at which to write a cache entry, so that it appears only when it is complete.

        It is renamed to `final` on success and removed on failure.
        """
        final.parent.mkdir(parents=True, exist_ok=True)
        with self.create_scratch_dir(final.parent) as scratch:
            path = scratch / final.name
            yield path
            if final.is_dir():  # another process finished first, and the same key means the same content
                return
            path.replace(final)

    @contextlib.contextmanager
    def create_scratch_dir(self, parent: Path | None = None) -> Iterator[Path]:
        """Yield a temporary directory on the cache's file system, so that hard links and renames work."""
        parent = parent or self.root
        parent.mkdir(parents=True, exist_ok=True)
        directory = Path(tempfile.mkdtemp(prefix=".new-", dir=parent))
        try:
            yield directory
        finally:
            shutil.rmtree(directory, ignore_errors=True)
