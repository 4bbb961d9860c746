"""Deletes the pods of Deployments that a graceful node shutdown has terminated.

Kubernetes replaces such a pod, but keeps the object until the cluster has 12,500 terminated pods. Each reboot would add
more, which count against a namespace's `count/pods` quota. Other controllers delete or still need their own pods.
"""

from __future__ import annotations

import asyncio
import json
import time
from collections.abc import Callable
from datetime import datetime
from urllib.parse import urlencode

from fairlead_agent.components.readiness import Object, find_shutdown_time
from fairlead_agent.http_client import HttpClient
from fairlead_agent.machine.removals import APISERVER
from fairlead_agent.machine.view import PersistentState

CHECK_INTERVAL_SECONDS = 3600.0
RETENTION_SECONDS = 24 * 3600.0
"""Users can read a pod's last log lines for this long."""
_QUERY = {
    "labelSelector": "pod-template-hash",
    "fieldSelector": "status.phase!=Running,status.phase!=Pending",
    "limit": "100",
}
_JSON = "application/json"


async def delete_shutdown_pods_forever(calls: HttpClient, get_state: Callable[[], PersistentState]) -> None:
    """Delete the expired pods periodically while this node has an API server and no restore is running."""
    while True:
        await asyncio.sleep(CHECK_INTERVAL_SECONDS)
        state = get_state()
        if state.assignment.find_task(APISERVER) and not state.stopped:
            await delete_shutdown_pods(calls, time.time())


async def delete_shutdown_pods(calls: HttpClient, now: float) -> None:
    """Delete the pods that have expired at the Unix time `now`. The next run repeats a failed request."""
    query = _QUERY
    while True:
        status, body = await calls.request("GET", f"/api/v1/pods?{urlencode(query)}", None, _JSON)
        if status != 200:
            return
        page = json.loads(body)
        for metadata in (pod["metadata"] for pod in page["items"] or () if _has_expired(pod, now)):
            path = f"/api/v1/namespaces/{metadata['namespace']}/pods/{metadata['name']}"
            await calls.request("DELETE", path, json.dumps({"preconditions": {"uid": metadata["uid"]}}).encode(), _JSON)
        if not page["metadata"].get("continue"):
            return
        query = {**_QUERY, "continue": page["metadata"]["continue"]}


def _has_expired(pod: Object, now: float) -> bool:
    is_replaced = any(owner["kind"] == "ReplicaSet" for owner in pod["metadata"].get("ownerReferences", ()))
    terminated_at = find_shutdown_time(pod)
    if not is_replaced or not terminated_at:
        return False
    return now - datetime.fromisoformat(terminated_at).timestamp() > RETENTION_SECONDS
