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

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.builder.assembly import BUILD_BASE_REPOSITORY
from fairlead_cli.builder.cache import KEY_PATTERN, BuildCache
from fairlead_cli.builder.go.toolchain import CACHE_DIRECTORIES
from fairlead_cli.builder.locks import WHOLE_CACHE, lock_entry
from fairlead_cli.builder.recipe_loading import load_recipes
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.lock import lock_lab
from fairlead_cli.lab.names import Lab
from fairlead_cli.system.shipped_files import ROOT
from fairlead_wire.util.config_paths import get_state_home

SCRATCH_NAME = re.compile(r"\.new-\w{8}")
DOCKER_REPOSITORIES = (BUILD_BASE_REPOSITORY, "fairlead/lab-node*", "fairlead/python-base")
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
    entries = _list_matching(cache, part.directories, _build_entry_pattern())
    if part.is_intermediate:
        scratch = _list_matching(cache, ["", *(name for item in PARTS for name in item.directories)], SCRATCH_NAME)
        entries += [path for path in scratch if path.is_dir() and stat.S_IMODE(path.stat().st_mode) == 0o700]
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
            raise StepError(
                f"cannot delete {path}: {error.strerror}", "Run the command as the cache's owner"
            ) from error


def remove_docker_images() -> list[str]:
    """Remove the build bases and server images that no container uses, and return their names."""
    filters = [f"--filter=reference={repository}" for repository in DOCKER_REPOSITORIES]
    names = docker.try_run("images", *filters, "--format={{.Repository}}:{{.Tag}}").output.split()
    return [name for name in names if docker.try_run("image", "rm", name).ok]


@contextmanager
def lock_cache(cache: BuildCache) -> Iterator[None]:
    """Hold the locks of the cache and of all labs. Raises StepError if a lab command or an image build is running."""

    def refuse() -> None:
        raise StepError("an image build is using the cache", "Wait for the build to finish, then try again")

    with ExitStack() as locks:
        for path in (get_state_home() / "labs").glob(".*.lock"):
            locks.enter_context(lock_lab(Lab(path.stem.removeprefix("."))))
        locks.enter_context(lock_entry(cache, WHOLE_CACHE, refuse))
        yield


def _build_entry_pattern() -> re.Pattern[str]:
    """Return the pattern of entry names: cache keys, a recipe or Go module with a key, or a Go toolchain."""
    catalog = load_recipes(ROOT)
    names = "|".join(map(re.escape, (*catalog.recipes, *catalog.modules)))
    artifact = rf"({names})(@v[\d.]+)?(-upstream|-bundled)?(-amd64|-arm64)?-{KEY_PATTERN}(\.tar)?"
    return re.compile(rf"({artifact}|({KEY_PATTERN}-?)+(amd64|arm64)?)(\.json)?|go1\.[\d.]+-(x86_64|aarch64)")


def _list_matching(cache: BuildCache, directories: Iterable[str], pattern: re.Pattern[str]) -> list[Path]:
    return [path for name in directories for path in (cache.root / name).glob("*") if pattern.fullmatch(path.name)]
