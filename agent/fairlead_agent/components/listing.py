"""Lists Kubernetes objects for the controller, through the API server on this node."""

from __future__ import annotations

import asyncio
import json
import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any
from urllib.parse import quote, urlencode

from fairlead.agent.v1 import listing_pb2
from fairlead_agent.components.http_calls import HttpCalls
from fairlead_agent.components.http_pools import Endpoint
from fairlead_agent.effects import HostFailure
from fairlead_agent.host.paths import HostPaths
from fairlead_agent.http_client import JSON_TYPE
from fairlead_agent.kubernetes.client import METADATA_ONLY, Document, KubernetesApi
from fairlead_wire.protocol.volumes import VOLUME_DIRECTORY
from fairlead_wire.security.channels import MAX_MESSAGE_BYTES

PAGE_SIZE = 200
MAX_PAGE_BYTES = MAX_MESSAGE_BYTES // 2
"""A message over gRPC's limit would close the agent's session."""
_RESOURCES_BY_API = {
    "/api/v1": (
        "events namespaces nodes persistentvolumeclaims persistentvolumes pods replicationcontrollers resourcequotas "
        "services"
    ),
    "/apis/apiextensions.k8s.io/v1": "customresourcedefinitions",
    "/apis/apps/v1": "controllerrevisions daemonsets deployments replicasets statefulsets",
    "/apis/batch/v1": "cronjobs jobs",
    "/apis/networking.k8s.io/v1": "ingresses networkpolicies",
    "/apis/policy/v1": "poddisruptionbudgets",
    "/apis/rbac.authorization.k8s.io/v1": "rolebindings",
    "/apis/storage.k8s.io/v1": "storageclasses",
}
API_BY_RESOURCE = {resource: api for api, resources in _RESOURCES_BY_API.items() for resource in resources.split()}
TOKEN_SECRETS = "tokensecrets"  # noqa: S105
"""The name under which the controller may list service account token Secrets, without their content."""
HELM_RELEASES = "helmreleases"
"""The name under which the controller may list the names of Helm's releases, which Helm stores in Secrets."""
POD_METRICS = "podmetrics"
"""The name under which the controller may list the usage of all pods. metrics-server returns it as one page."""
_SECRET_SELECTORS = {
    TOKEN_SECRETS: {"fieldSelector": "type=kubernetes.io/service-account-token"},
    HELM_RELEASES: {"labelSelector": "owner=helm,name,status notin (superseded,uninstalled)"},
}
_LAST_APPLIED = "kubectl.kubernetes.io/last-applied-configuration"
_DEPRECATED_API_SERIES = re.compile(r"^apiserver_requested_deprecated_apis\{(.*)\} 1$", re.MULTILINE)
_LABEL = re.compile(r'(\w+)="([^"]*)"')


class ObjectLister:
    """Lists Kubernetes objects page by page through this node's API server.

    `certificate` and `ca` are host paths. The key is next to the certificate.
    """

    def __init__(
        self,
        certificate: str,
        ca: str,
        host: str = "127.0.0.1",
        port: int = 6443,
        paths: HostPaths | None = None,
    ) -> None:
        self._calls = HttpCalls(Endpoint(host, port, ca=ca, certificate=certificate), paths, "listing")
        self._api = KubernetesApi(self._calls)
        self._paths = paths or HostPaths()

    async def list_page(self, query: listing_pb2.ListObjects) -> listing_pb2.ObjectPage:
        """Return the next page of a Kubernetes object list, with fewer objects if they are large.

        Raises HostFailure.
        """
        if query.resource == "volumedirectories":
            directories = await asyncio.to_thread(_list_volume_directories, self._paths.resolve(query.field_selector))
            return listing_pb2.ObjectPage(items=json.dumps(directories))
        limit = PAGE_SIZE
        accept = METADATA_ONLY if query.resource in _SECRET_SELECTORS else JSON_TYPE
        trims = {TOKEN_SECRETS: _keep_only_name, HELM_RELEASES: _keep_only_release, POD_METRICS: _keep_only_usage}
        trim = trims.get(query.resource, _trim_metadata)
        while limit:
            response = await self._api.read(_build_target(query, limit), accept)
            page = await asyncio.to_thread(_build_page, response, trim)
            if len(page.items) <= MAX_PAGE_BYTES:
                return page
            limit //= 4
        raise HostFailure(f"cannot list {query.resource}: one object is larger than {MAX_PAGE_BYTES} bytes")

    async def list_deprecated_apis(self) -> listing_pb2.DeprecatedApis:
        """Return the deprecated APIs that clients have requested from this API server. Raises HostFailure."""
        metrics = await self._api.send("GET", "/metrics", accept="text/plain")
        return await asyncio.to_thread(parse_deprecated_apis, metrics)

    def close(self) -> None:
        """Stop the HTTP client's threads and close its connections."""
        self._calls.close()


def parse_deprecated_apis(metrics: str) -> listing_pb2.DeprecatedApis:
    """Extract the requested deprecated APIs from an API server's metrics in the Prometheus text format."""
    series = (dict(_LABEL.findall(labels)) for labels in _DEPRECATED_API_SERIES.findall(metrics))
    return listing_pb2.DeprecatedApis(
        apis=[
            listing_pb2.DeprecatedApi(
                api_version=f"{labels.get('group', '')}/{labels.get('version', '')}".lstrip("/"),
                resource=labels.get("resource", ""),
                removed_release=labels.get("removed_release", ""),
            )
            for labels in series
        ]
    )


def _list_volume_directories(root: Path) -> list[dict[str, Any]]:
    """Return the volume directories of a storage add-on. The pattern keeps all other file names on the host private."""
    try:
        paths = [path for path in root.iterdir() if VOLUME_DIRECTORY.fullmatch(path.name)]
        return [{"name": path.name, "changed": path.lstat().st_ctime} for path in paths]
    except FileNotFoundError:
        return []
    except OSError as error:
        raise HostFailure(f"cannot list the volume directories: {error.strerror}") from None


def _build_target(query: listing_pb2.ListObjects, limit: int) -> str:
    """Return the URL path and query that list one page of a resource. Raises `HostFailure` for other resources."""
    if query.resource in _SECRET_SELECTORS:
        selection = {"limit": limit, **_SECRET_SELECTORS[query.resource], "continue": query.page_token}
        return f"/api/v1/secrets?{urlencode(selection)}"
    if query.resource == POD_METRICS:
        return "/apis/metrics.k8s.io/v1beta1/pods"
    if query.resource not in API_BY_RESOURCE:
        raise HostFailure(f"this agent does not support listing {query.resource}")
    namespace = f"/namespaces/{quote(query.namespace, safe='')}" if query.namespace else ""
    parameters = urlencode({"limit": limit, "fieldSelector": query.field_selector, "continue": query.page_token})
    return f"{API_BY_RESOURCE[query.resource]}{namespace}/{query.resource}?{parameters}"


def _build_page(response: Document, trim: Callable[[Mapping[str, Any]], dict[str, Any]]) -> listing_pb2.ObjectPage:
    """Convert a list response of the API server to an `ObjectPage` message."""
    items = json.dumps([trim(item) for item in response.get("items") or ()])
    return listing_pb2.ObjectPage(items=items, next_page_token=response.get("metadata", {}).get("continue", ""))


def _keep_only_name(item: Mapping[str, Any]) -> dict[str, Any]:
    """Drop everything but the name and namespace, because even an annotation can contain a Secret's data."""
    return {"metadata": {key: item["metadata"][key] for key in ("name", "namespace")}}


def _keep_only_release(item: Mapping[str, Any]) -> dict[str, Any]:
    """Reduce one of Helm's Secrets to the name and namespace of its release."""
    return {"metadata": {"name": item["metadata"]["labels"]["name"], "namespace": item["metadata"]["namespace"]}}


def _keep_only_usage(item: Mapping[str, Any]) -> dict[str, Any]:
    """Reduce a pod's metrics to its name, its namespace and the usage of its containers."""
    containers = [{"usage": container.get("usage", {})} for container in item.get("containers") or ()]
    return {**_keep_only_name(item), "containers": containers}


def _trim_metadata(item: Mapping[str, Any]) -> dict[str, Any]:
    """Drop managedFields and the last-applied annotation, which both repeat the whole object."""
    metadata = {key: value for key, value in item["metadata"].items() if key != "managedFields"}
    if annotations := metadata.get("annotations"):
        metadata["annotations"] = {key: value for key, value in annotations.items() if key != _LAST_APPLIED}
    return {**item, "metadata": metadata}
