"""Reads every object of a snapshot through a sandbox's API server.

All lists are at the snapshot's revision, so objects that the temporary API server creates are not counted. The server
decodes each object but returns only a short table row, which keeps the agent's CPU and memory usage low.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from typing import Any

from fairlead_agent.components.api_resources import (
    API_SERVICES,
    CRDS,
    DISCOVERY,
    Resource,
    build_readability_patch,
    find_custom_resource,
    list_stored_resources,
)
from fairlead_agent.http_client import JSON_TYPE, HttpClient, read_status
from fairlead_agent.kubernetes.client import PAGE_SIZE, KubernetesApi, RetryingClient, Sleep
from fairlead_agent.kubernetes.errors import SANDBOX_RULES, ApiFailure
from fairlead_agent.verification.failures import SnapshotUnusable, explain_response

CRD_PAGE_SIZE = 10
"""CRDs are read in full, and each can have more than a megabyte."""
RETRY_DELAYS_SECONDS = (0.1, 0.2, 0.5, 1.0, 2.0, 4.0)
TABLE = "application/json;as=Table;g=meta.k8s.io;v=v1"

_DISCOVERY_CHECKS = (
    "poststarthook/crd-informer-synced",
    "autoregister-completion",
    "poststarthook/apiservice-discovery-controller",
)
"""The readiness checks after which discovery is complete. They depend only on CRDs and APIServices."""


class ObjectReader:
    """Reads and counts the objects at one etcd revision. `wait_until` polls a condition until it is true.

    `counts` has the number of objects of each resource that was read. With `is_tolerant`, a resource that cannot be
    read is added to `unreadable` with the reason, and the other resources are still read.
    """

    def __init__(
        self,
        client: HttpClient,
        revision: int,
        wait_until: Callable[[Callable[[], Awaitable[bool]]], Awaitable[None]],
        sleep: Sleep = asyncio.sleep,
        is_tolerant: bool = False,
    ) -> None:
        self._client = client
        self._api = KubernetesApi(RetryingClient(client, SANDBOX_RULES, RETRY_DELAYS_SECONDS, sleep))
        self._at_revision = {"resourceVersion": str(revision), "resourceVersionMatch": "Exact"}
        self._wait_until = wait_until
        self._is_tolerant = is_tolerant
        self.counts: dict[str, int] = {}
        self.unreadable: dict[str, str] = {}

    async def read_all(self) -> int:
        """Read every object and return their number. Raises `SnapshotUnusable` or `HostFailure`."""
        # Discovery would never complete if one of these objects were damaged, so they are read first.
        total = await self._count(API_SERVICES)
        custom: dict[str, Resource | None] = {}
        with _explain_failure(f"read {CRDS.name}"):
            async for crd in self._api.list_items(CRDS.path, JSON_TYPE, CRD_PAGE_SIZE, **self._at_revision):
                custom[crd["metadata"]["name"]] = await self._prepare_custom_resource(crd)
        await self._wait_until(self.is_discovery_complete)
        counted = {API_SERVICES.name, CRDS.name, *custom}
        built_in = [resource for resource in await self._discover() if resource.name not in counted]
        for resource in (*built_in, *filter(None, custom.values())):
            try:
                self.counts[resource.name] = await self._count(resource)
            except SnapshotUnusable as failure:
                if not self._is_tolerant:
                    raise
                self.unreadable[resource.name] = str(failure).removeprefix(f"cannot read {resource.name}: ")
        return total + len(custom) + sum(self.counts.values())

    async def _prepare_custom_resource(self, crd: dict[str, Any]) -> Resource | None:
        """Change the sandbox's copy of a CRD so that its objects can be read, and return its resource."""
        resource = find_custom_resource(crd)
        if resource and (patch := build_readability_patch(crd)):
            target = f"{CRDS.path}/{resource.name}"
            # A rejected patch says nothing about the snapshot, and the objects may be readable without it.
            with suppress(ApiFailure):
                await self._api.send("PATCH", target, json.dumps(patch), "application/json-patch+json")
        return resource

    async def is_discovery_complete(self) -> bool:
        for check in _DISCOVERY_CHECKS:
            if await read_status(self._client, f"/readyz/{check}") != 200:
                return False
        return True

    async def _discover(self) -> list[Resource]:
        with _explain_failure("discover the APIs"):
            documents = [await self._api.read(path, DISCOVERY) for path in ("/api", "/apis")]
        return [resource for document in documents for resource in list_stored_resources(document)]

    async def _count(self, resource: Resource) -> int:
        pages = self._api.list_pages(resource.path, TABLE, PAGE_SIZE, includeObject="None", **self._at_revision)
        with _explain_failure(f"read {resource.name}"):
            return sum([len(page.get("rows") or ()) async for page in pages])


@contextmanager
def _explain_failure(action: str) -> Iterator[None]:
    """Attribute a failed request to the snapshot or to the node, without quoting an object."""
    try:
        yield
    except ApiFailure as failure:
        raise explain_response(action, failure.status, failure.body) from None
