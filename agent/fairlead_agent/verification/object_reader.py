"""Reads every object of a snapshot through a sandbox's API server.

All lists are at the snapshot's revision, so objects that the temporary API server creates are not counted. The server
decodes each object but returns only a short table row, which keeps the agent's CPU and memory usage low.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import suppress
from typing import Any
from urllib.parse import urlencode

from fairlead_agent.components.api_resources import (
    API_SERVICES,
    CRDS,
    DISCOVERY,
    Resource,
    build_readability_patch,
    find_custom_resource,
    list_stored_resources,
)
from fairlead_agent.effects import HostFailure
from fairlead_agent.http_client import JSON_TYPE, HttpClient
from fairlead_agent.verification.failures import SnapshotUnusable, explain_response

PAGE_SIZE = 250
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
_TRANSIENT_STATUSES = (404, 429, 503, 504)
"""The server returns 404 for a custom resource until it has processed the patch of the CRD."""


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
        sleep: Callable[[float], Awaitable[None]] = asyncio.sleep,
        is_tolerant: bool = False,
    ) -> None:
        self._client = client
        self._revision = revision
        self._wait_until = wait_until
        self._sleep = sleep
        self._is_tolerant = is_tolerant
        self.counts: dict[str, int] = {}
        self.unreadable: dict[str, str] = {}

    async def read_all(self) -> int:
        """Read every object and return their number. Raises `SnapshotUnusable` or `HostFailure`."""
        # Discovery would never complete if one of these objects were damaged, so they are read first.
        total = await self._count(API_SERVICES)
        custom: dict[str, Resource | None] = {}
        async for page in self._list_pages(CRDS, CRD_PAGE_SIZE, JSON_TYPE):
            for crd in page.get("items") or ():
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
            body = json.dumps(patch).encode()
            # A rejected patch says nothing about the snapshot, and the objects may be readable without it.
            with suppress(HostFailure, SnapshotUnusable):
                await self._request(f"update {resource.name}", "PATCH", target, JSON_TYPE, body)
        return resource

    async def is_discovery_complete(self) -> bool:
        for check in _DISCOVERY_CHECKS:
            status, _ = await self._client.request("GET", f"/readyz/{check}", None, JSON_TYPE)
            if status != 200:
                return False
        return True

    async def _discover(self) -> list[Resource]:
        documents = [await self._request("discover the APIs", "GET", path, DISCOVERY) for path in ("/api", "/apis")]
        return [resource for document in documents for resource in list_stored_resources(document)]

    async def _count(self, resource: Resource) -> int:
        return sum([len(page.get("rows") or ()) async for page in self._list_pages(resource, PAGE_SIZE, TABLE)])

    async def _list_pages(self, resource: Resource, limit: int, accept: str) -> AsyncIterator[dict[str, Any]]:
        position = {"resourceVersion": str(self._revision), "resourceVersionMatch": "Exact"}
        while True:
            query = urlencode({"limit": limit, "includeObject": "None", **position})
            page = await self._request(f"read {resource.name}", "GET", f"{resource.path}?{query}", accept)
            yield page
            if not (token := page["metadata"].get("continue")):
                return
            position = {"continue": token}

    async def _request(
        self, action: str, method: str, target: str, accept: str, patch: bytes | None = None
    ) -> dict[str, Any]:
        """Send a request, repeat it while the error may be transient, and return the decoded response."""
        content_type = "application/json-patch+json" if patch else JSON_TYPE
        delays = iter(RETRY_DELAYS_SECONDS)
        while True:
            status, body = await self._client.request(method, target, patch, content_type, accept)
            if status == 200:
                response: dict[str, Any] = await asyncio.to_thread(json.loads, body)
                return response
            is_transient = status in _TRANSIENT_STATUSES or "conversion webhook" in body
            if not is_transient or (delay := next(delays, None)) is None:
                raise explain_response(action, status, body)
            await self._sleep(delay)
