"""JSON requests to this node's API server and etcd member that are repeated while an error may be transient."""

from __future__ import annotations

import json
import re
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Any
from urllib.parse import quote

from fairlead_agent.effects import HostFailure
from fairlead_agent.http_client import HttpClient, extract_error_message
from fairlead_agent.kubernetes.client import MERGE_TYPE

JSON = "application/json"
METADATA_ONLY = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"
RETRY_DELAYS_SECONDS = (0.2, 0.5, 1.0, 2.0, 4.0, 8.0, 15.0)
# A restarted API server denies valid clients for a few seconds.
_TRANSIENT_STATUSES = (0, 401, 403, 408, 409, 429, 500, 502, 503, 504)

Sleep = Callable[[float], Awaitable[None]]


@dataclass(frozen=True)
class RetryingCalls:
    """Sends the requests of one action. All methods raise `HostFailure`.

    `is_assigned` returns whether the action is still needed. The next action cannot start before this one has ended.
    """

    apiserver: HttpClient
    etcd: HttpClient
    sleep: Sleep
    is_assigned: Callable[[], bool]

    async def call_etcd(self, method: str, request: dict[str, Any]) -> dict[str, Any]:
        """Call a method of etcd's key-value API and return the response."""
        status, body = await self._send(self.etcd, "POST", f"/v3/kv/{method}", json.dumps(request).encode(), JSON)
        if status != 200:
            raise HostFailure(f"cannot check the Secrets in etcd: {extract_error_message(body) or status}")
        return dict(json.loads(body))

    async def list_secrets(self, query: str) -> dict[str, Any]:
        """Return one page of the Secrets of all namespaces."""
        status, body = await self._send(self.apiserver, "GET", f"/api/v1/secrets?{query}", None, JSON)
        if status != 200:
            raise HostFailure(f"cannot list the Secrets: {extract_error_message(body) or status}")
        return dict(json.loads(body))

    async def patch_secret(self, namespace: str, name: str, patch: dict[str, Any]) -> None:
        """Send a merge patch for a Secret. A Secret that has been deleted counts as a success."""
        target = f"/api/v1/namespaces/{quote(namespace, safe='')}/secrets/{quote(name, safe='')}"
        content = json.dumps(patch).encode()
        status, body = await self._send(self.apiserver, "PATCH", target, content, MERGE_TYPE, METADATA_ONLY)
        if status == 0:
            raise HostFailure(f"cannot write Secret {namespace}/{name}: the API server is not responding: {body}")
        if status not in (200, 404):
            webhook = re.search(r'webhook \\"([\w.-]{1,253})\\"', body)
            advice = f"Repair admission webhook {webhook[1]}, or exempt Secrets from it" if webhook else "Fix the cause"
            # The response is not quoted, because validation errors and webhooks can repeat the Secret's values.
            raise HostFailure(
                f"the API server returned HTTP {status} for Secret {namespace}/{name}. To see the reason, run "
                f"`kubectl -n {namespace} patch secret {name} --type merge -p '{content.decode()}' --dry-run=server`. "
                f"{advice}"
            )

    async def _send(
        self, client: HttpClient, method: str, target: str, body: bytes | None, content_type: str, accept: str = JSON
    ) -> tuple[int, str]:
        delays = iter(RETRY_DELAYS_SECONDS)
        while self.is_assigned():
            status, text = await client.request(method, target, body, content_type, accept)
            if status not in _TRANSIENT_STATUSES or (delay := next(delays, None)) is None:
                return status, text
            await self.sleep(delay)
        raise HostFailure("the action is no longer assigned")
