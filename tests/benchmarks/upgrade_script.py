"""The baseline for a minor upgrade: a script that replays the container replacements of an upgrade by Fairlead.

The script replaces the same containers in the same order, and waits for the same health probes. It creates no snapshot
and runs no rehearsal. The agents are stopped while it runs.
"""

from __future__ import annotations

import asyncio
import shlex
from collections.abc import Sequence
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass, replace

from benchmarks import lab_servers
from benchmarks.baseline import FILES_ARCHIVE, PREFIX, build_create_command, record_baseline
from fairlead_agent.components.probes import HostProber
from fairlead_agent.host.paths import HostPaths
from fairlead_testing.lab.server_network import enter_server_network
from fairlead_wire.protocol.task import OnChange, Probe, TaskSpec

PROBE_INTERVAL_SECONDS = 0.1
_EVENT_FORMAT = '{{.TimeNano}} {{index .Actor.Attributes "fairlead.component"}}'
_EVENT_FILTERS = "--filter type=container --filter event=create --filter label=fairlead.component"


@dataclass(frozen=True)
class Replacement:
    """A new container for a component of one node."""

    node: str
    task: TaskSpec


def record_replacements(nodes: Sequence[str], since: float, emulated_version: str) -> list[Replacement]:
    """Return the replacements of a completed upgrade that started at the Unix time `since`, in their order.

    A component that was replaced twice had the emulated version first.
    """
    assignments = {node: record_baseline(node).assignment for node in nodes}
    command = f"docker events --since {since} --until $(date +%s) {_EVENT_FILTERS} --format '{_EVENT_FORMAT}'"
    events = sorted(
        (int(nanoseconds), node, component)
        for node in nodes
        for nanoseconds, component in map(str.split, lab_servers.run_script(node, command).splitlines())
    )
    created = [(node, component) for _, node, component in events]
    replacements = []
    for position, (node, component) in enumerate(created):
        task = assignments[node].find_task(component)
        assert task is not None, f"{node} no longer runs {component}"
        if (node, component) in created[position + 1 :]:
            task = replace(task, args=(*task.args, f"--emulated-version={emulated_version}"))
        replacements.append(Replacement(node, task))
    return replacements


def prepare_servers(replacements: Sequence[Replacement]) -> None:
    """Stop the agents, and write the configuration files that the new containers read at startup."""
    for node in {replacement.node for replacement in replacements}:
        inputs = (file for replacement in replacements if replacement.node == node for file in replacement.task.inputs)
        paths = {file.path.lstrip("/") for file in inputs if file.on_change is OnChange.REPLACE}
        extract = f"tar -C / -xf {FILES_ARCHIVE} {shlex.join(paths)}" if paths else ""
        lab_servers.run_script(node, f"docker stop fairlead-agent\n{extract}")


def replay(replacements: Sequence[Replacement]) -> None:
    """Replace each container, and wait until its replacement is healthy."""
    for replacement in replacements:
        node, task = replacement.node, replacement.task
        old, new = task.container_name, f"{PREFIX}{task.component}"
        create = shlex.join(build_create_command(task))
        lab_servers.run_script(node, f"{create}\ndocker stop {old}\ndocker start {new}")
        with ThreadPoolExecutor(1, initializer=enter_server_network, initargs=(node,)) as pool:
            pool.submit(asyncio.run, _wait_until_healthy(node, task.probe)).result()
        lab_servers.run_script(node, f"docker rm {old}\ndocker rename {new} {old}")


async def _wait_until_healthy(node: str, probe: Probe) -> None:
    prober = HostProber(HostPaths(str(lab_servers.get_root_path(node))))
    deadline = asyncio.get_running_loop().time() + probe.start_timeout_ms / 1000
    try:
        while not (result := await prober.probe(probe)).healthy:
            if asyncio.get_running_loop().time() > deadline:
                raise RuntimeError(f"a container on {node} did not become healthy: {result.message}")
            await asyncio.sleep(PROBE_INTERVAL_SECONDS)
    finally:
        prober.close()
