"""Extracts the registry binary from its image, for the lab's controller to run as the fleet's registry."""

from __future__ import annotations

import shutil
from pathlib import Path

from fairlead_cli.bringup.processes import StepError
from fairlead_cli.builder.builder import BuiltImage, ImageBuilder
from fairlead_cli.builder.cache import compute_key
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.names import Lab

PATH_IN_IMAGE = "/bin/registry"  # in both Fairlead's and the upstream image


def find_binary(lab: Lab) -> Path | None:
    """Return the path of the registry binary, or None if the lab does not have it."""
    return lab.registry_program if lab.registry_program.exists() else None


def install_binary(lab: Lab, image: BuiltImage) -> str:
    """Copy the binary of an image into the lab's directory, and return an error message, empty on success.

    A lab works without the binary, because images are loaded directly into its servers.
    """
    cache = ImageBuilder().cache
    cached = cache.get_directory("programs", compute_key(image.image_id)) / "registry"
    if not cached.exists():
        try:
            with cache.write_atomically(cached) as temporary:
                extract_binary(lab, image.images[0], temporary)
        except StepError as error:
            return error.message
    with cache.write_atomically(lab.registry_program) as temporary:
        shutil.copy(cached, temporary)
    return ""


def extract_binary(lab: Lab, image: str, out: Path) -> None:
    """Copy the binary out of an image on the host's Docker Engine."""
    name = f"{lab.name}-registry-program"  # the image declares a volume, which must be removed too
    try:
        docker.try_run("container", "rm", "--force", "--volumes", name)
        docker.run("create", "--pull=never", "--name", name, "--label", lab.label, "--network", "none", image)
        docker.run("cp", f"{name}:{PATH_IN_IMAGE}", str(out))
    finally:
        docker.try_run("container", "rm", "--force", "--volumes", name)
