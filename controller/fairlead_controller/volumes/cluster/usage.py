"""Collects the sizes of the local volumes from the agents, and keeps them in memory only.

The agents measure at their own pace and return their latest results, so a request is cheap. The volume manager runs
one round per cluster at a time. A node that fails to respond keeps its last report until it leaves the cluster.
Each request also has the size limits of the node's volumes.
"""

from __future__ import annotations

import asyncio
import math
from collections.abc import Container, Iterator, Sequence
from dataclasses import dataclass, replace
from posixpath import dirname, normpath

import structlog

from fairlead.agent.v1 import session_pb2, volumes_pb2
from fairlead_controller.backups.dependencies import BackupDependencies
from fairlead_controller.model.backups.volumes import VolumeInventory
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.node import Node
from fairlead_controller.model.volume_usage import VolumeDirectory
from fairlead_controller.plan.operations.restore.progress import is_running as is_restoring
from fairlead_controller.plan.status.volume_usage import list_size_limits, may_limit_sizes
from fairlead_controller.volumes.cluster.cluster_access import ClusterAccess
from fairlead_controller.volumes.cluster.disks import MAX_CONCURRENT_NODES
from fairlead_wire.errors import FairleadError
from fairlead_wire.protocol.usage import KUBELET, VOLUME_PURPOSES
from fairlead_wire.protocol.volumes import MAX_MEASURED_DIRECTORIES, is_measured_directory

INTERVAL_SECONDS = 55.0
"""Just under two rounds of the volume manager."""
IDLE_INTERVAL_SECONDS = 300.0
"""The interval for a node without volumes in a large cluster. It delays the first size of that node's first volume."""
MAX_SMALL_CLUSTER_NODES = 20
LISTING_SECONDS = 300.0
BINDING_SECONDS = 60.0
"""The provisioner creates a directory before its PersistentVolume, so the claims are listed again this much later."""
TIMEOUT_SECONDS = 15.0
MAX_NAME_LENGTH = 255
_log = structlog.get_logger(__name__)


@dataclass(frozen=True)
class _Report:
    """The last request to a node, and the last directories that it returned."""

    request: volumes_pb2.MeasureVolumes
    requested_at: float
    directories: tuple[VolumeDirectory, ...] = ()
    is_complete: bool = False

    def is_current(self, request: volumes_pb2.MeasureVolumes, has_volumes: bool, now: float) -> bool:
        """Return whether no new request is due."""
        is_idle = self.is_complete and not (self.directories or has_volumes or request.shared_root)
        interval = IDLE_INTERVAL_SECONDS if is_idle else INTERVAL_SECONDS
        return request == self.request and 0 <= now - self.requested_at < interval


class VolumeUsageMonitor:
    """Stores the measured directories of all clusters."""

    def __init__(self, deps: BackupDependencies) -> None:
        self._deps = deps
        self._reports: dict[str, dict[str, _Report]] = {}
        """By cluster name and node ID."""

    def list_directories(self, cluster: str) -> tuple[VolumeDirectory, ...]:
        """Return the last measurements of a cluster's nodes."""
        return tuple(item for report in self._reports.get(cluster, {}).values() for item in report.directories)

    def keep_only(self, clusters: Container[str]) -> None:
        """Forget the measurements of all other clusters."""
        self._reports = {name: reports for name, reports in self._reports.items() if name in clusters}

    async def run_round(self, cluster: Cluster, listing: VolumeInventory) -> VolumeInventory | None:
        """Query the nodes that are due, and return a new listing if `listing` is too old. Raises `FairleadError`."""
        roots = self._list_roots(cluster, listing)
        shared = cluster.spec.spec.addons.shared_storage
        if not roots and not shared:
            return None
        access = await ClusterAccess.open(self._deps, cluster.name)
        member_ids = {node.id for node in access.members.values()}
        reports = {key: item for key, item in self._reports.get(cluster.name, {}).items() if key in member_ids}
        self._reports[cluster.name] = reports
        nodes_with_volumes = {volume.node for volume in listing.volumes}
        limits = list_size_limits(cluster, listing)
        awaits_volumes = _needs_prompt_sizes(cluster, len(member_ids))
        slots = asyncio.Semaphore(MAX_CONCURRENT_NODES)

        async def update(node: Node, shared_root: str) -> None:
            request = volumes_pb2.MeasureVolumes(roots=roots, shared_root=shared_root)
            for directory, limit_bytes in sorted(limits.get(node.name, {}).items()):
                request.size_limits.add(directory=directory, limit_bytes=limit_bytes)
            previous = reports.get(node.id)
            if not previous or not previous.is_current(
                request, awaits_volumes or node.name in nodes_with_volumes, self._deps.clock.now()
            ):
                async with slots:
                    reports[node.id] = await self._query(node, request, previous.directories if previous else ())

        nodes = [node for _, node in sorted(access.members.items()) if self._can_measure(node)]
        # One node reports the shared file system, so that it causes one warning.
        await asyncio.gather(*(update(node, shared.path if shared and node is nodes[0] else "") for node in nodes))
        is_due = _needs_listing(self.list_directories(cluster.name), listing.listed_at, self._deps.clock.now())
        return await access.list_claims() if is_due and not is_restoring(cluster) else None

    def _can_measure(self, node: Node) -> bool:
        """Return whether a node is connected and runs a kubelet. Agents up to 0.4.0 never report that disk."""
        usage = self._deps.sessions.get_usage(node.id)
        return usage is not None and any(disk.purpose == KUBELET for disk in usage.disks)

    def _list_roots(self, cluster: Cluster, listing: VolumeInventory) -> list[str]:
        """Return the configured directory of the local volumes, and then the earlier ones that still have volumes."""
        settings = cluster.spec.spec.addons.local_storage
        configured = [settings.path] if settings else []
        in_use = {dirname(volume.path) for volume in listing.volumes if volume.node}
        in_use |= {item.root for item in self.list_directories(cluster.name)}
        roots = dict.fromkeys(normpath(f"/{root.lstrip('/')}") for root in (*configured, *sorted(in_use)))
        return list(roots)[: len(VOLUME_PURPOSES)]

    async def _query(
        self, node: Node, request: volumes_pb2.MeasureVolumes, previous: tuple[VolumeDirectory, ...]
    ) -> _Report:
        report = _Report(request, self._deps.clock.now(), previous)
        instruction = session_pb2.Instruction(measure_volumes=request)
        try:
            result = (await self._deps.instructions.execute(node.id, instruction, TIMEOUT_SECONDS)).measured_volumes
        except FairleadError as error:
            _log.debug("cannot measure the volumes of a node", node=node.name, error=error.message)
            return report
        known = {item.path: item for item in previous}
        directories = {
            item.path: replace(item, first_seen_at=known.get(item.path, item).first_seen_at)
            for item in _parse_directories(node.name, request.roots, result, self._deps.clock.now())
        }
        if result.is_incomplete:  # a restarted agent has not reached every directory yet
            directories |= {path: item for path, item in known.items() if path not in directories}
        kept = tuple(directories.values())[:MAX_MEASURED_DIRECTORIES]
        return replace(report, directories=kept, is_complete=not result.is_incomplete)


def _needs_prompt_sizes(cluster: Cluster, node_count: int) -> bool:
    """Return whether to query idle nodes as often as others. A new volume is unlimited until its node reports it."""
    return may_limit_sizes(cluster) or node_count <= MAX_SMALL_CLUSTER_NODES


def _parse_directories(
    node: str, roots: Sequence[str], result: volumes_pb2.MeasuredVolumes, now: float
) -> Iterator[VolumeDirectory]:
    """Yield the valid directories of a report. Their names appear in messages, so an agent must not choose them."""
    purposes = dict(zip(roots, VOLUME_PURPOSES, strict=False))
    for item in result.directories[:MAX_MEASURED_DIRECTORIES]:
        if item.root in purposes and len(item.name) <= MAX_NAME_LENGTH and is_measured_directory(item.name):
            age = min(max(item.age_seconds, 0.0), now) if math.isfinite(item.age_seconds) else 0.0
            yield VolumeDirectory(
                node,
                item.root,
                item.name,
                purposes[item.root],
                max(item.used_bytes, 0),
                max(item.files, 0),
                item.is_partial,
                measured_at=now - age,
                first_seen_at=now,
                is_limited=item.is_limited,
            )


def _needs_listing(directories: Sequence[VolumeDirectory], listed_at: float, now: float) -> bool:
    """Return whether to list the claims: for a new directory, once it has had time to be bound, and periodically."""
    if directories and not 0 <= now - listed_at < LISTING_SECONDS:
        return True
    times = {item.first_seen_at for item in directories}
    return any(listed_at < seen or listed_at < seen + BINDING_SECONDS <= now for seen in times)
