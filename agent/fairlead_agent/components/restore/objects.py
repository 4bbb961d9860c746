"""Reads restored Kubernetes objects, and previews or makes the changes that `object_plan` decides."""

from __future__ import annotations

import asyncio
import json
import logging
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any
from urllib.parse import urlencode

from fairlead_agent.components.api_resources import (
    API_SERVICES,
    CRDS,
    DISCOVERY,
    Resource,
    find_custom_resource,
    list_stored_resources,
)
from fairlead_agent.components.draining import CORDON_ANNOTATION
from fairlead_agent.components.field_ownership import MANAGER
from fairlead_agent.components.manifest_objects import BlockedError, ManifestApplier
from fairlead_agent.components.objects import interpret_failure
from fairlead_agent.components.restore.object_plan import (
    Effect,
    ObjectChange,
    ObjectPlanner,
    RestoredObject,
    describe_changes,
)
from fairlead_agent.effects import HostFailure
from fairlead_agent.http_client import JSON_TYPE, HttpClient, extract_error_message
from fairlead_agent.kubernetes.client import APPLY_TYPE, MERGE_TYPE, KubernetesApi
from fairlead_agent.kubernetes.errors import SCHEMA_MISMATCH, ApiFailure
from fairlead_wire.kubernetes.annotations import MANIFESTS, get_object_policy
from fairlead_wire.protocol.actions import Action, Reconciliation
from fairlead_wire.protocol.assignment import ObjectSpec

PAGE_SIZE = 250
_ADMISSION_CACHE_SECONDS = 2
_METADATA_ONLY = "application/json;as=PartialObjectMetadataList;g=meta.k8s.io;v=v1"
_NEEDED_METADATA = ("name", "namespace", "uid", "ownerReferences", "finalizers")
_log = logging.getLogger(__name__)


@dataclass(frozen=True)
class RestoredObjects:
    """The objects behind one API server, which can be that of a sandbox. The methods raise `HostFailure`."""

    client: HttpClient
    get_desired: Callable[[], Sequence[ObjectSpec]]

    async def preview(self, settings: Reconciliation) -> tuple[str, ...]:
        """Describe the changes that `perform` would make."""
        _, changes = await self._plan(settings)
        return tuple(describe_changes(changes))

    async def perform(self, action: Action) -> None:
        """Make the changes, and then update the restored objects that the spec still has."""
        planner, changes = await self._plan(action.reconciliation)
        rejected = []
        for change in changes:
            status = await self._send(change) if change.method else 0
            if status == 403 and change.effect in (Effect.GATE, Effect.SUSPEND):
                rejected.append(change)
        applier = ManifestApplier(KubernetesApi(self.client))
        for spec in planner.list_updates():
            if get_object_policy(spec).owner != MANIFESTS:
                await self._send(ObjectChange("APPLY", spec.path, json.loads(spec.manifest)))
                continue
            with suppress(ApiFailure, BlockedError):  # the regular apply reports these
                await applier.apply(spec)
        # An outdated Namespace or LimitRange can reject an object that the regular apply would create and run.
        if rejected:
            await asyncio.sleep(_ADMISSION_CACHE_SECONDS)
        for change in rejected:
            if await self._send(change) == 403:  # To fail would keep the whole cluster stopped.
                _log.warning("cannot suspend %s, which runs once the API server admits it", change.subject)
                changes.remove(change)
        for line in describe_changes(changes):
            _log.info("reconciled the restored objects: %s", line)

    async def read_service_cidr(self) -> str:
        """Return the Service CIDRs with which the cluster was created, separated by a comma."""
        return ",".join((await self._get("/apis/networking.k8s.io/v1/servicecidrs/kubernetes"))["spec"]["cidrs"])

    async def _plan(self, settings: Reconciliation) -> tuple[ObjectPlanner, list[ObjectChange]]:
        documents = [await self._get(path, DISCOVERY) for path in ("/api", "/apis")]
        resources = {item.name: item for document in documents for item in list_stored_resources(document)}
        objects, skipped = list[RestoredObject](), list[ObjectChange]()
        # A conversion webhook or an aggregated API server may not run yet. The storage version needs no conversion.
        custom = [item async for crd in self._list(CRDS, JSON_TYPE, 10) if (item := find_custom_resource(crd))]
        aggregated = {
            item["spec"]["group"] async for item in self._list(API_SERVICES, JSON_TYPE) if item["spec"].get("service")
        }
        for resource in (resources | {item.name: item for item in custom}).values():
            if resource.name == "events" or resource.group in aggregated:
                continue
            try:
                objects += [await self._read(resource, item["metadata"]) async for item in self._list(resource)]
            except HostFailure:
                if resource not in custom:
                    raise
                skipped.append(ObjectChange("", "", None, Effect.UNREADABLE, resource.name))
        planner = ObjectPlanner(objects, self.get_desired(), settings, time.time())
        return planner, [*planner.plan(), *skipped]

    async def _read(self, resource: Resource, metadata: dict[str, Any]) -> RestoredObject:
        """Return as little of an object as the plan needs, because all objects are in memory at once."""
        item, annotations = RestoredObject(resource, {"metadata": metadata}), metadata.get("annotations") or {}
        is_marked = not annotations.keys().isdisjoint((CORDON_ANNOTATION, "kubernetes.io/service-account.name"))
        if item.is_managed or item.is_bare_pod or is_marked or resource.name in ("jobs.batch", "persistentvolumes"):
            return RestoredObject(resource, await self._get(item.path))
        return RestoredObject(
            resource, {"metadata": {key: metadata[key] for key in _NEEDED_METADATA if key in metadata}}
        )

    async def _list(
        self, resource: Resource, accept: str = _METADATA_ONLY, limit: int = PAGE_SIZE
    ) -> AsyncIterator[Any]:
        position = ""
        while True:
            page = await self._get(f"{resource.path}?{urlencode({'limit': limit, 'continue': position})}", accept)
            for item in page.get("items") or ():
                yield item
            if not (position := page["metadata"].get("continue")):
                return

    async def _get(self, target: str, accept: str = JSON_TYPE) -> dict[str, Any]:
        status, body = await self.client.request("GET", target, None, JSON_TYPE, accept)
        if status != 200:
            raise HostFailure(f"cannot read {target.partition('?')[0]}: {extract_error_message(body) or status}")
        return dict(json.loads(body))

    async def _send(self, change: ObjectChange) -> int:
        # An invalid manifest is harmless here, because the regular apply cannot create the object either. So is a
        # terminating namespace.
        method, query, content_type, harmless = {
            "APPLY": ("PATCH", f"fieldManager={MANAGER}&force=true", APPLY_TYPE, (400, 403, 404, 422)),
            "POST": ("POST", "", JSON_TYPE, (403, 409)),
            "PATCH": ("PATCH", "", MERGE_TYPE, (404,)),
            "DELETE": ("DELETE", "propagationPolicy=Background", JSON_TYPE, (404,)),
        }[change.method]
        content = None if change.body is None else json.dumps(change.body).encode()
        status, body = await self.client.request(method, f"{change.path}?{query}", content, content_type)
        if not 200 <= status < 300 and status not in harmless and SCHEMA_MISMATCH not in body:
            raise HostFailure(interpret_failure(ApiFailure(status, "", body), change.path).message)
        return status
