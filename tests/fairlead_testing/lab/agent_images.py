"""Variants of the agent's image for tests of `fairlead agents upgrade`."""

from __future__ import annotations

import json

from fairlead_cli.builder.builder import ImageBuilder
from fairlead_cli.lab.host import docker
from fairlead_cli.lab.images import image_source
from fairlead_controller.api.dependencies import get_agent_image
from fairlead_testing.lab.bare_servers import BareServers

RUN_AGENT = 'exec fairlead-agent "$@"'


def push_agent_variant(fleet: BareServers, tag: str, script: str = RUN_AGENT) -> str:
    """Push an agent image whose entry point is a shell script to the fleet's registry, and return its reference."""
    reference, entry_point = f"fairlead/agent:{tag}", json.dumps(["/bin/sh", "-c", script, tag])
    ImageBuilder().load([image_source.AGENT])
    container = docker.run("create", get_agent_image()).strip()
    try:
        docker.run("commit", "--change", f"ENTRYPOINT {entry_point}", container, reference)
        result = fleet.fairlead("images", "push", reference, timeout=300)
        assert result.ok, result.errors
    finally:
        docker.try_run("rm", container)
        docker.try_run("rmi", reference)
    return reference
