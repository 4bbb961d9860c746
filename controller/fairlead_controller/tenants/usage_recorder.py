"""Samples the tenants of each cluster every minute, and adds the samples to their daily totals.

A sample takes two cluster-wide lists and one write, for any number of tenants. A cluster without tenants is not read.
A namespace's pods are listed only if it has fewer metrics than pods, to distinguish pending pods from missing metrics.
The previous sample is kept only in memory, so the time before a restart, a restore or a takeover is never counted
again. `model.tenant_usage` has the arithmetic.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Mapping, Sequence
from functools import partial
from itertools import compress
from typing import Any, Protocol, TypeVar

import structlog

from fairlead.agent.v1 import listing_pb2
from fairlead_controller.api.core import Core
from fairlead_controller.model.backups.volumes import VolumeInventory
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase
from fairlead_controller.model.tenant_usage import DailyUsage, TenantSample, add_span, list_counted_days
from fairlead_controller.store.port import Repositories
from fairlead_controller.tenants.decisions.usage_samples import (
    QUOTA_NAME,
    Reading,
    build_samples,
    is_unmeasured,
    list_doubtful_namespaces,
    read_pod_metrics,
    read_quota,
)
from fairlead_wire.errors import FairleadError

_log = structlog.get_logger(__name__)

INTERVAL_SECONDS = 60.0
TIMEOUT_SECONDS = 45.0
"""A slow cluster must not delay the next round so much that the other clusters have a gap."""
PODS_TIMEOUT_SECONDS = 10.0
MAX_PARALLEL_LISTS = 3
"""An agent has four threads for lists."""

T = TypeVar("T")


class ObjectLister(Protocol):
    """Returns a summary of each matching object of a cluster. Raises `FairleadError`."""

    async def __call__(
        self, cluster: str, query: listing_pb2.ListObjects, summarize: Callable[[dict[str, Any]], T]
    ) -> list[T]: ...


class TenantUsageRecorder:
    """The background worker that samples the tenants. It is the only writer of `samples`."""

    def __init__(
        self,
        core: Core,
        samples: dict[str, dict[str, TenantSample]],
        list_objects: ObjectLister,
        get_volumes: Callable[[str], Awaitable[VolumeInventory]],
    ) -> None:
        self._core = core
        self._samples = samples
        self._list_objects = list_objects
        self._get_volumes = get_volumes

    async def run(self) -> None:
        """Record a sample in each interval, until canceled."""
        while True:
            await asyncio.sleep(INTERVAL_SECONDS)
            await self.record_usage()

    async def record_usage(self) -> None:
        """Sample all clusters that have tenants, and update the latest samples and the totals."""
        stored = await self._core.store.read(lambda repositories: repositories.clusters.all())
        clusters = {item.name: item for item in stored if item.spec.spec.tenants and item.phase is ClusterPhase.ACTIVE}
        for name in self._samples.keys() - clusters.keys():
            del self._samples[name]
        await asyncio.gather(*(self._record_cluster(cluster) for cluster in clusters.values()))

    async def _record_cluster(self, cluster: Cluster) -> None:
        quota_query = listing_pb2.ListObjects(resource="resourcequotas", field_selector=f"metadata.name={QUOTA_NAME}")
        quotas, pods = await asyncio.gather(
            self._try_list(cluster.name, quota_query, read_quota),
            self._try_list(cluster.name, listing_pb2.ListObjects(resource="podmetrics"), read_pod_metrics),
        )
        turns = asyncio.Semaphore(MAX_PARALLEL_LISTS)
        doubtful = list_doubtful_namespaces(cluster.spec.spec, quotas, pods)
        gaps = await asyncio.gather(*(self._has_gap(cluster.name, namespace, pods, turns) for namespace in doubtful))
        unmeasured = list(compress(doubtful, gaps))
        inventory = await self._get_volumes(cluster.name)
        samples = build_samples(cluster.spec.spec, quotas, pods, inventory, self._core.clock.now(), unmeasured)
        previous = self._samples.get(cluster.name, {})
        self._samples[cluster.name] = samples
        try:
            await self._core.store.write_relaxed(
                partial(_add_samples, name=cluster.name, previous=previous, samples=samples)
            )
        except FairleadError as error:
            _log.warning("cannot store the usage of tenants", cluster=cluster.name, error=error.message)

    async def _has_gap(
        self, cluster: str, namespace: str, metrics: Sequence[Reading], turns: asyncio.Semaphore
    ) -> bool:
        """Return whether a running pod of a namespace has no metrics, or its pods cannot be listed."""
        query = listing_pb2.ListObjects(resource="pods", namespace=namespace, field_selector="status.phase=Running")
        names = {item.pod_name for item in metrics if item.namespace == namespace}
        check = partial(is_unmeasured, measured_names=names, now=self._core.clock.now())
        try:
            # One tenant's slow lists must not use up the time of the tenants that wait for their turn.
            async with asyncio.timeout(TIMEOUT_SECONDS), turns, asyncio.timeout(PODS_TIMEOUT_SECONDS):
                return any(await self._list_objects(cluster, query, check))
        except (FairleadError, TimeoutError) as error:
            _log.debug("cannot list a tenant's pods", cluster=cluster, namespace=namespace, error=str(error))
            return True

    async def _try_list(
        self,
        cluster: str,
        query: listing_pb2.ListObjects,
        read: Callable[[dict[str, Any]], Reading | None],
    ) -> list[Reading]:
        """Return the readings of a list of objects, or none if the list fails."""
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                return [item for item in await self._list_objects(cluster, query, read) if item]
        except (FairleadError, TimeoutError) as error:
            _log.debug("cannot sample the tenants", cluster=cluster, resource=query.resource, error=str(error))
            return []


def _add_samples(
    repositories: Repositories, name: str, previous: Mapping[str, TenantSample], samples: Mapping[str, TenantSample]
) -> None:
    """Count the time since the previous samples, for the tenants that still exist."""
    cluster = repositories.clusters.get(name)
    names = [tenant for tenant in samples if cluster and tenant in cluster.spec.spec.tenants]
    if not names:
        return
    records = repositories.tenant_usage.mark_seen(name, names, samples[names[0]].at)
    # A sample from before the record belongs to a deleted tenant with the same name.
    spans = {
        record.id: (previous[tenant], samples[tenant])
        for tenant, record in records.items()
        if tenant in previous and previous[tenant].at >= record.first_seen_at
    }
    if not spans:
        return
    days = list_counted_days(*next(iter(spans.values())))  # All samples of a round have the same time.
    stored = {(item.tenant_id, item.day): item for item in repositories.tenant_usage.list_days(days, spans)}
    repositories.tenant_usage.put_days(
        add_span(stored.get((tenant_id, day), DailyUsage(tenant_id, day)), *span)
        for tenant_id, span in spans.items()
        for day in days
    )
