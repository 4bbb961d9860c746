"""Rewrites a manifest object so that it is safe to apply every minute, in any cluster.

This runs when a spec is submitted and the result is stored, so a newer controller changes no accepted revision.
"""

from __future__ import annotations

import json
from base64 import b64encode
from collections.abc import Iterator

from fairlead_controller.plan.k8s_objects import Document, add_annotations
from fairlead_controller.plan.rollout.pruning import compute_job_version
from fairlead_wire.kubernetes.annotations import JOB_VERSION, RUN_ONCE
from fairlead_wire.kubernetes.assigned_fields import Path, list_assigned_fields
from fairlead_wire.kubernetes.manifest_hooks import is_hook, is_install_only
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field, get_group_and_kind, get_list, get_map

_EXPORT_MARKERS = ("uid", "resourceVersion", "managedFields", "selfLink")
_SERVER_METADATA = (
    *_EXPORT_MARKERS,
    "generation",
    "creationTimestamp",
    "deletionTimestamp",
    "deletionGracePeriodSeconds",
)
_ALWAYS_REMOVED: tuple[Path, ...] = (
    ("status",),
    *(("metadata", key) for key in _SERVER_METADATA),
    ("metadata", "annotations", "kubectl.kubernetes.io/last-applied-configuration"),
)
_INJECTS_CA = "cert-manager.io/inject-"


def normalize_object(original: Document) -> tuple[Document, list[str]]:
    """Return the object as it is applied, and a note for each change that its author needs to know about."""
    document: Document = json.loads(json.dumps(original))  # YAML aliases share values between fields and objects
    notes = []
    if is_hook(document):
        notes.append(
            "Install hooks (such as Helm's) are applied like other objects, in no fixed order, and are not deleted "
            "after they run"
        )
    if document["metadata"].get("ownerReferences"):
        notes.append(
            "The ownerReferences of these objects are ignored, because Kubernetes deletes an object if the owner "
            "that it refers to does not exist in this cluster"
        )
    if any(document["metadata"].get(key) for key in _EXPORT_MARKERS):
        notes += _clean_export(document)
    kind = get_group_and_kind(document)
    if kind == ("", "Secret"):
        _encode_string_data(document)
    for path in (*_ALWAYS_REMOVED, *list_assigned_fields(document)):
        _remove_field(document, path)
    _remove_placeholders(document)
    if kind == ("batch", "Job"):
        if _remove_field(document, ("spec", "ttlSecondsAfterFinished")) is not None:
            notes.append(
                "The ttlSecondsAfterFinished of these Jobs is ignored, because Fairlead would recreate each Job "
                "after its deletion and run it again"
            )
        version = RUN_ONCE if is_install_only(document) else compute_job_version(document)
        document = add_annotations(document, {JOB_VERSION: version})
    return document, notes


def _clean_export(document: Document) -> Iterator[str]:
    """Remove the fields that the source cluster filled in from an exported object, and yield notes about them.

    A user may set these fields on purpose, so they are removed only from exported objects.
    """
    _remove_field(document, ("metadata", "finalizers"))
    kind = get_group_and_kind(document)
    if kind == ("", "Service") and get_field(document, "spec", "clusterIP") not in (None, "", "None"):
        for key in ("clusterIP", "clusterIPs"):
            _remove_field(document, ("spec", key))
        yield (
            "The clusterIP of these Services is ignored, because they were exported from a cluster (to keep the "
            "clusterIP, remove metadata.uid and resourceVersion)"
        )
    if kind == ("", "Pod") and _remove_field(document, ("spec", "nodeName")):
        yield (
            "The nodeName of these Pods is ignored, because they were exported from a cluster (to keep the "
            "nodeName, remove metadata.uid and resourceVersion)"
        )


def _encode_string_data(secret: Document) -> None:
    """Move a Secret's `stringData` into `data`.

    Server-side apply does not track the `data` keys that `stringData` creates, so it would never remove them.
    """
    if values := secret.pop("stringData", None):
        encoded = {key: b64encode((value or "").encode()).decode() for key, value in values.items()}
        secret["data"] = {**get_map(secret, "data"), **encoded}


def _remove_placeholders(document: Document) -> None:
    """Remove the `volumeName` and `caBundle` placeholders that a Kubernetes controller fills in from a manifest.

    Applying them again would undo its work.
    """
    if document["kind"] == "PersistentVolumeClaim" and not get_field(document, "spec", "volumeName"):
        _remove_field(document, ("spec", "volumeName"))
    is_injected = any(key.startswith(_INJECTS_CA) for key in get_annotations(document))
    clients = [get_field(webhook, "clientConfig") for webhook in get_list(document, "webhooks")]
    clients.append(get_field(document, "spec", "conversion", "webhook", "clientConfig"))
    clients.append(document.get("spec") if document["kind"] == "APIService" else None)
    for client in clients:
        if isinstance(client, dict) and (is_injected or not client.get("caBundle")):
            client.pop("caBundle", None)


def _remove_field(document: Document, path: Path) -> object:
    """Remove the field at `path` from a manifest and return its value, or None if it does not exist."""
    parent = get_field(document, *path[:-1])
    return parent.pop(path[-1], None) if isinstance(parent, dict) else None
