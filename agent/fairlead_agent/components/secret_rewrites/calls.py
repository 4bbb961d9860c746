"""JSON requests to this node's API server and etcd member that are repeated while an error may be transient."""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from dataclasses import replace
from typing import Any
from urllib.parse import quote

from fairlead_agent.effects import HostFailure
from fairlead_agent.http_client import JSON_TYPE, NO_RESPONSE, HttpClient, extract_error_message
from fairlead_agent.kubernetes.client import KubernetesApi, RetryingClient, Sleep, unless_missing
from fairlead_agent.kubernetes.errors import SECRET_REWRITE_RULES, ApiFailure

SECRETS = "/api/v1/secrets"
RETRY_DELAYS_SECONDS = (0.2, 0.5, 1.0, 2.0, 4.0, 8.0, 15.0)
_OBJECT_METADATA = "application/json;as=PartialObjectMetadata;g=meta.k8s.io;v=v1"


class RetryingCalls:
    """Sends the requests of one action. All methods raise `HostFailure`.

    `is_assigned` returns whether the action is still needed. The next action cannot start before this one has ended.
    """

    def __init__(self, apiserver: HttpClient, etcd: HttpClient, sleep: Sleep, is_assigned: Callable[[], bool]) -> None:
        self._etcd = RetryingClient(etcd, SECRET_REWRITE_RULES, RETRY_DELAYS_SECONDS, sleep, is_assigned)
        self.api = KubernetesApi(replace(self._etcd, client=apiserver))
        self.sleep = sleep

    async def call_etcd(self, method: str, request: dict[str, Any]) -> dict[str, Any]:
        """Call a method of etcd's key-value API and return the response."""
        status, body = await self._etcd.request("POST", f"/v3/kv/{method}", json.dumps(request).encode(), JSON_TYPE)
        if status != 200:
            raise HostFailure(f"cannot check the Secrets in etcd: {extract_error_message(body) or status}")
        return dict(json.loads(body))

    async def patch_secret(self, namespace: str, name: str, patch: dict[str, Any]) -> None:
        """Send a merge patch for a Secret. A Secret that has been deleted counts as a success."""
        path = f"/api/v1/namespaces/{quote(namespace, safe='')}/secrets/{quote(name, safe='')}"
        try:
            await unless_missing(self.api.patch(path, patch, _OBJECT_METADATA))
        except ApiFailure as failure:
            if failure.status == NO_RESPONSE:
                raise
            webhook = re.search(r'webhook \\"([\w.-]{1,253})\\"', failure.body)
            advice = f"Repair admission webhook {webhook[1]}, or exempt Secrets from it" if webhook else "Fix the cause"
            command = f"kubectl -n {namespace} patch secret {name} --type merge -p '{json.dumps(patch)}'"
            # The response is not quoted, because validation errors and webhooks can repeat the Secret's values.
            raise HostFailure(
                f"the API server returned HTTP {failure.status} for Secret {namespace}/{name}. To see the reason, run "
                f"`{command} --dry-run=server`. {advice}"
            ) from None
