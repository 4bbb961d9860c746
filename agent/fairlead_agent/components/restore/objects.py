"""Reads restored Kubernetes objects, and previews or makes the changes that `object_plan` decides."""

from __future__ import annotations

import asyncio
import json
import logging
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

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
from fairlead_agent.http_client import JSON_TYPE, HttpClient
from fairlead_agent.kubernetes.client import APPLY_TYPE, MERGE_TYPE, METADATA_ONLY, STRATEGIC_MERGE_TYPE, KubernetesApi
from fairlead_agent.kubernetes.errors import SCHEMA_MISMATCH, ApiFailure
from fairlead_wire.kubernetes.annotations import MANIFESTS, get_object_policy
from fairlead_wire.protocol.actions import Action, Reconciliation
from fairlead_wire.protocol.assignment import ObjectSpec

_ADMISSION_CACHE_SECONDS = 2
_NEEDED_METADATA = ("name", "namespace", "uid", "ownerReferences", "finalizers")
_log = logging.getLogger(__name__)


@dataclass(frozen=True)
class RestoredObjects:
    """The objects behind one API server, which can be that of a sandbox. The methods raise `HostFailure`."""

    client: HttpClient
    get_desired: Callable[[], Sequence[ObjectSpec]]

    @property
    def _api(self) -> KubernetesApi:
        return KubernetesApi(self.client)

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
        applier = ManifestApplier(self._api)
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
        return ",".join((await self._api.read("/apis/networking.k8s.io/v1/servicecidrs/kubernetes"))["spec"]["cidrs"])

    async def _plan(self, settings: Reconciliation) -> tuple[ObjectPlanner, list[ObjectChange]]:
        documents = [await self._api.read(path, DISCOVERY) for path in ("/api", "/apis")]
        resources = {item.name: item for document in documents for item in list_stored_resources(document)}
        objects, skipped = list[RestoredObject](), list[ObjectChange]()
        # A conversion webhook or an aggregated API server may not run yet. The storage version needs no conversion.
        crds = self._api.list_items(CRDS.path, limit=10)
        custom = [item async for crd in crds if (item := find_custom_resource(crd))]
        services = self._api.list_items(API_SERVICES.path)
        aggregated = {item["spec"]["group"] async for item in services if item["spec"].get("service")}
        for resource in (resources | {item.name: item for item in custom}).values():
            if resource.name == "events" or resource.group in aggregated:
                continue
            try:
                items = self._api.list_items(resource.path, METADATA_ONLY)
                objects += [await self._read(resource, item["metadata"]) async for item in items]
            except ApiFailure:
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
            return RestoredObject(resource, await self._api.read(item.path))
        return RestoredObject(
            resource, {"metadata": {key: metadata[key] for key in _NEEDED_METADATA if key in metadata}}
        )

    async def _send(self, change: ObjectChange) -> int:
        """Make a change. Return the status of a harmless rejection, or 0."""
        # An invalid manifest is harmless here, because the regular apply cannot create the object either. So is a
        # terminating namespace.
        method, query, content_type, harmless = {
            "APPLY": ("PATCH", f"fieldManager={MANAGER}&force=true", APPLY_TYPE, (400, 403, 404, 422)),
            "POST": ("POST", "", JSON_TYPE, (403, 409)),
            "PATCH": ("PATCH", "", MERGE_TYPE, (404,)),
            "MERGE": ("PATCH", "", STRATEGIC_MERGE_TYPE, (403, 404, 422)),
            "DELETE": ("DELETE", "propagationPolicy=Background", JSON_TYPE, (404,)),
        }[change.method]
        text = None if change.body is None else json.dumps(change.body)
        try:
            await self._api.send(method, f"{change.path}?{query}", text, content_type)
        except ApiFailure as failure:
            is_starting = failure.status == 403 and failure.is_temporary
            is_harmless = failure.status in harmless or SCHEMA_MISMATCH in failure.body
            if is_starting or not is_harmless:
                raise HostFailure(interpret_failure(failure, change.path).message) from None
            return failure.status
        return 0
