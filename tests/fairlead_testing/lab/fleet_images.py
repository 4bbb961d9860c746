"""Pushes images to a lab's fleet registry, and finds out from where a node has pulled an image."""

from __future__ import annotations

import re
from collections.abc import Mapping

from fairlead_cli.bringup.processes import run_checked
from fairlead_cli.lab import product_cli
from fairlead_testing.images.engine_image import get_docker_socket
from fairlead_testing.lab.cluster import LabCluster
from fairlead_testing.lab.labs import UP_TIMEOUT_SECONDS


def push_images(lab: LabCluster, images: Mapping[str, str]) -> None:
    """Build images on this machine and push them to the lab's fleet. `images` maps recipe names to references."""
    for recipe, image in images.items():
        args = ["images", "build", recipe, "--engine", f"unix://{get_docker_socket()}"]
        run_checked([product_cli.find_executable("fairlead"), *args], timeout=UP_TIMEOUT_SECONDS, advice="")
        lab.run("images", "push", image)


def list_pull_sources(agent_log: str, image: str) -> list[str]:
    """Return the address of the fleet registry or seed for each pull of an image or its builds in an agent's log."""
    return re.findall(rf"pulled {re.escape(image)}(?:-build\.\w+)? from fleet registry (\S+)", agent_log)
