"""Reads container lists, resource usage and live logs from a node for the dashboard."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Coroutine
from typing import Any

from fairlead.api.v1 import docker_pb2 as pb
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.web.calls import call_docker
from fairlead_controller.web.html import load_macros
from fairlead_controller.web.live_fragments import Fragments
from fairlead_wire.errors import FairleadError, Invalid
from fairlead_wire.protocol.docker_frames import LogLineDecoder

RESPONSE_TIMEOUT_SECONDS = 15.0
TAIL_LINES = 500
_POD_LABEL, _NAMESPACE_LABEL, _CONTAINER_LABEL = (
    f"io.kubernetes.{key}" for key in ("pod.name", "pod.namespace", "container.name")
)
_OLD_AGENT_MESSAGE = "The agent on this node is too old to read pod logs. Run `fairlead fleet agents upgrade`."
_MACROS = load_macros("node")

SendEvent = Callable[[str, object], Awaitable[None]]
LogFollower = Callable[[SendEvent], Coroutine[Any, Any, None]]
"""Sends one log to a page's stream, and never returns."""


async def render_containers(deps: ApiDependencies, node: str) -> Fragments:
    """Render the table of a node's containers, or the error if the node cannot be queried."""
    try:
        async with asyncio.timeout(RESPONSE_TIMEOUT_SECONDS):
            async with call_docker(deps, "ListContainers", pb.ListContainersRequest(node=f"nodes/{node}")) as responses:
                containers = pb.ListContainersResponse.FromString(await anext(responses, b"")).containers
            async with call_docker(
                deps, "WatchStats", pb.WatchStatsRequest(node=f"nodes/{node}", once=True)
            ) as responses:
                stats_by_name = {
                    container.name: container
                    for container in pb.WatchStatsResponse.FromString(await anext(responses, b"")).stats
                }
    except (FairleadError, TimeoutError) as error:
        return {"containers": _MACROS.containers(node, (), str(error) or "Docker is not responding on this node.")}
    entries = sorted(
        (*_describe_container(container), container.names[0])
        for container in containers
        if container.names and container.labels.get(_CONTAINER_LABEL) != "POD"
    )
    rows = [(kind, title, name, stats_by_name.get(name)) for kind, title, name in entries]
    return {"containers": _MACROS.containers(node, rows, "" if rows else "No running containers.")}


def _describe_container(container: pb.DockerContainer) -> tuple[str, str]:
    """Return a container's kind (pod, Fairlead or other) and its display name."""
    labels = container.labels
    if _POD_LABEL in labels:
        return "pod", f"{labels.get(_NAMESPACE_LABEL)}/{labels[_POD_LABEL]}: {labels.get(_CONTAINER_LABEL)}"
    return ("Fairlead", container.fairlead) if container.fairlead else ("other", container.names[0])


def build_log_request(node: str, container: str) -> pb.ReadLogsRequest:
    """Build the request that follows a Docker container, or NAMESPACE/POD/CONTAINER for a pod on containerd."""
    request = pb.ReadLogsRequest(node=f"nodes/{node}", follow=True, tail=TAIL_LINES)
    if "/" in container.lstrip("/"):
        request.pod_container = container
    else:
        request.container = container
    return request


async def send_log_lines(
    responses: AsyncIterator[bytes], lines: LogLineDecoder, label: str, send_event: SendEvent
) -> None:
    """Send the complete lines in the responses of `ReadLogs`. The page shows `label` before each line."""
    async for response in responses:
        if complete_lines := lines.feed(pb.ReadLogsResponse.FromString(response)):
            await send_event("lines", {"node": label, "lines": complete_lines})


async def follow_log(deps: ApiDependencies, node: str, container: str, send_event: SendEvent) -> None:
    """Send a container's last log lines, then each new line, and finally the reason why the log ended.

    The function never returns, because that would close the stream that also carries the logs of other nodes.
    """
    request = build_log_request(node, container)
    lines = LogLineDecoder()
    end_reason = f"Container {container} stopped or was replaced. Reload the page to see newer logs."
    try:
        async with call_docker(deps, "ReadLogs", request) as responses:
            await send_log_lines(responses, lines, node, send_event)
    except FairleadError as error:
        is_agent_too_old = isinstance(error, Invalid) and request.pod_container
        end_reason = _OLD_AGENT_MESSAGE if is_agent_too_old else str(error)
    await send_event("lines", {"node": node, "lines": lines.get_partial_line(), "ending": end_reason})
    await asyncio.Event().wait()
