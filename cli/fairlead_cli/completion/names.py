"""Fetches resource names from the controller for shell completion."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Any

from fairlead.api.v1 import docker_pb2
from fairlead_cli.connection.client import Client, connect
from fairlead_cli.connection.lookup import list_clusters, list_nodes, list_waiting_servers
from fairlead_cli.connection.node_selection import build_selector, resolve_nodes, to_node_resource
from fairlead_cli.local_state import contexts
from fairlead_wire.display.formatting import get_short_name

# Kept short, because the user is waiting at the prompt.
TIMEOUT_SECONDS = 2.0


async def fetch_names(kind: str, context: str, params: dict[str, Any]) -> list[str]:
    """Return the sorted names of all resources of a kind, which is a key of `_FETCHERS`.

    `params` contains the parameters that are already on the command line.
    """
    async with asyncio.timeout(TIMEOUT_SECONDS), connect(contexts.find(context)) as client:
        return sorted(await _FETCHERS[kind](client, params))


async def _fetch_cluster_names(client: Client, _: dict[str, Any]) -> Iterable[str]:
    """Fetch the names of all clusters for shell completion."""
    return [get_short_name(cluster.name) for cluster in await list_clusters(client)]


async def _fetch_node_names(client: Client, _: dict[str, Any]) -> Iterable[str]:
    """Fetch the names of all nodes for shell completion."""
    return [get_short_name(node.name) for node in await list_nodes(client)]


async def _fetch_waiting_hostnames(client: Client, _: dict[str, Any]) -> Iterable[str]:
    """Fetch the hostnames of the servers that are waiting for approval to join, for shell completion."""
    return [server.hostname for server in await list_waiting_servers(client)]


async def _fetch_container_names(client: Client, params: dict[str, Any]) -> Iterable[str]:
    """Return the container names on the nodes that the command line selects, or on the fleet's only node."""
    selector = build_selector(params.get("node"), params.get("cluster") or "", bool(params.get("all_nodes")))
    requests = [
        docker_pb2.ListContainersRequest(node=to_node_resource(name), all=True)
        for name in await resolve_nodes(client, selector)
    ]
    responses = await asyncio.gather(*(client.call(client.docker.ListContainers, request) for request in requests))
    return {container.names[0] for response in responses for container in response.containers if container.names}


async def _fetch_all_names(client: Client, params: dict[str, Any]) -> Iterable[str]:
    """Return the names of all clusters, components and nodes."""
    clusters = await list_clusters(client)
    components = {item.component for cluster in clusters for item in cluster.components}
    return (
        {get_short_name(cluster.name) for cluster in clusters}
        | components
        | set(await _fetch_node_names(client, params))
    )


_FETCHERS: dict[str, Callable[[Client, dict[str, Any]], Awaitable[Iterable[str]]]] = {
    "CLUSTER": _fetch_cluster_names,
    "NODE": _fetch_node_names,
    "WAITING": _fetch_waiting_hostnames,
    "CONTAINER": _fetch_container_names,
    "HOSTNAME|NODE|COMPONENT|CLUSTER|RELEASE": _fetch_all_names,
}
