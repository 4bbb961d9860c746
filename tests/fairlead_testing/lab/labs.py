"""Creates labs for the duration of a block: with `fairlead lab up`, or as servers that a test joins itself.

With FAIRLEAD_KEEP_LABS set, a lab is kept after the block.
"""

from __future__ import annotations

import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager

from rich.console import Console

from fairlead_cli.bringup.progress import create_display
from fairlead_cli.bringup.steps import run_steps
from fairlead_cli.lab import bringup, down, product_cli, servers, settings
from fairlead_cli.lab.images.image_source import ImageSource
from fairlead_cli.lab.names import AddonSet, Lab, PodRuntime
from fairlead_testing.lab.cluster import LabCluster

UP_TIMEOUT_SECONDS = 2400.0  # with an empty cache, most of this time compiles Kubernetes
_CLUSTER_STEPS = ("cluster", "components", "pod")


def lab_command(*args: str) -> subprocess.CompletedProcess[str]:
    """Run a `fairlead lab` command and return its result, even if it fails."""
    command = [str(product_cli.find_executable("fairlead")), "lab", *args]
    return subprocess.run(command, capture_output=True, text=True, timeout=UP_TIMEOUT_SECONDS, check=False)


@contextmanager
def run_lab(lab: Lab, *options: str) -> Iterator[LabCluster]:
    """Run a new lab from `fairlead lab up`. `options` adds the settings that `lab` does not have."""
    sizes = {"servers": lab.servers, "control-planes": lab.control_planes, "controllers": lab.controllers}
    values = {"name": lab.name, "zones": lab.zones, "kubernetes": lab.kubernetes, **sizes}
    with _own_lab(lab) as cluster:
        result = lab_command("up", *(f"--{name}={value}" for name, value in values.items() if value), *options)
        assert result.returncode == 0, result.stdout + result.stderr
        yield cluster


@contextmanager
def run_bare_servers(
    lab: Lab, runtime: PodRuntime = PodRuntime.DOCKER, is_dual_stack: bool = False
) -> Iterator[LabCluster]:
    """Run a controller, and servers that have Docker and the images but no agent. The spec has the basic add-ons."""
    with _own_lab(lab) as cluster:
        settings.save_addons(lab, AddonSet.BASIC)
        settings.save_runtime(lab, runtime)
        if is_dual_stack:
            settings.enable_dual_stack(lab)
        create_missing_servers(lab)
        assert {str(servers.get_engine_version(node)).partition(".")[0] for node in lab.nodes} == {lab.docker}
        yield cluster


def create_missing_servers(lab: Lab) -> None:
    """Create the lab's missing servers and controller, without agents or a cluster."""
    skipped = (*_CLUSTER_STEPS, *(f"agent {node}" for node in lab.nodes))
    steps = [step for step in bringup.build_steps(lab, ImageSource(lab.kubernetes)) if step.name not in skipped]
    with create_display(Console(quiet=True), steps) as display:
        run_steps(steps, display)


@contextmanager
def _own_lab(lab: Lab) -> Iterator[LabCluster]:
    """Remove a lab before and after the block, and print its state if the block fails."""
    cluster = LabCluster(lab)
    down.remove_lab(lab)
    try:
        yield cluster
    except Exception:
        print(cluster.describe())
        raise
    finally:
        if not os.environ.get("FAIRLEAD_KEEP_LABS"):
            down.remove_lab(lab)
