"""Checks a release's objects in the cluster, so that Helm deletes no data and downgrades no CRD."""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

from fairlead_agent.components.field_ownership import MANAGER
from fairlead_agent.helm_releases.api import HelmReleaseError, ObjectLocator
from fairlead_agent.helm_releases.manifests import ChartObject
from fairlead_agent.helm_releases.readiness import explain_unready, list_cron_job_claims, waits_for_consumer
from fairlead_agent.kubernetes.client import METADATA_ONLY, Document, KubernetesApi
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_wire.kubernetes.annotations import JOB_VERSION, MANIFESTS, OWNER
from fairlead_wire.kubernetes.crd_changes import LostField, is_crd
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field, get_list
from fairlead_wire.kubernetes.prune_rules import (
    allows_data_deletion,
    describe_data,
    find_keep_reason,
    find_owned_claims,
)

HELM_MANAGER = "helm"
CRD_TIMEOUT_SECONDS, _POLL_SECONDS = 60, 0.2
_KEEP_ANNOTATION = {"helm.sh/resource-policy": "keep"}


@dataclass(frozen=True)
class LiveObject:
    """An object of a release with its API path and its state in the cluster."""

    source: ChartObject
    path: str
    content: Document


class LiveObjects:
    """The objects of one release in the cluster. Every method can raise `ApiFailure`."""

    def __init__(self, api: KubernetesApi) -> None:
        self._api, self._locator = api, ObjectLocator(api)
        self._collections: dict[str, list[Document]] = {}

    async def read_kubernetes_version(self) -> str:
        return str(get_field(await self._api.get("/version"), "gitVersion"))

    async def has_namespace(self, name: str) -> bool:
        return await self._api.get(f"/api/v1/namespaces/{name}") is not None

    async def find_path(self, item: ChartObject) -> str:
        """Return an object's API path, or "" if the cluster does not serve its kind."""
        return await self._locator.find_path(item.api_version, item.kind, item.namespace, item.name)

    async def find(self, item: ChartObject) -> LiveObject | None:
        path = await self.find_path(item)
        content = await self._api.get(path) if path else None
        return LiveObject(item, path, content) if content else None

    async def list_idle_claims(self, objects: Sequence[ChartObject]) -> list[ChartObject]:
        """Return the PVCs of a release that stay Pending until a CronJob runs."""
        claims = list_cron_job_claims(objects)
        if not claims:
            return []
        classes = [item async for item in self._api.list_items("/apis/storage.k8s.io/v1/storageclasses")]
        classes += [dict(item.content) for item in objects if item.kind == "StorageClass"]
        idle = []
        for item in claims:
            live = await self.find(item)
            if waits_for_consumer(live.content if live else item.content, classes):
                idle.append(item)
        return idle

    async def find_unready(self, objects: Sequence[ChartObject]) -> list[tuple[ChartObject, str]]:
        """Return the objects that are not ready, each with the reason."""
        reasons = []
        for item in objects:
            live = await self.find(item)
            if reason := explain_unready(live.content if live else None):
                reasons.append((item, reason))
        return reasons

    async def explain_why_kept(self, live: LiveObject) -> str:
        """Return why an object that leaves its release must stay, by the rules for manifests, or ""."""
        if reason := find_keep_reason(live.content):
            return reason
        claims = () if allows_data_deletion(live.content) else await self._list_owned_claims(live)
        return f"it owns the PersistentVolumeClaims {', '.join(claims)}" if claims else ""

    async def describe_deleted_data(self, live: LiveObject) -> str:
        """Return the data that is deleted together with an object, or ""."""
        if data := describe_data(live.content):
            return data
        claims = await self._list_owned_claims(live)
        return f"the PersistentVolumeClaims {', '.join(claims)}" if claims else ""

    async def mark_as_kept(self, live: LiveObject) -> None:
        """Add the annotation that Helm checks before an upgrade or rollback deletes an object."""
        await self._api.patch(live.path, {"metadata": {"annotations": _KEEP_ANNOTATION}})

    async def apply_crd_files(self, items: Sequence[ChartObject]) -> None:
        """Apply the objects of `crds` directories, and wait until the API server serves the CRDs among them."""
        applied = []
        for item in items:
            if not (path := await self.find_path(item)):
                raise HelmReleaseError(f"the cluster does not support {item.api_version}, which {item.label} uses")
            applied.append(await self._api.apply(path, item.text, HELM_MANAGER))
        try:
            async with asyncio.timeout(CRD_TIMEOUT_SECONDS):
                for crd in filter(is_crd, applied):
                    while not await self._is_served(crd["spec"]):  # noqa: ASYNC110
                        await asyncio.sleep(_POLL_SECONDS)
        except TimeoutError:
            raise HelmReleaseError(
                f"the chart's CRDs were not established within {CRD_TIMEOUT_SECONDS} seconds"
            ) from None
        self._locator = ObjectLocator(self._api)

    async def _is_served(self, crd_spec: Document) -> bool:
        locator, kind = ObjectLocator(self._api), crd_spec["names"]["kind"]
        versions = (f"{crd_spec['group']}/{version['name']}" for version in crd_spec["versions"] if version["served"])
        return all([await locator.find_path(version, kind, "default", "any") for version in versions])

    async def is_any_field_used(self, crd: LiveObject, fields: Sequence[LostField]) -> bool:
        """Return whether a custom resource sets one of these fields. A resource that cannot be read may set them."""
        spec = crd.content["spec"]
        for version in {field.version for field in fields}:
            try:
                async for resource in self._api.list_items(
                    f"/apis/{spec['group']}/{version}/{spec['names']['plural']}"
                ):
                    if any(field.version == version and field.is_set_in(resource) for field in fields):
                        return True
            except ApiFailure:
                return True
        return False

    async def list_manifest_objects(self, paths: Sequence[str]) -> dict[str, Document]:
        """Return those of the objects that `spec.manifests` has applied and not handed over, by path."""
        objects = {path: await self._api.get(path) for path in paths}
        return {path: item for path, item in objects.items() if item and get_annotations(item).get(OWNER) == MANIFESTS}

    async def hand_over(self, paths: Sequence[str]) -> None:
        """End Fairlead's ownership of objects. Otherwise, Helm could not remove the fields that both have set."""
        for path, item in (await self.list_manifest_objects(paths)).items():
            managers = [entry for entry in get_list(item, "metadata", "managedFields") if entry["manager"] != MANAGER]
            metadata: dict[str, Any] = {
                "resourceVersion": item["metadata"]["resourceVersion"],
                "annotations": {OWNER: None, JOB_VERSION: None},
                "managedFields": managers or [{}],  # An empty list would change nothing.
            }
            await self._api.patch(path, {"metadata": metadata})

    async def _list_owned_claims(self, live: LiveObject) -> list[str]:
        namespace = live.content["metadata"].get("namespace")
        scope = f"/namespaces/{namespace}" if namespace else ""
        claims = await self._list_metadata(f"/api/v1{scope}/persistentvolumeclaims")
        stateful_sets = await self._list_metadata(f"/apis/apps/v1{scope}/statefulsets")
        return find_owned_claims(live.content["metadata"]["uid"], claims, stateful_sets)

    async def _list_metadata(self, collection: str) -> list[Document]:
        if collection not in self._collections:
            self._collections[collection] = [item async for item in self._api.list_items(collection, METADATA_ONLY)]
        return self._collections[collection]
