"""The annotations that Fairlead sets on the Kubernetes objects that it manages. No I/O.

Annotations are visible with kubectl, and they need no field in the protocol or in the agent's journal.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from dataclasses import dataclass
from typing import Any
from weakref import WeakKeyDictionary

from fairlead_wire.kubernetes.object_fields import get_annotations, get_field, get_list
from fairlead_wire.kubernetes.prune_rules import PRUNE as PRUNE
from fairlead_wire.kubernetes.prune_rules import find_keep_reason
from fairlead_wire.protocol.assignment import ObjectSpec

OWNER, AWAIT = "fairlead.dev/owner", "fairlead.dev/await"
LOADED_AT = "fairlead.dev/loaded-at"
"""Marks an awaited ConfigMap that its pods reload. The value is a port and a path, such as "8080/loaded/1f3a".

A pod returns status 404 for that path until it has loaded this content. An agent then copies the annotation to the pod.
"""
MANIFESTS = "manifests"
"""The `OWNER` value of objects from the user's manifests."""
JOB_VERSION, RUN_ONCE = "fairlead.dev/job-version", "once"
"""The annotation with a digest of a Job's immutable fields. The Job is recreated when the digest changes.

With the value `RUN_ONCE`, the Job is never recreated.
"""
FROM_DIRECTORY = "fairlead.dev/from-directory"
"""Marks a PersistentVolume that a restore has created for a directory, without knowing its original settings."""
SUSPENDED_BY_RESTORE = "fairlead.dev/suspended-by-restore"
"""Marks a Job or Pod that may have completed after the snapshot. Its manifest does not end the suspension."""


def is_suspended_by_restore(live: Mapping[str, Any]) -> bool:
    """Return whether a restore has suspended a Job or a Pod, and no user has resumed it."""
    is_gated = {"name": SUSPENDED_BY_RESTORE} in get_list(live, "spec", "schedulingGates")
    return is_gated or (SUSPENDED_BY_RESTORE in get_annotations(live) and bool(get_field(live, "spec", "suspend")))


@dataclass(frozen=True)
class ObjectPolicy:
    """How Fairlead manages a Kubernetes object, according to its annotations.

    `owner` is the spec section that defines the object, such as "metricsServer". It is empty for objects that every
    cluster has. `keep_on_removal` means that the object is not deleted when it is removed from the spec. `is_awaited`
    means that the object counts as healthy only while it is ready.
    """

    owner: str = ""
    keep_on_removal: bool = False
    is_awaited: bool = False


_DEFAULT_POLICY = ObjectPolicy()
_POLICIES: WeakKeyDictionary[ObjectSpec, ObjectPolicy] = WeakKeyDictionary()


def get_object_policy(spec: ObjectSpec) -> ObjectPolicy:
    """Return a Kubernetes object's owning spec section and prune and wait settings, or defaults if it has no owner."""
    if OWNER not in spec.manifest:
        return _DEFAULT_POLICY
    policy = _POLICIES.get(spec)
    if policy is None:
        policy = _parse_object_policy(spec.manifest)
        _POLICIES[spec] = policy
    return policy


def _parse_object_policy(manifest: str) -> ObjectPolicy:
    """Read the owner and the prune and wait settings from the annotations in a Kubernetes object's JSON manifest."""
    document = json.loads(manifest)
    object_annotations = document["metadata"]["annotations"]
    keep_on_removal = (
        bool(find_keep_reason(document))
        if object_annotations[OWNER] == MANIFESTS
        else object_annotations.get(PRUNE) == "false"
    )
    return ObjectPolicy(object_annotations[OWNER], keep_on_removal, object_annotations.get(AWAIT) == "true")
