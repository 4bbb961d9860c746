"""Formats clusters, their components, their add-ons and their Helm releases as text."""

from __future__ import annotations

from collections.abc import Sequence

from fairlead.api.v1 import clusters_pb2, concerns_pb2
from fairlead_cli.render.cluster_backups import format_phases_table, format_restore_summary, list_backup_fields
from fairlead_cli.render.concerns import add_concerns_heading, format_concerns
from fairlead_cli.render.phases import format_pause, format_rolling_summary
from fairlead_cli.render.plain_values import format_enum_field
from fairlead_cli.render.tables import Row, format_fields, format_table
from fairlead_wire.display.component_counts import describe_counts
from fairlead_wire.display.formatting import format_local_time, format_time_ago, get_short_name
from fairlead_wire.display.log_excerpts import indent_excerpt
from fairlead_wire.display.rolling import get_rolling_state
from fairlead_wire.display.security import list_security_fields

_HEALTHY_STATES = ("healthy", "completed")


def format_clusters_table(clusters: Sequence[clusters_pb2.Cluster], wide: bool = False) -> str:
    """Format the table of clusters, or a hint if there is no cluster."""
    if not clusters:
        return "No clusters found. Write a cluster spec and run `fairlead apply -f cluster.yaml` to create one."
    headers: Row = ("NAME", "STATE", "VERSION", "REVISION", "NODES", "COMPONENTS", "ENDPOINT")
    rows = [_format_cluster_row(cluster) for cluster in clusters]
    if wide:
        headers = (*headers, "CREATED", "NODE NAMES")
        rows = [
            (*row, format_local_time(cluster.create_time), ",".join(cluster.nodes))
            for row, cluster in zip(rows, clusters, strict=True)
        ]
    return format_table(headers, rows)


def format_cluster(cluster: clusters_pb2.Cluster, warnings: Sequence[concerns_pb2.Concern], now: float) -> str:
    """Format the details of one cluster, with its backups, concerns, components, add-ons and releases.

    `now` is a Unix time.
    """
    summary = format_fields(
        [
            ("Cluster", get_short_name(cluster.name)),
            ("State", format_enum_field(cluster, "state")),
            ("Kubernetes", cluster.kubernetes_version),
            ("Endpoint", cluster.endpoint),
            ("Revision", f"{cluster.revision}, accepted {format_time_ago(cluster.update_time, now)}"),
            ("Created", format_local_time(cluster.create_time)),
            ("Nodes", ", ".join(cluster.nodes)),
            *(list_security_fields(cluster.security) if cluster.HasField("security") else ()),
            *list_backup_fields(cluster, now),
        ]
    )
    operation = cluster.phased_operation
    if get_rolling_state(operation) == "paused":  # the operation's own section explains a pause
        warnings = [warning for warning in warnings if warning.code != "rollout-paused"]
    sections = [
        summary,
        format_restore_summary(cluster),
        format_pause(operation) if get_rolling_state(operation) == "paused" else format_rolling_summary(operation),
        format_phases_table(cluster),
        "\n".join(add_concerns_heading(format_concerns([*cluster.concerns, *warnings]))),
        format_components_table(cluster) if cluster.components else "",
        format_addons_table([cluster]),
        format_helm_releases_table([cluster]),
    ]
    return "\n\n".join(filter(None, sections))


def format_components_table(cluster: clusters_pb2.Cluster) -> str:
    """Format a table with the state of each component on each node of a cluster."""
    headers = ("NODE", "COMPONENT", "STATE", "RESTARTS", "IMAGE", "MESSAGE")
    rows = [
        (item.node, item.component, item.state, str(item.restarts), item.image, " ".join(item.message.split()))
        for item in cluster.components
    ]
    return format_table(headers, rows)


def format_addons_table(clusters: Sequence[clusters_pb2.Cluster]) -> str:
    """Format a table of the clusters' add-ons, or return an empty string if there are none."""
    rows = [
        (get_short_name(cluster.name), addon.name, addon.state, addon.message)
        for cluster in clusters
        for addon in cluster.addons
    ]
    return format_table(("CLUSTER", "ADD-ON", "STATE", "MESSAGE"), rows) if rows else ""


def format_helm_releases_table(clusters: Sequence[clusters_pb2.Cluster]) -> str:
    """Format a table of the clusters' Helm releases, or return an empty string if there are none.

    The log of a failed hook follows the row of its release.
    """
    releases = [(get_short_name(cluster.name), release) for cluster in clusters for release in cluster.releases]
    if not releases:
        return ""
    rows = [
        (cluster, item.release, item.chart, item.version, item.state, _format_release_message(item))
        for cluster, item in releases
    ]
    return format_table(("CLUSTER", "RELEASE", "CHART", "VERSION", "STATE", "MESSAGE"), rows)


def _format_release_message(release: clusters_pb2.ReleaseStatus) -> str:
    return indent_excerpt("\n".join((release.message, *release.log_lines)))


def _count_components(cluster: clusters_pb2.Cluster) -> clusters_pb2.ComponentCounts:
    """Return the total and healthy component counts of a cluster.

    Older controllers do not send them, so count them here.
    """
    if cluster.HasField("component_counts"):
        return cluster.component_counts
    healthy = sum(item.state in _HEALTHY_STATES for item in cluster.components)
    return clusters_pb2.ComponentCounts(total=len(cluster.components), healthy=healthy)


def _format_cluster_row(cluster: clusters_pb2.Cluster) -> tuple[str, ...]:
    """Return a cluster's table cells: name, state, version, revision, node count, component health and endpoint."""
    return (
        get_short_name(cluster.name),
        format_enum_field(cluster, "state"),
        cluster.kubernetes_version,
        str(cluster.revision),
        str(len(cluster.nodes)),
        describe_counts(_count_components(cluster)),
        cluster.endpoint,
    )
