"""Variants of the agent's image for tests of `fairlead agents upgrade`."""

from __future__ import annotations

import json
from collections.abc import Iterator
from contextlib import contextmanager

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.images import image_source
from fairlead_controller.api.dependencies import get_agent_image
from fairlead_testing.lab.cluster import LabCluster

RUN_AGENT = 'exec fairlead-agent "$@"'
CRASH_AFTER_CONNECTING = (
    f'case "$*" in *--dry-run) {RUN_AGENT} ;; esac; timeout 10 fairlead-agent "$@"; echo simulated crash; exit 4'
)


@contextmanager
def build_agent_variant(tag: str, script: str = RUN_AGENT) -> Iterator[str]:
    """Yield the reference of an agent image in this machine's Docker, whose entry point is a shell script."""
    reference = f"fairlead/agent:{tag}"
    entry_point = json.dumps(["/bin/sh", "-c", script, reference])
    ImageBuilder().load([image_source.AGENT])
    container = docker.run("create", get_agent_image()).strip()
    try:
        docker.run("commit", "--change", f"ENTRYPOINT {entry_point}", container, reference)
        yield reference
    finally:
        docker.try_run("rm", container)
        docker.try_run("rmi", reference)


def push_agent_variant(fleet: LabCluster, tag: str, script: str = RUN_AGENT) -> str:
    """Push a variant to the fleet's registry, and return its reference."""
    with build_agent_variant(tag, script) as reference:
        fleet.run("images", "push", reference)
    return reference
