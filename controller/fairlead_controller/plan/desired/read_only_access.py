"""The RBAC objects that give read-only kubeconfigs their permissions."""

from __future__ import annotations

from fairlead_controller.model.edition import Edition
from fairlead_controller.plan.desired.certificates import READERS
from fairlead_controller.plan.k8s_objects import (
    READ_VERBS,
    Document,
    build_binding,
    build_role_and_binding,
    build_rule,
    build_subject,
)

_CLUSTER_RESOURCES = {
    "": "nodes persistentvolumes",
    "apiextensions.k8s.io": "customresourcedefinitions",
    "apiregistration.k8s.io": "apiservices",
    "metrics.k8s.io": "nodes pods",
    "networking.k8s.io": "ingressclasses",
    "node.k8s.io": "runtimeclasses",
    "scheduling.k8s.io": "priorityclasses",
    "storage.k8s.io": "csidrivers csinodes storageclasses volumeattachments",
}
"""The resources that readers can read in addition to the `view` role, by API group.

`nodes/proxy` must never be listed, because its `get` verb allows running commands in containers.
"""


def build_reader_objects(edition: Edition) -> tuple[Document, ...]:
    """Build the role and bindings of the readers group. The built-in `view` role excludes Secrets."""
    if edition < Edition.ACCESS_AND_ROTATION:
        return ()
    readers = build_subject(READERS, "Group")
    rules = (build_rule(READ_VERBS, resources, group) for group, resources in _CLUSTER_RESOURCES.items())
    return build_binding(f"{READERS}:view", "view", readers), *build_role_and_binding(READERS, readers, *rules)
