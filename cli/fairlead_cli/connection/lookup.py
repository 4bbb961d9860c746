"""Controller queries for clusters, nodes and concerns that several commands share."""

from __future__ import annotations

from collections.abc import Iterable
from typing import TYPE_CHECKING

from fairlead.api.v1 import clusters_pb2, concerns_pb2, fleet_pb2, nodes_pb2
from fairlead_cli.connection.client import UNKNOWN_THERE, Client
from fairlead_cli.render.concerns import is_warning
from fairlead_wire.errors import FairleadError

if TYPE_CHECKING:
    from fairlead_controller.offline.specs import ClusterConfig


async def get_cluster(client: Client, name: str) -> clusters_pb2.Cluster:
    """Fetch a cluster by its short name."""
    response = await client.call(client.clusters.GetCluster, clusters_pb2.GetClusterRequest(name=f"clusters/{name}"))
    cluster: clusters_pb2.Cluster = response.cluster
    return cluster


async def get_config(client: Client, name: str) -> ClusterConfig:
    """Fetch the `spec` section of a cluster's latest revision, as the controller reads it."""
    # Imported late, because most commands do not need pydantic.
    from fairlead_controller.offline.specs import parse_effective_spec, parse_stored_text

    response = await client.call(client.clusters.GetCluster, clusters_pb2.GetClusterRequest(name=f"clusters/{name}"))
    if response.effective_spec_json:
        return parse_effective_spec(response.effective_spec_json).spec
    return parse_stored_text(response.cluster.spec_yaml).spec


async def list_clusters(client: Client) -> list[clusters_pb2.Cluster]:
    """Fetch all clusters."""
    return await client.pages(client.clusters.ListClusters, clusters_pb2.ListClustersRequest(), "clusters")


async def list_waiting_servers(client: Client) -> list[nodes_pb2.WaitingServer]:
    """Fetch the servers that are waiting for approval to join the fleet."""
    request = nodes_pb2.ListWaitingServersRequest()
    return await client.pages(client.nodes.ListWaitingServers, request, "servers")


async def list_nodes(client: Client, cluster: str = "") -> list[nodes_pb2.Node]:
    """Fetch the nodes of a cluster, or of the whole fleet if `cluster` is empty."""
    request = nodes_pb2.ListNodesRequest(cluster=f"clusters/{cluster}" if cluster else "", page_size=1000)
    return await client.pages(client.nodes.ListNodes, request, "nodes")


async def list_concerns(client: Client, clusters: Iterable[clusters_pb2.Cluster]) -> list[concerns_pb2.Concern]:
    """Fetch all concerns of the fleet.

    If the controller is too old to list concerns, returns those of `clusters`.
    """
    try:
        return await client.pages(client.fleet.ListConcerns, fleet_pb2.ListConcernsRequest(page_size=1000), "concerns")
    except FairleadError as error:
        if error.code != UNKNOWN_THERE:
            raise
        return [concern for cluster in clusters for concern in cluster.concerns]


async def list_warnings(client: Client, cluster: clusters_pb2.Cluster) -> list[concerns_pb2.Concern]:
    """Fetch the warnings of one cluster. Its errors are in `cluster.concerns`."""
    concerns = await list_concerns(client, [cluster])
    return [concern for concern in concerns if concern.cluster == cluster.name and is_warning(concern)]
