"""The API paths of a release's objects, and the error of a failed change."""

from __future__ import annotations

from typing import Any
from urllib.parse import quote

from fairlead_agent.kubernetes.client import KubernetesApi
from fairlead_wire.kubernetes.object_fields import get_list


class HelmReleaseError(Exception):
    """A change to a release has failed, and is not repeated until a user applies the spec again."""


class ObjectLocator:
    """Finds the API paths of objects. Create one for each task, because it caches the API server's discovery."""

    def __init__(self, api: KubernetesApi) -> None:
        self._api = api
        self._resources: dict[str, list[Any]] = {}

    async def find_path(self, api_version: str, kind: str, namespace: str, name: str) -> str:
        """Return an object's path, or "" if the cluster does not serve its kind."""
        root = f"/apis/{quote(api_version)}" if "/" in api_version else f"/api/{quote(api_version)}"
        if root not in self._resources:
            self._resources[root] = get_list(await self._api.get(root), "resources")
        for resource in self._resources[root]:
            if resource["kind"] == kind and "/" not in resource["name"]:
                scope = f"/namespaces/{quote(namespace, safe='')}" if resource["namespaced"] else ""
                return f"{root}{scope}/{resource['name']}/{quote(name, safe=':')}"
        return ""
