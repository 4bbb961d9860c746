"""Deletes the pods of Deployments that a graceful node shutdown has terminated.

Kubernetes replaces such a pod, but keeps the object until the cluster has 12,500 terminated pods. Each reboot would add
more, which count against a namespace's `count/pods` quota. Other controllers delete or still need their own pods.
"""

from __future__ import annotations

import asyncio
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime

from fairlead_agent.components.readiness import Object, find_shutdown_time
from fairlead_agent.http_client import JSON_TYPE, HttpClient
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_agent.machine.removals import APISERVER
from fairlead_agent.machine.view import PersistentState
from fairlead_wire.util.supervisor import delay_first_round

CHECK_INTERVAL_SECONDS = 3600.0
RETENTION_SECONDS = 24 * 3600.0
"""Users can read a pod's last log lines for this long."""
_SELECTORS = {"labelSelector": "pod-template-hash", "fieldSelector": "status.phase!=Running,status.phase!=Pending"}


async def delete_shutdown_pods_forever(calls: HttpClient, get_state: Callable[[], PersistentState]) -> None:
    """Delete the expired pods periodically while this node has an API server and no restore is running."""
    await delay_first_round(CHECK_INTERVAL_SECONDS)
    while True:
        state = get_state()
        if state.assignment.find_task(APISERVER) and not state.stopped:
            await delete_shutdown_pods(calls, time.time())
        await asyncio.sleep(CHECK_INTERVAL_SECONDS)


async def delete_shutdown_pods(calls: HttpClient, now: float) -> None:
    """Delete the pods that have expired at the Unix time `now`. The next run repeats a failed request."""
    api = KubernetesApi(calls)
    with suppress(ApiFailure):
        async for pod in api.list_items("/api/v1/pods", JSON_TYPE, 100, **_SELECTORS):
            if _has_expired(pod, now):
                metadata = pod["metadata"]
                path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}"
                with suppress(ApiFailure):  # One protected pod must not keep the others.
                    await api.delete(path, preconditions={"uid": metadata["uid"]})


def _has_expired(pod: Object, now: float) -> bool:
    is_replaced = any(owner["kind"] == "ReplicaSet" for owner in pod["metadata"].get("ownerReferences", ()))
    terminated_at = find_shutdown_time(pod)
    if not is_replaced or not terminated_at:
        return False
    return now - datetime.fromisoformat(terminated_at).timestamp() > RETENTION_SECONDS
