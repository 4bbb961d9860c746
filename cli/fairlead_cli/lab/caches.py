"""Measures and deletes the caches of image builds and labs.

FAIRLEAD_CACHE may name a directory that also has the user's files. Only entries with the names that Fairlead generates
are therefore deleted.
"""

from __future__ import annotations

import re
import shutil
import stat
from collections.abc import Iterable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from fairlead_cli.builder.assembly import BUILD_BASE_REPOSITORY
from fairlead_cli.builder.cache import KEY_LENGTH, BuildCache
from fairlead_cli.builder.go.toolchain import CACHE_DIRECTORIES
from fairlead_cli.builder.locks import lock_entry
from fairlead_cli.lab.host import docker, machine
from fairlead_cli.lab.host.processes import LabError
from fairlead_cli.lab.lock import lock_lab
from fairlead_cli.lab.names import Lab

ENTRY_NAME = re.compile(
    rf"([\w@.-]+-)?[0-9a-f]{{{KEY_LENGTH}}}(amd64|arm64)?(\.tar)?(\.json)?|go1\.[\d.]+-(x86_64|aarch64)"
)
SCRATCH_NAME = re.compile(r"\.new-\w{8}")
DOCKER_REPOSITORIES = (BUILD_BASE_REPOSITORY, "fairlead/lab-node*")
BLOCK_BYTES = 512


@dataclass(frozen=True)
class CachePart:
    """A group of cache directories. An intermediate part is used only to build images that are not cached."""

    name: str
    content: str
    directories: tuple[str, ...]
    is_intermediate: bool = False


PARTS = (
    CachePart(
        "build",
        "Go toolchains, modules and compiled packages, and files of interrupted builds",
        ("toolchain", *CACHE_DIRECTORIES.values()),
        is_intermediate=True,
    ),
    CachePart("images", "Image archives and their programs", ("images", "go", "downloads", "programs", "python")),
    CachePart(
        "servers",
        "Unpacked images and disks for new servers",
        ("servers", "registry", "virtual-machine", "virtual-machine-images", "virtual-machine-docker"),
    ),
)


def list_entries(cache: BuildCache, part: CachePart) -> list[Path]:
    """Return the files and directories that Fairlead created in a part of the cache."""
    entries = _list_matching(cache, part.directories, ENTRY_NAME)
    if part.is_intermediate:
        entries += _list_matching(cache, ["", *(name for item in PARTS for name in item.directories)], SCRATCH_NAME)
    return entries


def measure_bytes(entries: Iterable[Path]) -> int:
    """Return the disk space of files and directories. Hard links count once, and symbolic links are not followed."""
    sizes: dict[tuple[int, int], int] = {}
    pending = list(entries)
    while pending:
        path = pending.pop()
        with suppress(OSError):  # a running build deletes files
            status = path.lstat()
            sizes[status.st_dev, status.st_ino] = status.st_blocks * BLOCK_BYTES
            pending += path.iterdir() if stat.S_ISDIR(status.st_mode) else ()
    return sum(sizes.values())


def delete_entries(cache: BuildCache, entries: Iterable[Path]) -> None:
    """Delete cache entries. Each is renamed first, because the rest of an interrupted deletion would look complete."""
    for path in entries:
        try:
            with cache.create_scratch_dir(path.parent) as trash:
                path.rename(trash / path.name)
                shutil.rmtree(trash)
        except OSError as error:
            raise LabError(f"cannot delete {path}: {error.strerror}", "Run the command as the cache's owner") from error


def remove_docker_images() -> list[str]:
    """Remove the build bases and server images that no container uses, and return their names."""
    filters = [f"--filter=reference={repository}" for repository in DOCKER_REPOSITORIES]
    names = docker.try_run("images", *filters, "--format={{.Repository}}:{{.Tag}}").output.split()
    return [name for name in names if docker.try_run("image", "rm", name).ok]


@contextmanager
def lock_cache(cache: BuildCache) -> Iterator[None]:
    """Hold the locks of all labs. Raises LabError if a lab command or an image build is running."""

    def refuse() -> None:
        raise LabError("an image build is using the cache", "Wait for the build to finish, then try again")

    with ExitStack() as locks:
        for path in (machine.get_state_home() / "labs").glob(".*.lock"):
            locks.enter_context(lock_lab(Lab(path.stem.removeprefix("."))))
        for path in (cache.root / "locks").glob("*"):
            with lock_entry(cache, path.name, refuse):  # there can be too many to keep open
                pass
        yield


def _list_matching(cache: BuildCache, directories: Iterable[str], pattern: re.Pattern[str]) -> list[Path]:
    return [path for name in directories for path in (cache.root / name).glob("*") if pattern.fullmatch(path.name)]
