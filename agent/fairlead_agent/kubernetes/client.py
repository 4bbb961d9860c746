"""Reads and writes Kubernetes objects through an API server."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, TypeVar
from urllib.parse import urlencode

from fairlead_agent.effects import HostFailure
from fairlead_agent.http_client import JSON_TYPE, NO_RESPONSE, HttpClient, decode_object
from fairlead_agent.kubernetes.errors import ApiFailure, RetryRules, describe_failure, is_temporary
from fairlead_wire.kubernetes.object_fields import get_field

APPLY_TYPE = "application/apply-patch+yaml"
MERGE_TYPE = "application/merge-patch+json"
STRATEGIC_MERGE_TYPE = "application/strategic-merge-patch+json"
METADATA_ONLY = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
PAGE_SIZE = 250

T = TypeVar("T")
Document = dict[str, Any]
Sleep = Callable[[float], Awaitable[None]]


class KubernetesApi:
    """Reads and writes objects by their API path. Every method can raise `ApiFailure`, and none repeats a request."""

    def __init__(self, client: HttpClient) -> None:
        self._client = client

    async def read(self, target: str, accept: str = JSON_TYPE) -> Document:
        """Return an object that must exist, or one page of a list."""
        return await self._exchange("GET", target, accept=accept)

    async def get(self, path: str) -> Document | None:
        """Return an object, or None if it does not exist."""
        return await unless_missing(self.read(path))

    async def list_pages(
        self, path: str, accept: str = JSON_TYPE, limit: int = PAGE_SIZE, **options: str
    ) -> AsyncIterator[Document]:
        """Yield the pages of a collection. `options` are query parameters, such as `labelSelector`."""
        while True:
            page = await self.read(f"{path}?{urlencode({'limit': limit, **options})}", accept)
            yield page
            if not (token := get_field(page, "metadata", "continue")):
                return
            # The token contains the resource version, and the API server rejects a request that has both.
            options = {key: value for key, value in options.items() if not key.startswith("resourceVersion")}
            options["continue"] = token

    async def list_items(
        self, path: str, accept: str = JSON_TYPE, limit: int = PAGE_SIZE, **options: str
    ) -> AsyncIterator[Document]:
        """Yield the objects of a collection. Only an empty list yields nothing, because safety checks rely on that."""
        async for page in self.list_pages(path, accept, limit, **options):
            if "items" not in page:
                raise _build_failure("GET", path, NO_RESPONSE, "the response is not a list")
            for item in page["items"] or ():
                yield item

    async def create(self, collection: str, content: Mapping[str, Any]) -> Document:
        return await self._exchange("POST", collection, json.dumps(content))

    async def patch(self, target: str, content: Mapping[str, Any], accept: str = JSON_TYPE) -> Document:
        """Send a merge patch. With `metadata.resourceVersion`, it fails if the object has changed."""
        return await self._exchange("PATCH", target, json.dumps(content), MERGE_TYPE, accept)

    async def apply(self, path: str, text: str, manager: str, is_dry_run: bool = False) -> Document:
        """Force-apply an object in YAML or JSON, and return the result."""
        query = urlencode({"fieldManager": manager, "force": "true", **({"dryRun": "All"} if is_dry_run else {})})
        return await self._exchange("PATCH", f"{path}?{query}", text, APPLY_TYPE)

    async def delete(self, path: str, **options: Any) -> bool:
        """Delete an object, and return whether it existed. `options` are DeleteOptions, such as `preconditions`."""
        return await unless_missing(self.send("DELETE", path, json.dumps(options) if options else None)) is not None

    async def send(
        self, method: str, target: str, text: str | None = None, content_type: str = JSON_TYPE, accept: str = JSON_TYPE
    ) -> str:
        """Send a request for which no other method fits, and return the body of its successful response."""
        status, body = await self._client.request(method, target, text.encode() if text else None, content_type, accept)
        if not 200 <= status < 300:
            raise _build_failure(method, target, status, body)
        return body

    async def _exchange(
        self, method: str, target: str, text: str | None = None, content_type: str = JSON_TYPE, accept: str = JSON_TYPE
    ) -> Document:
        document = decode_object(await self.send(method, target, text, content_type, accept))
        if document is None:
            raise _build_failure(method, target, NO_RESPONSE, "the response is not a JSON object")
        return document


@dataclass(frozen=True)
class RetryingClient:
    """An `HttpClient` that repeats a request after each of `delays`, for a long task that should not start again.

    Raises `HostFailure` as soon as `is_needed` returns False.
    """

    client: HttpClient
    rules: RetryRules
    delays: Sequence[float]
    sleep: Sleep = asyncio.sleep
    is_needed: Callable[[], bool] = lambda: True

    async def request(
        self, method: str, target: str, body: bytes | None, content_type: str, accept: str = JSON_TYPE
    ) -> tuple[int, str]:
        delays = iter(self.delays)
        while self.is_needed():
            status, text = await self.client.request(method, target, body, content_type, accept)
            is_final = 200 <= status < 300 or status == 410  # An expired page token stays expired.
            if is_final or not is_temporary(status, text, self.rules) or (delay := next(delays, None)) is None:
                return status, text
            await self.sleep(delay)
        raise HostFailure("the action is no longer assigned")


async def unless_missing(request: Awaitable[T]) -> T | None:
    """Return the result of a request, or None if the object does not exist."""
    try:
        return await request
    except ApiFailure as failure:
        if failure.status != 404:
            raise
        return None


def _build_failure(method: str, target: str, status: int, body: str) -> ApiFailure:
    verb = "read" if method == "GET" else "change"
    return ApiFailure(status, f"cannot {verb} {target.partition('?')[0]}: {describe_failure(status, body)}", body)
