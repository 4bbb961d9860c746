"""Finds the nodes on which the CNI fails to connect a pod, from the kubelets' Events."""

from __future__ import annotations

import re
from contextlib import suppress
from typing import Any

from fairlead_agent.http_client import HttpClient, shorten_to_line
from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_wire.kubernetes.object_fields import get_list

_PENDING_PODS = "/api/v1/pods?limit=50&fieldSelector=status.phase%3DPending,spec.nodeName!%3D"
_FAILURES = "/api/v1/events?limit=500&fieldSelector=reason%3DFailedCreatePodSandBox"
_NETWORK_ERROR = re.compile(
    r'(?:failed to set up pod "[^"]*" network|failed to setup network for sandbox "[^"]*"): (.*)'
)
"""The messages of cri-dockerd and of containerd."""


class SandboxCheck:
    """Reports the pods that have no sandbox in two checks in a row, because a CNI may only be restarting."""

    def __init__(self, calls: HttpClient) -> None:
        self._api = KubernetesApi(calls)
        self._waiting: set[str] = set()

    async def describe_failures(self) -> str:
        """Return the message of the condition `FAILED_SANDBOXES`, which is empty if the API server does not respond."""
        pods = {pod["metadata"]["uid"]: pod for pod in await self._list_objects(_PENDING_PODS) if _lacks_sandbox(pod)}
        stuck = self._waiting & pods.keys()
        self._waiting = set(pods)
        if not stuck:
            return ""
        errors: dict[str, str] = {}
        for event in await self._list_objects(_FAILURES):
            subject = event["involvedObject"]
            match = _NETWORK_ERROR.search(event.get("message", ""))
            if match and subject.get("uid") in stuck:
                pod = pods[subject["uid"]]
                error = (
                    f"The sandbox of pod {pod['metadata']['namespace']}/{pod['metadata']['name']} failed: {match[1]}"
                )
                errors.setdefault(pod["spec"]["nodeName"], shorten_to_line(error))
        return "\n".join(f"{node}: {error}" for node, error in sorted(errors.items()))

    async def _list_objects(self, path: str) -> list[Any]:
        with suppress(ApiFailure):
            return get_list(await self._api.read(path), "items")
        return []


def _lacks_sandbox(pod: Any) -> bool:
    conditions = {item["type"]: item["status"] for item in pod["status"].get("conditions", ())}
    return conditions.get("PodReadyToStartContainers") == "False"
