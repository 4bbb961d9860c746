"""Apply and prune the objects of a spec's manifests, with the checks that need the live object."""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any

from fairlead_agent.components.field_ownership import MANAGER, REPLICAS, Fields, get_owned_fields, rewrite_owners
from fairlead_agent.http_client import decode_object
from fairlead_agent.kubernetes.client import KubernetesApi, unless_missing
from fairlead_agent.kubernetes.errors import ApiFailure
from fairlead_wire.kubernetes.annotations import (
    JOB_VERSION,
    MANIFESTS,
    OWNER,
    RUN_ONCE,
    SUSPENDED_BY_RESTORE,
    is_suspended_by_restore,
)
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field, get_group_and_kind, get_list
from fairlead_wire.kubernetes.prune_rules import (
    PRUNE,
    allows_data_deletion,
    deletes_claims,
    find_keep_mark,
    find_keep_reason,
    find_owned_claims,
)
from fairlead_wire.protocol.assignment import ObjectSpec
from fairlead_wire.protocol.task import to_canonical_json

_GROUPS_WITHOUT_OPERATORS = ("", "apps", "batch", "policy", "networking.k8s.io", "rbac.authorization.k8s.io")

Object = Mapping[str, Any]


class BlockedError(Exception):
    """A safety check or an unfinished deletion prevents applying a manifest's Kubernetes object for now.

    The message says why, and the apply is repeated later.
    """


@dataclass(frozen=True)
class _LastApply:
    """The manifest that was last applied for an object, and the fields that Fairlead owned afterward."""

    manifest: str
    fields: Fields


class ManifestApplier:
    """Applies and prunes the objects of user manifests, with safeguards against losing data."""

    def __init__(self, api: KubernetesApi) -> None:
        self._api = api
        self._applied: dict[str, _LastApply] = {}

    def forget_applied(self) -> None:
        """Forget what was applied, so that each object is compared with the live one again."""
        self._applied.clear()

    async def apply(self, spec: ObjectSpec) -> Object:
        """Apply a manifest with server-side apply and return the live object.

        Raises `ApiFailure` or `BlockedError`.
        """
        desired = json.loads(spec.manifest)
        last = self._applied.get(spec.path)
        is_changed = last is None or last.manifest != spec.manifest
        live = await self._api.get(spec.path) if is_changed or _depends_on_live_object(desired) else None
        if live is not None:
            desired = await self._prepare_update(spec.path, live, desired, last)
        try:
            result = await self._api.apply(spec.path, to_canonical_json(desired), MANAGER)
        except ApiFailure as error:
            version = get_annotations(desired).get(JOB_VERSION)
            if not version or desired["kind"] != "Job" or not _is_about_immutable_fields(error):
                raise
            if version == RUN_ONCE:
                return live or desired
            # If this manifest was applied before, another control plane node has a newer one.
            if is_changed and live is not None:
                await self._delete_outdated_job(spec, live, version)
            raise
        self._applied[spec.path] = _LastApply(spec.manifest, get_owned_fields(result))
        return result

    async def _prepare_update(self, path: str, live: Object, desired: Object, last: _LastApply | None) -> Object:
        """Check that an update deletes no data, claim its fields, and return the manifest to apply.

        Raises `ApiFailure` or `BlockedError`.
        """
        if is_suspended_by_restore(live):
            desired = suspend_run(desired)
        _check_reclaim_policy(live, desired)
        is_autoscaled = await self._is_autoscaled(live, desired)
        if is_autoscaled:
            desired["spec"].pop("replicas", None)
        _check_scale_down(live, desired)
        await self._claim_fields(path, live, desired, last, is_autoscaled)
        return desired

    async def _claim_fields(
        self, path: str, live: Object, desired: Object, last: _LastApply | None, is_autoscaled: bool
    ) -> None:
        """Rewrite the live object's field owners, so that the apply removes the fields that the manifest dropped."""
        applied = last.fields if last else frozenset()
        released = [REPLICAS] if is_autoscaled else []
        if owners := rewrite_owners(live, desired, applied, released):
            patch = {"metadata": {"resourceVersion": live["metadata"]["resourceVersion"], "managedFields": owners}}
            await self._api.patch(f"{path}?fieldManager={MANAGER}", patch)

    async def prune(self, path: str) -> str:
        """Delete the object and return an empty string, or return why it is kept. Raises ApiFailure."""
        self._applied.pop(path, None)
        live = await self._api.get(path)
        if live is None or live["metadata"].get("deletionTimestamp"):
            return ""
        if get_annotations(live).get(OWNER) != MANIFESTS:
            return "it is not managed by Fairlead"
        if reason := find_keep_reason(live) or await self._explain_owned_claims(live):
            return reason
        await self._delete_object(path, live, "Background")
        return ""

    async def _is_autoscaled(self, live: Object, desired: Object) -> bool:
        """Return whether a HorizontalPodAutoscaler (HPA) decides the number of replicas.

        Zero replicas turn an HPA off. So a manifest can set zero, and can leave the zero that it has set.
        """
        replicas = get_field(live, "spec", "replicas")
        namespace = live["metadata"].get("namespace")
        if replicas is None or not namespace or not isinstance(desired.get("spec"), dict):
            return False
        if desired["spec"].get("replicas") in (0, replicas) or (replicas == 0 and REPLICAS in get_owned_fields(live)):
            return False
        listing = self._list_objects("/apis/autoscaling/v2", namespace, "horizontalpodautoscalers")
        autoscalers = await unless_missing(listing) or ()  # A flag can disable the API.
        targets = (autoscaler["spec"]["scaleTargetRef"] for autoscaler in autoscalers)
        return any((target["kind"], target["name"]) == (live["kind"], live["metadata"]["name"]) for target in targets)

    async def _delete_outdated_job(self, spec: ObjectSpec, live: Object, version: str) -> None:
        """Delete a changed Job so that it is recreated, and raise `BlockedError` until it is gone."""
        annotations = get_annotations(live)
        if annotations.get(OWNER) != MANIFESTS or annotations.get(JOB_VERSION) == version or find_keep_mark(live):
            return
        if not live["metadata"].get("deletionTimestamp"):
            await self._delete_object(spec.path, live, "Foreground")  # the two versions must not run at the same time
        raise BlockedError(f"{spec.name} has changed and will be recreated after its old pods are deleted.")

    async def _explain_owned_claims(self, live: Object) -> str:
        """Return which PersistentVolumeClaim (PVC) would be deleted with the object, or "" if none would.

        Operators make their custom resources the owners of PVCs, which the garbage collector then deletes.
        """
        group, kind = get_group_and_kind(live)
        if allows_data_deletion(live) or (group in _GROUPS_WITHOUT_OPERATORS and kind != "StatefulSet"):
            return ""
        namespace = live["metadata"].get("namespace", "")
        claims = await self._list_objects("/api/v1", namespace, "persistentvolumeclaims")
        stateful_sets = await self._list_objects("/apis/apps/v1", namespace, "statefulsets") if claims else []
        owned = find_owned_claims(live["metadata"]["uid"], claims, stateful_sets)
        return (
            f"it owns PersistentVolumeClaim {owned[0]}, which would be deleted too, and it does not have the "
            f'annotation {PRUNE}: "true"'
            if owned
            else ""
        )

    async def _delete_object(self, path: str, live: Object, propagation: str) -> None:
        """Delete an object. The preconditions fail with 409 if it was replaced or marked since it was checked."""
        preconditions = {key: live["metadata"][key] for key in ("uid", "resourceVersion")}
        await self._api.delete(path, propagationPolicy=propagation, preconditions=preconditions)

    async def _list_objects(self, api: str, namespace: str, resource: str) -> list[Any]:
        scope = f"/namespaces/{namespace}" if namespace else ""
        return [item async for item in self._api.list_items(f"{api}{scope}/{resource}")]


def suspend_run(manifest: Object) -> dict[str, Any]:
    """Return the manifest of a Job or a Pod, or the patch of a Job, with the fields that keep it from running."""
    metadata = {
        **manifest.get("metadata", {}),
        "annotations": {**get_annotations(manifest), SUSPENDED_BY_RESTORE: "true"},
    }
    gates = [*get_list(manifest, "spec", "schedulingGates"), {"name": SUSPENDED_BY_RESTORE}]
    fields: Object = {"schedulingGates": gates} if manifest.get("kind") == "Pod" else {"suspend": True}
    return {**manifest, "metadata": metadata, "spec": {**manifest.get("spec", {}), **fields}}


def _depends_on_live_object(desired: Object) -> bool:
    """Return whether even an unchanged manifest must be compared with the live object before each apply."""
    return desired["kind"] in ("PersistentVolume", "Job", "Pod") or bool(get_field(desired, "spec", "replicas"))


def _check_reclaim_policy(live: Object, desired: Object) -> None:
    """Raise `BlockedError` if a new reclaim policy would delete the data of a released PersistentVolume.

    Kubernetes deletes that data as soon as the policy becomes Delete.
    """
    before, after = (get_field(version, "spec", "persistentVolumeReclaimPolicy") for version in (live, desired))
    is_released = get_field(live, "status", "phase") in ("Released", "Failed")
    if is_released and before == "Retain" and after in ("Delete", "Recycle") and not allows_data_deletion(desired):
        name = live["metadata"]["name"]
        raise BlockedError(
            f"PersistentVolume {name} is released (its PVC was deleted), so reclaim policy {after} would delete its "
            "data. The change was not applied, and the data is intact. Set the policy to Retain in the manifest. "
            f"Alternatively, run `kubectl delete pv {name}`: this keeps the data, and Fairlead recreates the "
            "PersistentVolume so that a PVC can bind to it again."
        )


def _check_scale_down(live: Object, desired: Object) -> None:
    """Raise `BlockedError` if scaling down a StatefulSet would delete its PersistentVolumeClaims.

    The controller compares only manifests, so it cannot know about replicas that a user added with kubectl.
    """
    before, after = (get_field(version, "spec", "replicas") for version in (live, desired))
    has_policy = get_field(desired, "spec", "persistentVolumeClaimRetentionPolicy", "whenScaled")
    is_smaller = isinstance(before, int) and isinstance(after, int) and after < before
    if (
        is_smaller
        and deletes_claims(desired if has_policy else live, "whenScaled")
        and not allows_data_deletion(desired)
    ):
        raise BlockedError(
            f"{live['kind']} {live['metadata']['name']} has {before} replicas, and scaling it down to {after} would "
            f"delete PVCs. The change was not applied. To keep the PVCs, set replicas to {before} or whenScaled to "
            f'Retain. To delete them and their data, add the annotation {PRUNE}: "true".'
        )


def _is_about_immutable_fields(error: ApiFailure) -> bool:
    """Return whether the API server rejected an object only because immutable fields changed."""
    if error.status != 422:
        return False
    causes = get_list(decode_object(error.body), "details", "causes")
    return bool(causes) and all("field is immutable" in cause.get("message", "") for cause in causes)
