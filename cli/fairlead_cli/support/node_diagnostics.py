"""Collects diagnostics about Fairlead's own containers from nodes. Users' containers and pods are excluded."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Sequence
from contextlib import aclosing

from fairlead.api.v1 import docker_pb2
from fairlead_cli.connection.client import Client
from fairlead_cli.support.diagnostics import Diagnostics
from fairlead_wire.protocol.docker_frames import OutputDecoder

MAX_CONCURRENT_NODES = 8
NODE_TIMEOUT_SECONDS = 60.0
LOG_TIMEOUT_SECONDS = 15.0
MAX_LOG_BYTES = 256 * 1024


async def collect_from_nodes(
    client: Client,
    nodes: Sequence[str],
    log_lines: int,
    diagnostics: Diagnostics,
    report_progress: Callable[[str], None],
) -> None:
    """Collect the inspect output and the last `log_lines` log lines of Fairlead's containers on each node."""
    semaphore = asyncio.Semaphore(MAX_CONCURRENT_NODES)
    done = 0

    async def collect_with_timeout(node: str) -> None:
        nonlocal done
        with diagnostics.record_failure(f"Containers on {node}"):
            async with semaphore, asyncio.timeout(NODE_TIMEOUT_SECONDS):
                await _collect_node(client, node, log_lines, diagnostics)
        done += 1
        report_progress(f"Queried {node} ({done} of {len(nodes)})")

    await asyncio.gather(*map(collect_with_timeout, nodes))


async def _collect_node(client: Client, node: str, log_lines: int, diagnostics: Diagnostics) -> None:
    """Collect the inspect output and logs of Fairlead's containers on one node, starting with the agent."""
    name = f"nodes/{node}"
    response = await client.call(client.docker.ListContainers, docker_pb2.ListContainersRequest(node=name, all=True))
    fairlead_containers = sorted(
        (candidate for candidate in response.containers if candidate.fairlead),
        key=lambda candidate: candidate.fairlead != "agent",
    )
    if not any(candidate.fairlead == "agent" for candidate in fairlead_containers):
        diagnostics.gaps.append(
            f"Agent log on {node}: agent container not found (no container has the label fairlead.agent)."
        )
    for container in fairlead_containers:
        path = f"{name}/{container.names[0] if container.names else container.id}"
        with diagnostics.record_failure(f"{path}.json"):
            request = docker_pb2.InspectDockerRequest(node=name, object=container.id)
            diagnostics.documents[f"{path}.json"] = json.loads(
                (await client.call(client.docker.InspectDocker, request)).json
            )
        if log_lines:
            with diagnostics.record_failure(f"{path}.log"):
                logs_request = docker_pb2.ReadLogsRequest(
                    node=name, container=container.id, tail=log_lines, timestamps=True
                )
                diagnostics.logs[f"{path}.log"] = await _read_log_tail(client, logs_request)


async def _read_log_tail(client: Client, request: docker_pb2.ReadLogsRequest) -> str:
    """Return the end of a container's log, in complete lines.

    A partial line could contain a secret without the name that identifies it.
    """
    tail = bytearray()

    def append_to_tail(_: int, data: bytes) -> None:
        tail.extend(data)
        del tail[:-MAX_LOG_BYTES]

    output = OutputDecoder(append_to_tail, terminal=False)
    async with (
        asyncio.timeout(LOG_TIMEOUT_SECONDS),
        aclosing(client.stream(client.docker.ReadLogs, request)) as responses,
    ):
        async for response in responses:
            if response.terminal:
                output = OutputDecoder(append_to_tail, terminal=True)
            output.feed(response.data)
    text = tail.decode(errors="replace")
    return text if len(tail) < MAX_LOG_BYTES else "[earlier lines omitted]\n" + text.partition("\n")[2]
