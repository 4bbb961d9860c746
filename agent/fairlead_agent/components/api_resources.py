"""Selects the resources to read from an API server's discovery documents and CustomResourceDefinitions. No I/O."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from typing import Any

DISCOVERY = "application/json;as=APIGroupDiscoveryList;g=apidiscovery.k8s.io;v=v2"
_ALIAS_GROUPS = ("events.k8s.io",)
"""The API groups that serve the same objects as the core group."""


@dataclass(frozen=True)
class Resource:
    """A type of Kubernetes object in one API version. The core group is empty."""

    group: str
    version: str
    plural: str

    @property
    def name(self) -> str:
        """The name that kubectl uses, such as `deployments.apps`. It is also the name of a CRD."""
        return f"{self.plural}.{self.group}" if self.group else self.plural

    @property
    def path(self) -> str:
        """The URL path that lists the objects in all namespaces."""
        return f"{f'/apis/{self.group}' if self.group else '/api'}/{self.version}/{self.plural}"


CRDS = Resource("apiextensions.k8s.io", "v1", "customresourcedefinitions")
API_SERVICES = Resource("apiregistration.k8s.io", "v1", "apiservices")


def list_stored_resources(discovery: Mapping[str, Any]) -> Iterator[Resource]:
    """Yield each resource of an aggregated discovery document once, in its preferred version.

    Aggregated APIs are stale, because the sandbox cannot reach them. Resources that are not stored cannot be watched.
    """
    for group in discovery.get("items") or ():
        name = group["metadata"].get("name") or ""
        plurals: set[str] = set()
        for version in group.get("versions") or ():
            if name in _ALIAS_GROUPS or version.get("freshness") == "Stale":
                continue
            for resource in version.get("resources") or ():
                if {"list", "watch"} <= set(resource.get("verbs") or ()) and resource["resource"] not in plurals:
                    plurals.add(resource["resource"])
                    yield Resource(name, version["version"], resource["resource"])


def find_custom_resource(crd: Mapping[str, Any]) -> Resource | None:
    """Return the resource of a CRD in its storage version, or None if the CRD is not established or is terminating."""
    conditions = (crd.get("status") or {}).get("conditions") or ()
    is_established = any(item["type"] == "Established" and item["status"] == "True" for item in conditions)
    if not is_established or crd["metadata"].get("deletionTimestamp"):
        return None
    spec = crd["spec"]
    version = next(version["name"] for version in spec["versions"] if version["storage"])
    return Resource(spec["group"], version, spec["names"]["plural"])


def build_readability_patch(crd: Mapping[str, Any]) -> list[dict[str, Any]]:
    """Return the JSON patch that serves a CRD's storage version without a conversion webhook. It may be empty."""
    spec = crd["spec"]
    patch: list[dict[str, Any]] = [
        {"op": "add", "path": f"/spec/versions/{index}/served", "value": True}
        for index, version in enumerate(spec["versions"])
        if version["storage"] and not version["served"]
    ]
    if (spec.get("conversion") or {}).get("strategy") == "Webhook":
        patch.append({"op": "add", "path": "/spec/conversion", "value": {"strategy": "None"}})
    return patch
