"""JSON requests to this node's API server, and the errors of work on releases."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Mapping
from http import HTTPStatus
from typing import Any
from urllib.parse import quote, urlencode

from fairlead_agent.components.manifest_objects import APPLY_TYPE, JSON_TYPE, MERGE_TYPE
from fairlead_agent.effects import HostFailure
from fairlead_agent.http_client import HttpClient, extract_error_message
from fairlead_wire.kubernetes.object_fields import get_field, get_list

METADATA_ONLY = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
PAGE_SIZE = 250
_TEMPORARY_STATUSES = (0, HTTPStatus.UNAUTHORIZED, HTTPStatus.CONFLICT, HTTPStatus.TOO_MANY_REQUESTS)

Document = dict[str, Any]


class HelmReleaseError(Exception):
    """A change to a release has failed, and is not repeated until a user applies the spec again."""


class ApiFailure(HostFailure):
    """The API server did not respond, which is status 0, or it rejected a request."""

    def __init__(self, status: int, message: str) -> None:
        super().__init__(message)
        self.status = status

    @property
    def is_temporary(self) -> bool:
        return self.status in _TEMPORARY_STATUSES or self.status >= HTTPStatus.INTERNAL_SERVER_ERROR


class KubernetesApi:
    """Reads and writes objects by their API path. Every method can raise `ApiFailure`."""

    def __init__(self, client: HttpClient) -> None:
        self._client = client

    async def get(self, path: str, accept: str = JSON_TYPE) -> Document | None:
        """Return an object, or None if it does not exist."""
        body = await self._send("GET", path, accept=accept, may_be_missing=True)
        return None if body is None else dict(json.loads(body))

    async def list_items(self, path: str, selector: str = "", accept: str = JSON_TYPE) -> AsyncIterator[Document]:
        """Yield the objects of a collection that match a label selector."""
        position = ""
        while True:
            query = urlencode({"labelSelector": selector, "limit": PAGE_SIZE, "continue": position})
            page = await self.get(f"{path}?{query}", accept)
            for item in get_list(page, "items"):
                yield item
            position = get_field(page, "metadata", "continue")
            if not position:
                return

    async def read_text(self, path: str) -> str:
        """Return a text resource, such as a log, or "" if it does not exist."""
        return await self._send("GET", path, accept="*/*", may_be_missing=True) or ""

    async def create(self, collection: str, content: Mapping[str, Any]) -> Document:
        return await self._write("POST", collection, json.dumps(content), JSON_TYPE)

    async def patch(self, path: str, content: Mapping[str, Any]) -> Document:
        """Send a merge patch. With `metadata.resourceVersion`, it fails if the object has changed."""
        return await self._write("PATCH", path, json.dumps(content), MERGE_TYPE)

    async def apply(self, path: str, text: str, manager: str, is_dry_run: bool = False) -> Document:
        """Force-apply an object in YAML or JSON, and return the result."""
        query = urlencode({"fieldManager": manager, "force": "true", **({"dryRun": "All"} if is_dry_run else {})})
        return await self._write("PATCH", f"{path}?{query}", text, APPLY_TYPE)

    async def delete(self, path: str, resource_version: str = "") -> bool:
        """Delete an object, and return whether it existed. With `resource_version`, fail if it has changed."""
        options = json.dumps({"preconditions": {"resourceVersion": resource_version}}) if resource_version else None
        return await self._send("DELETE", path, options, may_be_missing=True) is not None

    async def _write(self, method: str, path: str, text: str, content_type: str) -> Document:
        return dict(json.loads(await self._send(method, path, text, content_type) or "{}"))

    async def _send(
        self,
        method: str,
        target: str,
        text: str | None = None,
        content_type: str = JSON_TYPE,
        accept: str = JSON_TYPE,
        may_be_missing: bool = False,
    ) -> str | None:
        content = None if text is None else text.encode()
        status, body = await self._client.request(method, target, content, content_type, accept)
        if HTTPStatus.OK <= status < HTTPStatus.MULTIPLE_CHOICES:
            return body
        if status == HTTPStatus.NOT_FOUND and may_be_missing:
            return None
        verb = "read" if method == "GET" else "change"
        raise ApiFailure(status, f"cannot {verb} {target.partition('?')[0]}: {extract_error_message(body) or status}")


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
