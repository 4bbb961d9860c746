"""Formats the sites, workloads, copies and off-site backups of clusters for `fairlead status`. `now` is a Unix time."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence

from fairlead.api.v1 import applications_pb2, clusters_pb2
from fairlead_cli.render.tables import format_table
from fairlead_wire.applications.fields import format_list
from fairlead_wire.display.applications import (
    describe_certificate,
    describe_data,
    describe_off_site_backup,
    describe_outdated_report,
    describe_pods,
    describe_state,
)
from fairlead_wire.display.formatting import format_time_ago, get_short_name

MAX_ROWS = 10
"""More would not fit on one screen. The worst come first."""

Summaries = Mapping[str, applications_pb2.ApplicationSummary]
"""By the name of the cluster."""


def collect_summaries(clusters: Sequence[clusters_pb2.Cluster]) -> Summaries:
    """Return the summaries that the controller has."""
    return {get_short_name(item.name): item.applications for item in clusters if item.HasField("applications")}


def format_applications(summaries: Summaries, now: float) -> Iterator[str]:
    """Yield the table of sites, the workloads that are not ready, notes, and the clusters that could not be read."""
    yield from filter(None, (describe_outdated_report(item, cluster, now) for cluster, item in summaries.items()))
    yield _format_sites(summaries, now)
    yield _format_workloads(summaries)
    yield from _describe_missing_probes(summaries)
    for cluster, summary in summaries.items():
        if summary.error:
            yield f"The sites and workloads of cluster {cluster} are unknown. {summary.error}"


def _format_sites(summaries: Summaries, now: float) -> str:
    """Format the table of sites. It has the columns for requests only if those are measured."""
    sites = [(cluster, site) for cluster, summary in summaries.items() for site in summary.sites[:MAX_ROWS]]
    headers = ["SITE", "STATE", "PODS", "CERTIFICATE"]
    rows = [
        [cluster, site.hostname, describe_state(site.state), describe_pods(site), describe_certificate(site, now)]
        for cluster, site in sites
    ]
    if minutes := max((site.recent_requests.minutes for _, site in sites), default=0):
        headers += (f"REQUESTS ({minutes} MIN)", "5XX")
        for row, (_, site) in zip(rows, sites, strict=True):
            counts = (site.recent_requests.total, site.recent_requests.server_errors)
            row += map(str, counts) if site.recent_requests.measured else ("-", "-")
    return _format_rows(headers, rows, sum(summary.total_sites for summary in summaries.values()), len(summaries) > 1)


def _describe_missing_probes(summaries: Summaries) -> Iterator[str]:
    """Yield a note for each cluster in which a site's pods have no readiness probe."""
    for cluster, summary in summaries.items():
        if workloads := sorted({site.unprobed_workload for site in summary.sites} - {""}):
            where = f" in cluster {cluster}" if len(summaries) > 1 else ""
            yield (
                f"Note: a broken release can take a site down, because these workloads{where} have no readiness "
                f"probe: {format_list(workloads)}.\n"
                "  → Add `readinessProbe: {tcpSocket: {port: PORT}}` to the container that serves the site."
            )


def _format_workloads(summaries: Summaries) -> str:
    """Format the workloads that are not ready and the CronJobs that failed, or one line if there are none."""
    rows = [
        (cluster, item.name, item.kind, describe_state(item.state), describe_pods(item))
        for cluster, summary in summaries.items()
        for item in summary.unready_workloads[:MAX_ROWS]
    ]
    rows += [
        (cluster, item.name, item.kind, "failed", "-")
        for cluster, summary in summaries.items()
        for item in summary.failed_cron_jobs[:MAX_ROWS]
    ]
    problems = sum(item.total_unready_workloads + len(item.failed_cron_jobs) for item in summaries.values())
    total = sum(summary.total_workloads for summary in summaries.values())
    if total and not problems:
        return f"No problem was found in {total} workload{'s' * (total > 1)}."
    return _format_rows(("WORKLOAD", "KIND", "STATE", "PODS"), rows, problems, len(summaries) > 1)


def format_volume_copies_table(clusters: Sequence[clusters_pb2.Cluster], now: float) -> str:
    """Format the newest copy of each local volume, least protected first, or return "" if no volume gets copies."""
    rows = [
        (
            get_short_name(cluster.name),
            item.claim,
            item.node,
            format_time_ago(item.copy_time, now) or "none",
            "the same server" if item.copy_node == item.node else item.copy_node,
        )
        for cluster in clusters
        for item in cluster.volume_copies.volumes[:MAX_ROWS]
    ]
    total = sum(cluster.volume_copies.total_volumes for cluster in clusters)
    return _format_rows(("VOLUME", "NODE", "NEWEST COPY", "STORED ON"), rows, total, len(clusters) > 1)


def format_off_site_table(clusters: Sequence[clusters_pb2.Cluster], now: float) -> str:
    """Format each kind of data with its newest off-site backup, or one line if the fleet has no S3 storage."""
    backups = [(get_short_name(cluster.name), item) for cluster in clusters for item in cluster.off_site_backups]
    if backups and all(item.state == applications_pb2.OFF_SITE_BACKUP_STATE_NO_STORAGE for _, item in backups):
        volumes = sum(item.total_items for _, item in backups)
        volumes -= sum(cluster.volume_copies.copied_volumes for cluster in clusters)
        loss = f" {volumes} volume{'s have' if volumes > 1 else ' has'} no backup or copy." if volumes > 0 else ""
        return f"Nothing is backed up off-site, because the fleet has no S3 storage.{loss}"
    rows = [(cluster, describe_data(item), describe_off_site_backup(item, now)) for cluster, item in backups]
    return _format_rows(("DATA", "OFF-SITE BACKUP"), rows, len(rows), len(clusters) > 1)


def _format_rows(headers: Sequence[str], rows: Sequence[Sequence[str]], total: int, with_cluster: bool) -> str:
    """Format rows that start with the name of their cluster."""
    if not rows:
        return ""
    start = 0 if with_cluster else 1
    table = format_table(("CLUSTER", *headers)[start:], [row[start:] for row in rows])
    return table if total <= len(rows) else f"{table}\n{total - len(rows)} more not shown. `-o json` lists up to 100."
