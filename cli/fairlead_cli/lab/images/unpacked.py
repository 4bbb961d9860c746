"""Unpacks the servers' images once, and hard-links them into each new server instead of loading them again.

Loading is by far the most expensive part of creating a lab: one gigabyte per server is read, hashed and written twice.
Every server's Docker Engine produces the same files, so they are cached. A new server's volumes get hard links to them
before its Engine first starts, which costs no time, disk space or memory. This is safe because the files of a layer
never change. Directories and image metadata are copied.

If Docker's volumes are not accessible (a remote Engine, or not root), each server loads the images instead.
"""

from __future__ import annotations

import re
import shutil
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from tempfile import TemporaryDirectory

from fairlead_cli.bringup.processes import try_command
from fairlead_cli.bringup.steps import ReportStatus
from fairlead_cli.bringup.wait import STALL_TIMEOUT_SECONDS
from fairlead_cli.builder.builder import BuiltImage, ImageBuilder
from fairlead_cli.builder.cache import KEY_PATTERN, compute_key
from fairlead_cli.images.process import run_tool
from fairlead_cli.lab import servers
from fairlead_cli.lab.host import docker, machine
from fairlead_cli.lab.images import image_source
from fairlead_cli.lab.names import VOLUMES, Lab
from fairlead_cli.lab.network import LabAddresses

MAX_CACHED_VERSIONS = 4  # versions share the files of their common layers
LINK_SCRIPT = 'mount --bind / "$1" && cp --archive --link "$1$2" "$1$3"'
STOP_TIMEOUT_SECONDS = 60
SNAPSHOTS = "io.containerd.snapshotter.v1.overlayfs"
ADVICE = "Run `df -h` to check for a full disk"


@dataclass(frozen=True)
class ImageStoreLayout:
    """The location of an image store on a server: its volume, and the paths of its layers and metadata in it."""

    volume: str
    layers: tuple[str, ...]
    metadata: tuple[str, ...]


# Docker uses one of these two stores. containerd's directories always exist, because containerd runs the containers.
STORE_LAYOUTS = (
    ImageStoreLayout("docker", ("overlay2",), ("image",)),
    ImageStoreLayout(
        "containerd",
        ("io.containerd.content.v1.content", f"{SNAPSHOTS}/snapshots"),
        ("io.containerd.metadata.v1.bolt", f"{SNAPSHOTS}/metadata.db"),
    ),
)


def get_cache_directory(server: BuiltImage, images: Sequence[BuiltImage]) -> Path:
    """Return the directory that caches a lab server's Docker image store with these images loaded. It may not exist."""
    ids = sorted(image.image_id for image in images)
    return ImageBuilder().cache.get_directory("servers", f"{compute_key(server.image_id)}-{compute_key(*ids)}")


def find_predecessor(directory: Path) -> Path | None:
    """Return the newest cached image store that was created by the same server image as `directory`, or None."""
    candidates = directory.parent.glob(f"{directory.name.partition('-')[0]}-*")
    return max(candidates, key=lambda path: path.stat().st_mtime, default=None)


def find_cached(server: BuiltImage, images: Sequence[BuiltImage]) -> Path | None:
    """Return the cached Docker image store of a lab server with these images loaded, or None if there is none."""
    directory = get_cache_directory(server, images)
    return directory if directory.is_dir() else None


def unpack_into_cache(
    lab: Lab, addresses: LabAddresses, server: BuiltImage, images: Sequence[BuiltImage], report: ReportStatus
) -> bool:
    """Load images on a temporary lab server, cache its Docker image store, and return whether that was possible.

    The server starts with the newest cached store, so that only changed images are loaded.
    """
    directory = get_cache_directory(server, images)
    with create_temporary_server(lab, addresses, server) as name:
        if (volumes := find_writable_volumes(name)) is None:
            return False
        if predecessor := find_predecessor(directory):
            populate_volumes(predecessor, name)
        report("starting a temporary Docker Engine to unpack the images")
        servers.start_server(name)
        image_source.load_missing_images(name, images, report)
        image_source.remove_other_images(name, images)
        docker.run("stop", "--time", str(STOP_TIMEOUT_SECONDS), name, timeout=STOP_TIMEOUT_SECONDS + 10)
        return save_to_cache(volumes, directory)


@contextmanager
def create_temporary_server(lab: Lab, addresses: LabAddresses, server: BuiltImage) -> Iterator[str]:
    """Create a stopped server without a network, yield its name, and remove it after the block."""
    name = f"{lab.name}-unpacking"
    remove_temporary_server(name)
    try:
        arguments = ["create", *servers.list_container_options(lab, name), "--network", "none"]
        for store in STORE_LAYOUTS:
            docker.run("volume", "create", "--label", lab.label, f"{name}-{store.volume}")
            arguments += ["--volume", f"{name}-{store.volume}:{VOLUMES[store.volume]}"]
        docker.run(*arguments, server.images[0])
        docker.extract_archive(name, servers.write_server_files(lab, name, addresses.registry))
        yield name
    finally:
        remove_temporary_server(name)


def remove_temporary_server(name: str) -> None:
    """Remove the temporary server and its volumes, if they exist."""
    docker.try_run("container", "rm", "--force", name)
    docker.try_run("volume", "rm", "--force", *(f"{name}-{store.volume}" for store in STORE_LAYOUTS))


def find_writable_volumes(server: str) -> dict[str, Path] | None:
    """Return the paths of a server's image store volumes, or None if this user is not root or the Engine is remote."""
    if not machine.is_root():
        return None
    kinds = [store.volume for store in STORE_LAYOUTS]
    output = docker.run("volume", "inspect", "--format", "{{.Mountpoint}}", *(f"{server}-{kind}" for kind in kinds))
    paths = dict(zip(kinds, map(Path, output.splitlines()), strict=True))
    return paths if all(path.is_dir() for path in paths.values()) else None


def save_to_cache(volumes: Mapping[str, Path], cache_dir: Path) -> bool:
    """Cache the image store of a stopped Docker Engine. Return False if the store has an unknown layout."""
    for store in STORE_LAYOUTS:
        source = volumes[store.volume]
        if all((source / part).exists() for part in (*store.layers, *store.metadata)):
            with ImageBuilder().cache.write_atomically(cache_dir) as temporary:
                temporary.mkdir()
                clone_image_store(store, source, temporary / store.volume)
            prune_old_versions(cache_dir)
            return True
    return False


def prune_old_versions(newest: Path) -> None:
    """Remove all but the newest cache directories next to `newest`. Servers keep the files that they have linked."""
    versions = [path for path in newest.parent.iterdir() if re.fullmatch(f"({KEY_PATTERN}-?)+", path.name)]
    for path in sorted(versions, key=lambda version: version.stat().st_mtime, reverse=True)[MAX_CACHED_VERSIONS:]:
        shutil.rmtree(path, ignore_errors=True)


def populate_volumes(cache_dir: Path, server: str) -> bool:
    """Link unpacked images into the volumes of a server that has never run, and return whether that was possible."""
    if (volumes := find_writable_volumes(server)) is None:
        return False
    for store in STORE_LAYOUTS:
        if (cache_dir / store.volume).is_dir():
            clone_image_store(store, cache_dir / store.volume, volumes[store.volume])
    return True


def clone_image_store(store: ImageStoreLayout, source: Path, target: Path) -> None:
    """Hard-link the layers and copy the metadata of an image store, replacing leftovers of an interrupted attempt.

    Across file systems, the layers are copied too.
    """
    for part in (*store.layers, *store.metadata):
        shutil.rmtree(target / part, ignore_errors=True)
        (target / part).parent.mkdir(parents=True, exist_ok=True)
    for part in store.layers:
        if not try_hard_link(source / part, (target / part).parent):
            shutil.rmtree(target / part, ignore_errors=True)
            copy_directory(source / part, (target / part).parent)
    for part in store.metadata:
        copy_directory(source / part, (target / part).parent)


def try_hard_link(source: Path, target: Path) -> bool:
    """Hard-link a directory's files into another directory, and return whether that worked.

    Hard links cannot cross mounts, even of one file system, and dockerd makes its data directory a separate mount. So
    `cp` runs in a private mount namespace, below a bind mount of the root file system that contains both paths.
    """
    if len({path.stat().st_dev for path in (Path("/"), source, target)}) > 1:
        return False
    with TemporaryDirectory(prefix="fairlead-") as view:
        arguments: list[str | Path] = [
            "unshare",
            "--mount",
            "sh",
            "-c",
            LINK_SCRIPT,
            "sh",
            view,
            source.resolve(),
            target.resolve(),
        ]
        return try_command(arguments, timeout=STALL_TIMEOUT_SECONDS).ok


def copy_directory(source: Path, target: Path) -> None:
    """Copy a directory into another one, preserving the owners, devices and extended attributes that layers need."""
    command = ["cp", "--archive", "--reflink=auto", "--verbose", str(source), str(target)]  # output counts as progress
    run_tool(command, timeout=STALL_TIMEOUT_SECONDS, advice=ADVICE)
