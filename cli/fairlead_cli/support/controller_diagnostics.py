"""Collects diagnostics from the controller, and chooses the nodes to collect from."""

from __future__ import annotations

import platform
from collections.abc import Sequence
from datetime import UTC, datetime
from importlib.metadata import version

from fairlead.api.v1 import clusters_pb2, events_pb2, fleet_pb2, images_pb2, nodes_pb2, operations_pb2, registries_pb2
from fairlead_cli.connection import request_id
from fairlead_cli.connection.client import Client, NoController
from fairlead_cli.connection.lookup import list_nodes
from fairlead_cli.render.plain_values import to_plain
from fairlead_cli.support.diagnostics import Diagnostics
from fairlead_wire.display.formatting import get_short_name
from fairlead_wire.errors import FairleadError, Missing, Unidentified
from fairlead_wire.kubernetes.spec_yaml import load_spec_document

LIST_TIMEOUT_SECONDS = 60.0
MAX_EVENTS = 1000
MAX_CONCERNS = 1000
MAX_OPERATIONS = 100
MAX_COMPONENTS = 500
_HEALTHY_STATES = ("healthy", "completed")
_MAX_LISTED_NAMES = 10


async def collect_from_controller(
    client: Client, diagnostics: Diagnostics
) -> tuple[list[nodes_pb2.Node], list[clusters_pb2.Cluster]]:
    """Collect the controller's diagnostics, and return the fleet's nodes and clusters.

    Raises NoController or Unidentified if nothing can be collected.
    """
    await _collect_versions(client, diagnostics)
    nodes = []
    clusters = []
    with diagnostics.record_failure("nodes.json"):
        nodes = await list_nodes(client)
        diagnostics.documents["nodes.json"] = [to_plain(node) for node in nodes]
    with diagnostics.record_failure("Clusters"):
        clusters_request = clusters_pb2.ListClustersRequest(page_size=5)  # each cluster includes all its components
        clusters = await client.pages(client.clusters.ListClusters, clusters_request, "clusters")
    for cluster in clusters:
        _collect_cluster(cluster, diagnostics)
    for name, method, request in (
        ("concerns", client.fleet.ListConcerns, fleet_pb2.ListConcernsRequest(page_size=MAX_CONCERNS)),
        ("why", client.events.Explain, events_pb2.ExplainRequest()),
        (
            "operations",
            client.operations.ListOperations,
            operations_pb2.ListOperationsRequest(page_size=MAX_OPERATIONS),
        ),
        ("events", client.events.ListEvents, events_pb2.ListEventsRequest(page_size=MAX_EVENTS)),
        ("images", client.images.ListFleetImages, images_pb2.ListFleetImagesRequest()),
        ("registries", client.registries.ListRegistries, registries_pb2.ListRegistriesRequest()),
    ):
        with diagnostics.record_failure(f"{name}.json"):
            document = diagnostics.documents[f"{name}.json"] = to_plain(
                await client.call(method, request, LIST_TIMEOUT_SECONDS)
            )
            if document.pop("next_page_token", ""):
                diagnostics.gaps.append(f"{name}.json: truncated to the first page of results.")
    return nodes, clusters


async def _collect_versions(client: Client, diagnostics: Diagnostics) -> None:
    """Collect the client and controller versions and the fleet's description."""
    versions = diagnostics.documents["versions.json"] = {
        "time": datetime.now(UTC).isoformat(timespec="seconds"),
        "request": request_id.get_current(),
        "client": version("fairlead"),
        "python": platform.python_version(),
        "grpc": version("grpcio"),
        "system": f"{platform.system()} {platform.release()} {platform.machine()}",
    }
    try:
        fleet = (await client.call(client.fleet.GetFleet, fleet_pb2.GetFleetRequest())).fleet
    except (NoController, Unidentified):
        raise
    except FairleadError as error:
        diagnostics.gaps.append(f"fleet.json: {error.message}")
    else:
        diagnostics.documents["fleet.json"] = to_plain(fleet)
        versions["controller"] = fleet.controller_version


def _collect_cluster(cluster: clusters_pb2.Cluster, diagnostics: Diagnostics) -> None:
    """Collect a cluster's status and spec."""
    document = diagnostics.documents[f"{cluster.name}.json"] = to_plain(cluster)
    for release in document["releases"]:  # A controller of 0.4.0 sends the log of a failed hook.
        release["log_lines"] = []
    if len(cluster.components) > MAX_COMPONENTS:
        document["components"] = sorted(
            document["components"], key=lambda component: component["state"] in _HEALTHY_STATES
        )[:MAX_COMPONENTS]
        diagnostics.gaps.append(
            f"{cluster.name}.json: truncated to {MAX_COMPONENTS} of {len(cluster.components)} components, unhealthy "
            "ones first."
        )
    with diagnostics.record_failure(f"{cluster.name}.yaml"):
        # Store the parsed spec, so that secrets are recognized by their keys in any notation and comments are dropped.
        diagnostics.documents[f"{cluster.name}.yaml"] = load_spec_document(document.pop("spec_yaml")).content


def prioritize_nodes(
    nodes: Sequence[nodes_pb2.Node], clusters: Sequence[clusters_pb2.Cluster], limit: int, diagnostics: Diagnostics
) -> list[str]:
    """Return the names of up to `limit` reachable nodes to collect from, most relevant first.

    The order is: control plane nodes of unhealthy clusters, unhealthy nodes, other control plane nodes, then the rest.
    """
    reachable = [get_short_name(node.name) for node in nodes if node.state == nodes_pb2.NODE_STATE_REACHABLE]
    reachable = _sort_by_relevance(reachable, clusters)
    if unreachable := [get_short_name(node.name) for node in nodes if node.state != nodes_pb2.NODE_STATE_REACHABLE]:
        diagnostics.gaps.append(
            f"Containers on {_summarize_names(unreachable)}: node unreachable. Run `docker logs fairlead-agent` on "
            "the node to find out why."
        )
    if reachable[limit:]:
        diagnostics.gaps.append(
            f"Containers on {_summarize_names(reachable[limit:])}: skipped because of the --max-nodes limit. Raise "
            "the limit, or select nodes with --node."
        )
    return reachable[:limit]


def _sort_by_relevance(names: Sequence[str], clusters: Sequence[clusters_pb2.Cluster]) -> list[str]:
    """Return node names in the order that `prioritize_nodes` describes."""
    unhealthy: set[str] = set()
    healthy_cluster_planes: set[str] = set()
    unhealthy_cluster_planes: set[str] = set()
    for cluster in clusters:
        failing = {component.node for component in cluster.components if component.state not in _HEALTHY_STATES}
        unhealthy |= failing | {node for concern in cluster.concerns for node in concern.nodes}
        control_planes = {component.node for component in cluster.components if component.component == "etcd"}
        if failing or cluster.concerns:
            unhealthy_cluster_planes |= control_planes
        else:
            healthy_cluster_planes |= control_planes
    groups = (unhealthy_cluster_planes, unhealthy, healthy_cluster_planes)
    return sorted(names, key=lambda name: [name not in group for group in groups])


def validate_node_names(names: Sequence[str], nodes: Sequence[nodes_pb2.Node]) -> list[str]:
    """Return the requested node names without duplicates.

    Raises Missing if a node is not in the fleet.
    """
    requested = list(dict.fromkeys(map(get_short_name, names)))
    if nodes and (unknown := set(requested) - {get_short_name(node.name) for node in nodes}):
        raise Missing(f"Node {_summarize_names(sorted(unknown))} not found.", "Run `fairlead node ls` to list nodes.")
    return requested


def _summarize_names(names: Sequence[str]) -> str:
    """Join the first few names, followed by the number of remaining ones."""
    return ", ".join(names[:_MAX_LISTED_NAMES]) + (
        f" and {len(names) - _MAX_LISTED_NAMES} more" if names[_MAX_LISTED_NAMES:] else ""
    )
