"""Lists Kubernetes objects in a tenant's namespaces for its members, who can all list them with kubectl too.

Members must not use up the threads of the agent that lists. A tenant therefore has one listing at a time, whose result
or failure all its members reuse for `CACHE_SECONDS`. A member who disconnects does not cancel the listing, because
the agent would continue anyway. The tenants of a cluster take turns for each request.
"""

from __future__ import annotations

import asyncio
import re
from collections import defaultdict
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, Generic, Protocol, TypeVar
from weakref import WeakValueDictionary

import structlog

from fairlead.agent.v1 import listing_pb2
from fairlead_controller.api.core import Core
from fairlead_controller.model.cluster_state import Cluster
from fairlead_controller.model.edition import Edition
from fairlead_controller.store.port import Repositories
from fairlead_controller.tenants.decisions import object_rows
from fairlead_controller.tenants.decisions.object_rows import EventRow, WorkloadRow
from fairlead_controller.tenants.usage_reports import build_missing_error
from fairlead_wire.applications.tenants import hide_node_names
from fairlead_wire.errors import FairleadError, Refused, Unreachable
from fairlead_wire.security.identity import TenantScope
from fairlead_wire.util.cancellation import run_shielded

_log = structlog.get_logger(__name__)

CACHE_SECONDS = 10.0
TIMEOUT_SECONDS = 15.0
MAX_NAMESPACE_OBJECTS = 1000
MAX_EVENTS = 200
MAX_PARALLEL_LISTS = 2
"""An agent has four threads for lists."""
_ASSIGNED_NODE = re.compile(r"(^Successfully assigned \S+ to )\S+")
"""The scheduler's event outlasts a node that has left the fleet."""
_WORKLOAD_READERS: Mapping[str, Callable[[dict[str, Any]], WorkloadRow | None]] = {
    **{f"{kind.lower()}s": partial(object_rows.read_controller_row, kind) for kind in object_rows.CONTROLLER_KINDS},
    "pods": object_rows.read_pod_owner_row,
}

T = TypeVar("T")


class BoundedLister(Protocol):
    """Returns a summary of each matching object, until it has `enough`. Raises `FairleadError`."""

    async def __call__(
        self, cluster: str, query: listing_pb2.ListObjects, summarize: Callable[[dict[str, Any]], T], enough: int
    ) -> list[T]: ...


@dataclass(frozen=True)
class Listing(Generic[T]):
    """The summaries of objects. `is_partial` is set if a limit has omitted some."""

    items: Sequence[T]
    is_partial: bool = False


class TenantObjects:
    """Lists the objects of tenants. No error of this class names a node."""

    def __init__(self, core: Core, list_objects: BoundedLister) -> None:
        self._core = core
        self._list_objects = list_objects
        self._results: dict[object, tuple[float, Listing[Any] | None]] = {}
        self._locks: WeakValueDictionary[TenantScope, asyncio.Lock] = WeakValueDictionary()
        self._turns: dict[str, asyncio.Semaphore] = defaultdict(lambda: asyncio.Semaphore(MAX_PARALLEL_LISTS))

    async def require_cluster(self, scope: TenantScope) -> Cluster:
        """Return a tenant's cluster. Raises `Missing` if the tenant was deleted."""
        cluster = await self._core.store.read(lambda repositories: repositories.clusters.get(scope.cluster))
        if cluster is None or scope.name not in cluster.spec.spec.tenants:
            raise build_missing_error()
        return cluster

    async def list_workloads(self, scope: TenantScope) -> Listing[WorkloadRow]:
        """Return a tenant's workloads with their images, sorted by name. Raises `FairleadError`."""
        listings = [await self.list_summaries(scope, resource, read) for resource, read in _WORKLOAD_READERS.items()]
        rows = object_rows.merge_workload_rows(row for listing in listings for row in listing.items if row)
        return Listing(rows, any(listing.is_partial for listing in listings))

    async def list_events(self, scope: TenantScope) -> Listing[EventRow]:
        """Return a tenant's Kubernetes events, newest first and without node names. Raises `FairleadError`."""
        listing = await self.list_summaries(scope, "events", object_rows.read_event_row)
        nodes = await self._core.store.read(partial(_read_node_names, cluster=scope.cluster))
        newest = sorted(listing.items, key=lambda row: -row.at)[:MAX_EVENTS]
        is_partial = listing.is_partial or len(listing.items) > MAX_EVENTS
        return Listing([_hide_event_nodes(row, nodes) for row in newest], is_partial)

    async def list_summaries(
        self, scope: TenantScope, resource: str, summarize: Callable[[dict[str, Any]], T]
    ) -> Listing[T]:
        """Summarize a tenant's objects. `summarize` is a part of the cache's key. Raises `FairleadError`."""
        cluster = await self.require_cluster(scope)
        if cluster.edition < Edition.TENANT_MEMBERS:
            raise Refused("The cluster has no roles for members yet.", "Ask a fleet admin to run `fairlead apply`.")
        namespaces = tuple(name for name, owner in cluster.spec.spec.tenant_namespaces.items() if owner == scope.name)
        key = (scope, namespaces, resource, summarize)
        now = asyncio.get_running_loop().time

        async def refresh() -> Listing[T] | None:
            result = await self._try_list(scope.cluster, namespaces, resource, summarize)
            self._results = {key: entry for key, entry in self._results.items() if now() < entry[0]}
            self._results[key] = (now() + CACHE_SECONDS, result)
            return result

        async with self._locks.setdefault(scope, asyncio.Lock()):
            expires_at, listing = self._results.get(key, (0.0, None))
            if expires_at <= now():
                listing = await run_shielded(refresh())
        if listing is None:
            raise Unreachable(
                f"The cluster did not return the tenant's {resource}.",
                f"Run `kubectl get {resource}`. If that fails too, contact a fleet admin.",
            )
        return listing

    async def _try_list(
        self, cluster: str, namespaces: Sequence[str], resource: str, summarize: Callable[[dict[str, Any]], T]
    ) -> Listing[T] | None:
        items: list[T] = []
        is_partial = False
        try:
            async with asyncio.timeout(TIMEOUT_SECONDS):
                for namespace in namespaces:
                    query = listing_pb2.ListObjects(resource=resource, namespace=namespace)
                    async with self._turns[cluster]:
                        found = await self._list_objects(cluster, query, summarize, MAX_NAMESPACE_OBJECTS + 1)
                    items += found[:MAX_NAMESPACE_OBJECTS]
                    is_partial = is_partial or len(found) > MAX_NAMESPACE_OBJECTS
        except (FairleadError, TimeoutError) as error:
            _log.info("cannot list a tenant's objects", cluster=cluster, resource=resource, error=str(error))
            return None
        return Listing(items, is_partial)


def _hide_event_nodes(row: EventRow, nodes: Collection[str]) -> EventRow:
    """Return an event without the names and the number of nodes."""
    message = _ASSIGNED_NODE.sub(r"\1a node", row.message)
    return replace(row, message=hide_node_names(message, nodes))


def _read_node_names(repositories: Repositories, cluster: str) -> set[str]:
    members = {claim.node_id for claim in repositories.claims.all() if claim.cluster == cluster}
    return {node.name for node in repositories.nodes.all() if node.id in members}
