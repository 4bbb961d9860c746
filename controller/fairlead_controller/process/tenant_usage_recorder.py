"""Samples the tenants of each cluster every minute, and adds the samples to their daily totals.

A sample takes two cluster-wide lists and one write, for any number of tenants. A cluster without tenants is not read.
A namespace's pods are listed only if it has fewer metrics than pods, to distinguish pending pods from missing metrics.
The previous sample is kept only in memory, so the time before a restart, a restore or a takeover is never counted
again. `model.tenant_usage` has the arithmetic.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from itertools import compress
from typing import Any

import structlog

from fairlead.agent.v1 import listing_pb2
from fairlead_controller.api.actions.live_objects import list_summaries
from fairlead_controller.api.dependencies import ApiDependencies
from fairlead_controller.model.cluster_state import Cluster, ClusterPhase
from fairlead_controller.model.tenant_usage import DailyUsage, TenantSample, add_span, list_counted_days
from fairlead_controller.plan.tenant_samples import (
    QUOTA_NAME,
    Reading,
    build_samples,
    is_unmeasured,
    list_doubtful_namespaces,
    read_pod_metrics,
    read_quota,
)
from fairlead_controller.store.port import Repositories
from fairlead_wire.errors import FairleadError

_log = structlog.get_logger(__name__)

INTERVAL_SECONDS = 60.0
TIMEOUT_SECONDS = 45.0
"""A slow cluster must not delay the next round so much that the other clusters have a gap."""
PODS_TIMEOUT_SECONDS = 10.0
MAX_PARALLEL_LISTS = 3
"""An agent has four threads for lists."""


async def record_tenant_usage_forever(deps: ApiDependencies) -> None:
    """Record a sample in each interval, until canceled."""
    while True:
        await asyncio.sleep(INTERVAL_SECONDS)
        await record_tenant_usage(deps)


async def record_tenant_usage(deps: ApiDependencies) -> None:
    """Sample all clusters that have tenants, and update `ApiDependencies.tenant_samples` and the totals."""
    stored = await deps.store.read(lambda repositories: repositories.clusters.all())
    clusters = {item.name: item for item in stored if item.spec.spec.tenants and item.phase is ClusterPhase.ACTIVE}
    for name in deps.tenant_samples.keys() - clusters.keys():
        del deps.tenant_samples[name]
    await asyncio.gather(*(_record_cluster(deps, cluster) for cluster in clusters.values()))


async def _record_cluster(deps: ApiDependencies, cluster: Cluster) -> None:
    quota_query = listing_pb2.ListObjects(resource="resourcequotas", field_selector=f"metadata.name={QUOTA_NAME}")
    quotas, pods = await asyncio.gather(
        _try_list(deps, cluster.name, quota_query, read_quota),
        _try_list(deps, cluster.name, listing_pb2.ListObjects(resource="podmetrics"), read_pod_metrics),
    )
    turns = asyncio.Semaphore(MAX_PARALLEL_LISTS)
    doubtful = list_doubtful_namespaces(cluster.spec.spec, quotas, pods)
    gaps = await asyncio.gather(*(_has_gap(deps, cluster.name, namespace, pods, turns) for namespace in doubtful))
    unmeasured = list(compress(doubtful, gaps))
    inventory = await deps.volumes.get_inventory(cluster.name)
    samples = build_samples(cluster.spec.spec, quotas, pods, inventory, deps.clock.now(), unmeasured)
    previous = deps.tenant_samples.get(cluster.name, {})
    deps.tenant_samples[cluster.name] = samples
    try:
        await deps.store.write_relaxed(partial(_add_samples, name=cluster.name, previous=previous, samples=samples))
    except FairleadError as error:
        _log.warning("cannot store the usage of tenants", cluster=cluster.name, error=error.message)


async def _has_gap(
    deps: ApiDependencies, cluster: str, namespace: str, metrics: Sequence[Reading], turns: asyncio.Semaphore
) -> bool:
    """Return whether a running pod of a namespace has no metrics, or its pods cannot be listed."""
    query = listing_pb2.ListObjects(resource="pods", namespace=namespace, field_selector="status.phase=Running")
    names = {item.pod_name for item in metrics if item.namespace == namespace}
    check = partial(is_unmeasured, measured_names=names, now=deps.clock.now())
    try:
        # One tenant's slow lists must not use up the time of the tenants that wait for their turn.
        async with asyncio.timeout(TIMEOUT_SECONDS), turns, asyncio.timeout(PODS_TIMEOUT_SECONDS):
            return any(await list_summaries(deps, cluster, query, check))
    except (FairleadError, TimeoutError) as error:
        _log.debug("cannot list a tenant's pods", cluster=cluster, namespace=namespace, error=str(error))
        return True


async def _try_list(
    deps: ApiDependencies,
    cluster: str,
    query: listing_pb2.ListObjects,
    read: Callable[[dict[str, Any]], Reading | None],
) -> list[Reading]:
    """Return the readings of a list of objects, or none if the list fails."""
    try:
        async with asyncio.timeout(TIMEOUT_SECONDS):
            return [item for item in await list_summaries(deps, cluster, query, read) if item]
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
