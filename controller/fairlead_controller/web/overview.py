"""Renders the cards that open the fleet's page and each cluster's page: sites, workloads, backups and capacity."""

from __future__ import annotations

import math
from collections.abc import Iterable, Sequence
from dataclasses import dataclass

from markupsafe import Markup

from fairlead.api.v1 import applications_pb2 as pb
from fairlead.api.v1 import clusters_pb2, nodes_pb2
from fairlead_controller.web.html import load_macros
from fairlead_wire.display.fleet_summary import FleetSummary
from fairlead_wire.protocol.usage import SHARED

_STATE_ORDER = {pb.APPLICATION_STATE_DOWN: 0, pb.APPLICATION_STATE_DEGRADED: 1, pb.APPLICATION_STATE_STARTING: 2}
_MACROS = load_macros("overview")


@dataclass
class Capacity:
    """The total usage of the nodes that report it, and their fullest disk. CPU usage is in cores."""

    nodes: int = 0
    cpus: int = 0
    used_cpus: float = 0.0
    memory_bytes: int = 0
    used_memory_bytes: int = 0
    disk: nodes_pb2.Disk | None = None
    disk_node: str = ""


def render_overview(survey: FleetSummary, now: float, max_rows: int, can_list_pods: bool) -> dict[str, Markup]:
    """Render the four cards for the clusters of `survey`. Each list starts with its worst entry."""
    clusters = survey.clusters
    sites = [(cluster, site) for cluster in clusters for site in cluster.applications.sites]
    workloads = [(cluster, item) for cluster in clusters for item in cluster.applications.unready_workloads]
    workloads += [(cluster, item) for cluster in clusters for item in cluster.applications.failed_cron_jobs]
    for rows in (sites, workloads):
        rows.sort(key=lambda row: _STATE_ORDER.get(row[1].state, len(_STATE_ORDER)))
    unknown = [cluster for cluster in clusters if cluster.applications.error or not cluster.HasField("applications")]
    return {
        "sites": _MACROS.sites(clusters, unknown, sites[:max_rows], now),
        "workloads": _MACROS.workloads(clusters, unknown, workloads[:max_rows], can_list_pods),
        "offsite": _MACROS.offsite(clusters, find_worst_backups(clusters), now),
        "capacity": _MACROS.capacity(sum_capacity(survey.nodes.values()), len(survey.nodes)),
    }


def find_worst_backups(
    clusters: Sequence[clusters_pb2.Cluster],
) -> list[tuple[clusters_pb2.Cluster, pb.OffSiteBackup, bool]]:
    """Return the least protected cluster for each kind of data, its backup, and whether that has a gap."""
    by_kind: dict[str, list[tuple[clusters_pb2.Cluster, pb.OffSiteBackup, bool]]] = {}
    for cluster in clusters:
        for backup in cluster.off_site_backups:
            by_kind.setdefault(backup.kind, []).append((cluster, backup, _has_gap(backup)))
    return [min(rows, key=lambda row: _rank_backup(row[1])) for rows in by_kind.values()]


def _rank_backup(backup: pb.OffSiteBackup) -> tuple[bool, float]:
    """Sort gaps first, then the oldest backups. A cluster without volumes has nothing to lose, so it is last."""
    if _has_gap(backup):
        return False, backup.backup_time.seconds
    return True, backup.backup_time.seconds or math.inf


def _has_gap(backup: pb.OffSiteBackup) -> bool:
    if backup.kind == "volumes":
        is_complete = backup.backed_up_items >= backup.total_items
    else:
        is_complete = backup.HasField("backup_time")
    return not is_complete or backup.state != pb.OFF_SITE_BACKUP_STATE_SCHEDULED


def sum_capacity(nodes: Iterable[nodes_pb2.Node]) -> Capacity:
    """Add up the nodes' usage. Disks are not added, because free space on one node does not help another."""
    capacity = Capacity()
    least_free = 2.0
    for node in nodes:
        if not (usage := node.usage).memory_bytes:
            continue
        capacity.nodes += 1
        capacity.cpus += node.cpus
        capacity.used_cpus += usage.cpu * node.cpus
        capacity.memory_bytes += max(node.memory_bytes, usage.memory_bytes)
        capacity.used_memory_bytes += usage.memory_bytes
        for disk in usage.disks:
            if (
                disk.purpose != SHARED
                and disk.total_bytes
                and (free := disk.free_bytes / disk.total_bytes) < least_free
            ):
                least_free = free
                capacity.disk = disk
                capacity.disk_node = node.name
    return capacity
