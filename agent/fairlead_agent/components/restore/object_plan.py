"""Decides how restored Kubernetes objects change before any controller, kubelet or user sees them. No I/O.

The objects go back in time, but the spec, the keys and the contents of volumes do not. Jobs are suspended, because no
record of their completions is reliable. A record in etcd is restored too. A record in the controller would miss
imported snapshots, and Jobs that finish while the controller is down.
"""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime
from enum import Enum
from functools import cached_property
from typing import Any
from urllib.parse import quote, unquote

from fairlead_agent.components.api_resources import Resource
from fairlead_agent.components.draining import CORDON_ANNOTATION
from fairlead_agent.components.field_ownership import MANAGER
from fairlead_agent.components.manifest_objects import suspend_run
from fairlead_agent.components.secret_rewrites.tokens import read_signing_key_id
from fairlead_wire.kubernetes.annotations import (
    FROM_DIRECTORY,
    JOB_VERSION,
    MANIFESTS,
    OWNER,
    RUN_ONCE,
    get_object_policy,
)
from fairlead_wire.kubernetes.helm_releases import (
    RUN_SECRETS_PATH,
    HelmRelease,
    build_restore_mark,
    get_helm_release,
)
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field, get_list, get_map
from fairlead_wire.kubernetes.prune_rules import PRUNE, describe_data, find_keep_mark
from fairlead_wire.protocol.actions import Reconciliation
from fairlead_wire.protocol.assignment import ObjectSpec
from fairlead_wire.protocol.object_targets import HelmTarget, NodeDrain

_WORKLOADS = ("pods", "jobs.batch", "replicasets.apps")
_ONE_TIME_KINDS = ("job/", "pod/")
_TENANT_POLICY = re.compile("(validating|mutating)admissionpolicy(binding)?/fairlead-tenant-")
_MAX_NAMES = 50


class Effect(Enum):
    """A kind of change, as a preview describes it."""

    PRUNE = "These objects are no longer in the spec, and are deleted before the cluster starts"
    KEEP = "These objects are no longer in the spec, but stay because they hold data or are protected"
    RELEASE = (
        "These objects are not in the spec. They stay active, and Fairlead stops managing them (to delete them, add "
        "`--prune`)"
    )
    SUSPEND = "These Jobs may have completed after the snapshot, so they are suspended and do not run again"
    GATE = "These one-time Pods may have completed after the snapshot. They run once you remove their scheduling gate"
    RERUN = "These one-time Pods may have completed after the snapshot, and run again because they name their node"
    UNFINISHED = "These one-time Pods are unfinished in the snapshot. They may have completed since, and can run again"
    HOLD = (
        "These Helm releases return to their state in the snapshot. If that differs from the spec, Helm runs only "
        "after `fairlead apply --chart-hooks`"
    )
    REBIND = "These bindings have another role in the snapshot, and are recreated"
    IMMUTABLE = "These immutable Secrets have tokens of a dropped key, and must be recreated"
    RESERVE = "The volumes of these PersistentVolumeClaims are not in the snapshot, and stay reserved for them"
    RENEW = "These service account token Secrets get new tokens, and their users need new copies"
    UNCORDON = "These nodes were being drained, and are uncordoned"
    UNREADABLE = "These resources cannot be read before the cluster starts, so nothing in them is pruned"


@dataclass(frozen=True)
class RestoredObject:
    """One restored object. Unless the plan needs more, `content` has only the metadata."""

    resource: Resource
    content: Mapping[str, Any]

    @property
    def metadata(self) -> Mapping[str, Any]:
        return get_map(self.content, "metadata")

    @property
    def name(self) -> str:
        """The name with its namespace, if it has one."""
        return f"{self.metadata.get('namespace', '')}/{self.metadata['name']}".lstrip("/")

    @property
    def path(self) -> str:
        api, namespace = self.resource.path.rpartition("/")[0], self.metadata.get("namespace")
        scope = f"/namespaces/{namespace}" if namespace else ""
        return f"{api}{scope}/{self.resource.plural}/{quote(self.metadata['name'], safe=':')}"

    @property
    def is_bare_pod(self) -> bool:
        """Whether the object is a Pod without a workload controller."""
        return self.resource.name == "pods" and not self.metadata.get("ownerReferences")

    @property
    def is_managed(self) -> bool:
        """Whether Fairlead has applied the object. A copy, such as a ReplicaSet, has only the annotation."""
        managers = (entry.get("manager") for entry in self.metadata.get("managedFields") or ())
        return OWNER in get_annotations(self.content) and MANAGER in managers


@dataclass(frozen=True)
class ObjectChange:
    """One request: "APPLY", "POST", "PATCH", "MERGE", "DELETE", or none. A preview lists `subject` under `effect`."""

    method: str
    path: str
    body: Mapping[str, Any] | None = None
    effect: Effect | None = None
    subject: str = ""


@dataclass
class ObjectPlanner:
    """Plans the changes. If they are interrupted, another plan has the remaining ones."""

    objects: Sequence[RestoredObject]
    desired: Sequence[ObjectSpec]
    settings: Reconciliation
    now: float

    def plan(self) -> Iterator[ObjectChange]:
        """Yield the changes in the order in which they must be made."""
        yield from self._reserve_volumes()
        if not self.settings.is_recovery:
            yield from self._suspend_unfinished_jobs()
            yield from self._list_unfinished_pods()
            yield from self._prune()
        yield from self._update_addon_pods()
        yield from self._suspend_new_jobs()
        yield from self._gate_pods()
        yield from self._hold_releases()
        yield from self._delete_changed_bindings()
        yield from self._renew_tokens()
        yield from self._uncordon()

    def list_updates(self) -> Iterator[ObjectSpec]:
        """Yield the current manifests of restored objects, whose old versions may grant access or run old code.

        The admission policies of tenants are included even if the snapshot does not have them, because the current
        roles of tenants are safe only with these policies.
        """
        for spec in self.desired:
            is_restored = get_object_policy(spec).owner and _identify(spec.path) in self._by_identity
            is_repeatable = not spec.name.startswith(_ONE_TIME_KINDS) and not isinstance(spec.target, HelmTarget)
            if (is_restored and is_repeatable) or _TENANT_POLICY.match(spec.name):
                yield spec

    @cached_property
    def _by_identity(self) -> dict[tuple[str, ...], RestoredObject]:
        return {_identify(item.path): item for item in self.objects}

    @cached_property
    def _dependents(self) -> dict[str, list[RestoredObject]]:
        by_owner: dict[str, list[RestoredObject]] = {}
        for item in self.objects:
            for owner in item.metadata.get("ownerReferences") or ():
                by_owner.setdefault(owner["uid"], []).append(item)
        return by_owner

    @cached_property
    def _releases(self) -> list[HelmRelease]:
        return [get_helm_release(spec) for spec in self.desired if isinstance(spec.target, HelmTarget)]

    def _select(self, resource: str) -> Iterator[RestoredObject]:
        return (item for item in self.objects if item.resource.name == resource)

    def _list_dependents(self, owner: RestoredObject) -> list[RestoredObject]:
        """Return everything that an object owns, directly or indirectly, each before its own owner."""
        queue, seen = [owner], {owner.metadata["uid"]}
        for item in queue:
            added = [
                child for child in self._dependents.get(item.metadata["uid"], ()) if child.metadata["uid"] not in seen
            ]
            seen.update(child.metadata["uid"] for child in added)
            queue.extend(added)
        return queue[:0:-1]

    def _delete_workloads(self, owner: RestoredObject) -> Iterator[ObjectChange]:
        """Delete an object's pods, which a kubelet would start before the garbage collector reaches them."""
        for item in self._list_dependents(owner):
            if item.resource.name in _WORKLOADS:
                if item.metadata.get("finalizers") == ["batch.kubernetes.io/job-tracking"]:  # it would count as failed
                    yield ObjectChange("PATCH", item.path, {"metadata": {"finalizers": None}})
                yield ObjectChange("DELETE", item.path)

    def _prune(self) -> Iterator[ObjectChange]:
        desired = {_identify(spec.path) for spec in self.desired if spec.path.startswith("/api")}
        desired.update(_identify(path) for release in self._releases for path in release.former_paths)
        # A manifest can have the wrong scope for its kind, and still mean this object.
        unscoped = {identity[:3] for identity in desired}
        for identity, item in self._by_identity.items():
            is_desired = not desired.isdisjoint((identity, identity[:3])) or identity in unscoped
            if is_desired or not item.is_managed:
                continue
            subject = f"{item.resource.plural}/{item.name}"
            if not self.settings.prunes:
                yield ObjectChange(
                    "PATCH", item.path, {"metadata": {"annotations": {OWNER: None}}}, Effect.RELEASE, subject
                )
            elif self._must_stay(item):
                yield ObjectChange("", "", None, Effect.KEEP, subject)
            else:
                yield from self._delete_workloads(item)
                yield ObjectChange("DELETE", item.path, None, Effect.PRUNE, subject)

    def _must_stay(self, item: RestoredObject) -> bool:
        """Return whether an object holds data or is protected. Consent in the snapshot may have been withdrawn."""
        annotations = get_annotations(item.content)
        if annotations[OWNER] == MANIFESTS:
            is_protected = bool(find_keep_mark(item.content))
        else:  # A tenant must not keep its RoleBinding by marking it.
            is_protected = annotations.get(PRUNE) == "false" and not item.resource.group.startswith("rbac.")
        owns_claims = any(other.resource.name == "persistentvolumeclaims" for other in self._list_dependents(item))
        return is_protected or owns_claims or bool(describe_data(item.content))

    def _suspend_unfinished_jobs(self) -> Iterator[ObjectChange]:
        for job in self._select("jobs.batch"):
            conditions = {
                item["type"] for item in get_list(job.content, "status", "conditions") if item["status"] == "True"
            }
            if conditions & {"Complete", "Failed"} or get_field(job.content, "spec", "suspend"):
                continue
            yield from self._delete_workloads(job)
            if any(owner["kind"] == "CronJob" for owner in job.metadata.get("ownerReferences") or ()):
                yield ObjectChange("DELETE", job.path)  # a suspended run can block the later ones
            else:
                yield ObjectChange("PATCH", job.path, suspend_run({}), Effect.SUSPEND, job.name)
        # A CronJob would otherwise repeat its latest run as a missed one.
        status = {"lastScheduleTime": f"{datetime.fromtimestamp(self.now, UTC):%Y-%m-%dT%H:%M:%SZ}"}
        yield from (
            ObjectChange("PATCH", f"{item.path}/status", {"status": status}) for item in self._select("cronjobs.batch")
        )

    def _list_unfinished_pods(self) -> Iterator[ObjectChange]:
        for pod in self._select("pods"):
            has_ended = get_field(pod.content, "status", "phase") in ("Succeeded", "Failed")
            if pod.is_bare_pod and _runs_once(pod.content) and not has_ended:
                yield ObjectChange("", "", None, Effect.UNFINISHED, pod.name)

    def _update_addon_pods(self) -> Iterator[ObjectChange]:
        """Give the add-ons' pods their current images, because a kubelet starts them before they are replaced."""
        for spec in self.list_updates():
            if get_object_policy(spec).owner == MANIFESTS or not spec.name.startswith(("daemonset/", "deployment/")):
                continue
            live = self._by_identity[_identify(spec.path)]
            restored = _read_images(live.content)
            containers = [
                {"name": name, "image": image}
                for name, image in _read_images(json.loads(spec.manifest)).items()
                if restored.get(name, image) != image
            ]
            for pod in self._list_dependents(live) if containers else ():
                if pod.resource.name == "pods":
                    yield ObjectChange("MERGE", pod.path, {"spec": {"containers": containers}})

    def _suspend_new_jobs(self) -> Iterator[ObjectChange]:
        for spec in self.desired:
            manifest = json.loads(spec.manifest) if spec.name.startswith("job/") else {}
            if not (version := get_annotations(manifest).get(JOB_VERSION)):
                continue
            if live := self._by_identity.get(_identify(spec.path)):
                is_same = version in (RUN_ONCE, get_annotations(live.content).get(JOB_VERSION))
                if is_same or not live.is_managed or find_keep_mark(live.content):
                    continue
                yield ObjectChange("DELETE", live.path)
            yield from self._create_suspended(spec, Effect.SUSPEND)

    def _gate_pods(self) -> Iterator[ObjectChange]:
        for spec in self.desired:
            pod = json.loads(spec.manifest) if spec.name.startswith("pod/") else {}
            if _runs_once(pod) and _identify(spec.path) not in self._by_identity:
                if pod["spec"].get("nodeName"):
                    yield ObjectChange("", "", None, Effect.RERUN, spec.name.removeprefix("pod/"))
                else:
                    yield from self._create_suspended(spec, Effect.GATE)

    def _hold_releases(self) -> Iterator[ObjectChange]:
        """Mark the record of each Helm release, so that no agent repeats a change that the snapshot does not have."""
        for release in self._releases:
            path = f"{RUN_SECRETS_PATH}/{release.run_secret_name}"
            yield ObjectChange("APPLY", path, build_restore_mark(release), Effect.HOLD, release.key)

    def _create_suspended(self, spec: ObjectSpec, effect: Effect) -> Iterator[ObjectChange]:
        *_, name, namespace = _identify(spec.path)
        manifest = json.loads(spec.manifest)
        if ("", "namespaces", namespace) not in self._by_identity:
            yield ObjectChange("POST", "/api/v1/namespaces", {"metadata": {"name": namespace}})
            yield from self._apply_desired({f"namespace/{namespace}"})  # Pod Security admission reads its labels
        if manifest["kind"] == "Pod":
            classes = {f"{kind}class/{manifest['spec'].get(f'{kind}ClassName')}" for kind in ("priority", "runtime")}
            yield from self._apply_desired(classes)
            account = {"metadata": {"name": manifest["spec"].get("serviceAccountName") or "default"}}
            yield ObjectChange("POST", f"/api/v1/namespaces/{namespace}/serviceaccounts", account)
        yield ObjectChange("APPLY", spec.path, suspend_run(manifest), effect, f"{namespace}/{name}")

    def _apply_desired(self, names: set[str]) -> Iterator[ObjectChange]:
        for spec in self.desired:
            if spec.name in names:
                yield ObjectChange("APPLY", spec.path, json.loads(spec.manifest))

    def _delete_changed_bindings(self) -> Iterator[ObjectChange]:
        """Delete the bindings whose role has changed, because an apply cannot change that field."""
        for spec in self.desired:
            live = self._by_identity.get(_identify(spec.path)) if "rolebinding/" in spec.name else None
            if live and live.is_managed:
                old, new = (get_map(item, "roleRef") for item in (live.content, json.loads(spec.manifest)))
                if any(old.get(key) != new.get(key) for key in ("kind", "name")):
                    yield ObjectChange("DELETE", live.path, None, Effect.REBIND, live.name)

    def _reserve_volumes(self) -> Iterator[ObjectChange]:
        for volume in map(json.loads, self.settings.volumes):
            claim, policy = volume["spec"]["claimRef"], "persistentVolumeReclaimPolicy"
            live = self._by_identity.get(("", "persistentvolumes", volume["metadata"]["name"]))
            effect, subject = None if "uid" in claim else Effect.RESERVE, f"{claim['namespace']}/{claim['name']}"
            if live is None:
                yield ObjectChange("POST", "/api/v1/persistentvolumes", volume, effect, subject)
            elif FROM_DIRECTORY not in get_annotations(volume):
                if volume["spec"].get(policy) == "Retain" != get_field(live.content, "spec", policy):
                    yield ObjectChange("PATCH", live.path, {"spec": {policy: "Retain"}})
                if get_field(live.content, "status", "phase") != "Bound":
                    patch = {"spec": {"claimRef": {"uid": None, **claim}}}
                    yield ObjectChange("PATCH", live.path, patch, effect, subject)

    def _renew_tokens(self) -> Iterator[ObjectChange]:
        for secret in self._select("secrets"):
            is_token = secret.content.get("type") == "kubernetes.io/service-account-token"
            token = is_token and get_field(secret.content, "data", "token")
            if not token or read_signing_key_id(token) in self.settings.token_key_ids:
                continue
            if secret.content.get("immutable"):
                yield ObjectChange("", "", None, Effect.IMMUTABLE, secret.name)
            else:
                yield ObjectChange("PATCH", secret.path, {"data": {"token": None}}, Effect.RENEW, secret.name)

    def _uncordon(self) -> Iterator[ObjectChange]:
        targets = {spec.target for spec in self.desired}
        for node in self._select("nodes"):
            if CORDON_ANNOTATION in get_annotations(node.content) and NodeDrain(node.name) not in targets:
                patch = {"metadata": {"annotations": {CORDON_ANNOTATION: None}}, "spec": {"unschedulable": None}}
                yield ObjectChange("PATCH", node.path, patch, Effect.UNCORDON, node.name)


def describe_changes(changes: Sequence[ObjectChange]) -> Iterator[str]:
    """Yield one sentence for each kind of change."""
    for effect in Effect:
        if names := sorted({change.subject for change in changes if change.effect is effect}):
            rest = f" and {len(names) - _MAX_NAMES} more" if len(names) > _MAX_NAMES else ""
            yield f"{effect.value}: {', '.join(names[:_MAX_NAMES])}{rest}."


def _read_images(workload: Mapping[str, Any]) -> dict[str, str]:
    """Return the images in a workload's pod template, by container name."""
    return {item["name"]: item["image"] for item in get_list(workload, "spec", "template", "spec", "containers")}


def _runs_once(pod: Mapping[str, Any]) -> bool:
    return get_field(pod, "spec", "restartPolicy") in ("Never", "OnFailure")


def _identify(path: str) -> tuple[str, ...]:
    """Return the group, resource, name and any namespace in an object's path, without the API version."""
    parts = path.split("/")
    group, rest = (parts[2], parts[4:]) if parts[1] == "apis" else ("", parts[3:])
    return (group, rest[-2], unquote(rest[-1]), *rest[1:-2])
