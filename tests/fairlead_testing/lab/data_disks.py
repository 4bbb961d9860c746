"""Builds and caches a data disk with Docker's image store for virtual machines.

The disk is separate from the root disk, so that a rebuilt image does not install Debian again.
"""

from __future__ import annotations

import secrets
import shutil
from collections.abc import Sequence
from pathlib import Path

from fairlead_cli.builder.builder import BuiltImage, ImageBuilder
from fairlead_cli.builder.cache import compute_key
from fairlead_cli.lab import servers
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.images import unpacked
from fairlead_testing.lab.debian_disk import write_file_system

SIZE = "64G"  # The file is sparse. A tenth of it is enough for a lab.
LOAD_TIMEOUT_SECONDS = 300.0
IMAGE_STORE_DIRECTORIES = ("image", "overlay2")  # Docker 20.10 to 29 share this format


def ensure_image_disk(recipes: Sequence[str]) -> Path:
    """Return a disk for /var/lib/docker that has the recipes' images, as if `docker load` had loaded them."""
    images = list(ImageBuilder().build(recipes).values())
    ids = sorted(f"{image.image_id} {image.images}" for image in images)
    cache = ImageBuilder().cache
    final = cache.get_directory("virtual-machine-images", compute_key(*ids, SIZE))
    if not final.exists():
        with cache.write_atomically(final) as directory, cache.create_scratch_dir() as root:
            directory.mkdir()
            _unpack_images(images, root)
            write_file_system(root, directory / "disk.ext4", SIZE)
        unpacked.prune_old_versions(final)
    return final / "disk.ext4"


def _unpack_images(images: Sequence[BuiltImage], root: Path) -> None:
    """Load images into a temporary Docker Engine whose data root is `root`, and keep only its image store."""
    [server] = ImageBuilder().load(["lab-node"]).values()
    name = f"fairlead-unpacking-{secrets.token_hex(4)}"
    options = ("--pull=never", "--privileged", "--network=none", "--tmpfs=/run", f"--volume={root}:/var/lib/docker")
    docker.run("create", "--name", name, *options, server.images[0], "--storage-driver=overlay2")
    try:
        servers.start_server(name)
        for image in images:
            docker.load_archive(name, image.archive, LOAD_TIMEOUT_SECONDS)
        docker.run("stop", "--time=30", name)
    finally:
        docker.try_run("rm", "--force", "--volumes", name)
    for path in root.iterdir():
        if path.name not in IMAGE_STORE_DIRECTORIES:
            shutil.rmtree(path) if path.is_dir() else path.unlink()
