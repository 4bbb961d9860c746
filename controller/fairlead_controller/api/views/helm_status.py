"""Builds the API messages for the status of a cluster's Helm releases."""

from __future__ import annotations

from collections.abc import Iterator

from fairlead.api.v1 import clusters_pb2
from fairlead_controller.model.cluster_state import ClusterState
from fairlead_controller.plan.desired.helm_releases import read_chart, read_helm_releases
from fairlead_controller.plan.memo import ClusterMemo
from fairlead_controller.plan.status.helm_releases import compute_helm_release_statuses
from fairlead_wire.display.log_excerpts import split_excerpt
from fairlead_wire.kubernetes.helm_releases import CHART_FILE_PREFIX
from fairlead_wire.protocol.task import TaskState


def build_helm_release_messages(state: ClusterState) -> Iterator[clusters_pb2.ReleaseStatus]:
    """Yield the status of each release in order, except for those that have been uninstalled."""
    cluster = state.cluster
    releases = read_helm_releases(state.cluster)
    requests = ((key, (key, cluster.files.get(f"{CHART_FILE_PREFIX}{key}", "{}"))) for key in releases)
    identities = _IDENTITIES.get_many(cluster.name, requests)
    for key, status in compute_helm_release_statuses(state).items():
        # Finished removals stay in later revisions, and are pending whenever no agent can check them.
        is_former = releases[key].revision < cluster.revision and status.state is TaskState.PENDING
        if releases[key].is_removal and (status.is_settled or is_former):
            continue
        chart, version = identities[key]
        message, log_lines = split_excerpt(status.message)
        yield clusters_pb2.ReleaseStatus(
            release=key, chart=chart, version=version, state=status.state.word, message=message, log_lines=log_lines
        )


def _read_identity(key: str, text: str) -> tuple[str, str]:
    """Return the name and version in a chart's file, which can have megabytes."""
    chart = read_chart({f"{CHART_FILE_PREFIX}{key}": text}, key)
    return chart.name, chart.version


_IDENTITIES = ClusterMemo(_read_identity)
