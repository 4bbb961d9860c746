"""Builds Kubernetes manifests and derives each object's name and API path."""

from __future__ import annotations

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from types import MappingProxyType
from typing import Any
from urllib.parse import quote

from fairlead_wire.kubernetes.object_fields import get_annotations, get_group_and_kind
from fairlead_wire.protocol.assignment import ObjectSpec
from fairlead_wire.protocol.task import to_canonical_json

Document = dict[str, Any]
RBAC = "rbac.authorization.k8s.io"
CRD_KIND = "CustomResourceDefinition"
RESOURCE_ANNOTATION = "fairlead.dev/resource"
"""An annotation with the plural and scope of a custom resource whose CRD is not in the manifests."""
RESOURCE_PATTERN = r"([a-z0-9-]+)/(Namespaced|Cluster)"
LABELS = {"app.kubernetes.io/managed-by": "fairlead"}
READ_VERBS = "get list watch"
WRITE_VERBS = f"{READ_VERBS} create update patch delete deletecollection"
_BUILTIN_GROUP = re.compile(rf"[a-z]*|[a-z]+\.k8s\.io|{RBAC}|flowcontrol\.apiserver\.k8s\.io")
_CLUSTER_SCOPED_KIND = re.compile(
    "Namespace|Node|PersistentVolume|Cluster.*|.*Class|.*WebhookConfiguration|.*AdmissionPolicy(Binding)?|APIService|"
    f"{CRD_KIND}|CSIDriver|CSINode|VolumeAttachment|CertificateSigningRequest|FlowSchema|PriorityLevelConfiguration|"
    "IPAddress|ServiceCIDR|ResourceSlice|DeviceTaintRule|StorageVersionMigration"
)
"""Matches the built-in kinds that are not namespaced."""
_PLURAL_RULES = (("(?<=endpoints)$", ""), ("(?<=[^aeiou])y$", "ies"), ("(s|x|ch|sh)$", r"\1es"), ("$", "s"))


@dataclass(frozen=True)
class Resource:
    """The plural name and scope of a Kubernetes resource type."""

    plural: str
    is_namespaced: bool


CustomResources = Mapping[tuple[str, str], Resource]
"""The resource types that CRDs define, by group and kind."""


def build_document(
    version: str, kind: str, name: str, labels: Mapping[str, str] | None = None, **content: Any
) -> Document:
    """Build a Kubernetes manifest with Fairlead's managed-by label. `name` is "NAMESPACE/NAME" or "NAME"."""
    namespace, _, short_name = name.rpartition("/")
    metadata = {
        "name": short_name,
        "labels": {**LABELS, **(labels or {})},
        **({"namespace": namespace} if namespace else {}),
    }
    return {"apiVersion": version, "kind": kind, "metadata": metadata, **content}


def add_annotations(document: Document, annotations: Mapping[str, str]) -> Document:
    """Return a copy of a manifest with additional annotations."""
    metadata = document["metadata"]
    return {**document, "metadata": {**metadata, "annotations": {**(metadata.get("annotations") or {}), **annotations}}}


def build_rule(verbs: str, resources: str, group: str = "") -> Document:
    """Build an RBAC rule from space-separated verbs and resources."""
    return {"apiGroups": [group], "resources": resources.split(), "verbs": verbs.split()}


def build_role(name: str, *rules: Document) -> Document:
    """Build a Role, or a ClusterRole if `name` has no namespace."""
    return build_document(f"{RBAC}/v1", _get_role_kind(name), name, rules=list(rules))


def build_binding(name: str, role: str, *subjects: Document) -> Document:
    """Build a RoleBinding, or a ClusterRoleBinding if `name` has no namespace."""
    reference = {"apiGroup": RBAC, "kind": _get_role_kind(role), "name": role.rpartition("/")[2]}
    return build_document(
        f"{RBAC}/v1", f"{_get_role_kind(name)}Binding", name, roleRef=reference, subjects=list(subjects)
    )


def build_role_and_binding(name: str, subject: Document, *rules: Document) -> tuple[Document, Document]:
    """Build an RBAC role and a binding of the same name that grants it to `subject`."""
    return build_role(name, *rules), build_binding(name, name, subject)


def build_subject(name: str, kind: str = "User") -> Document:
    """Build the RBAC subject for a user or group."""
    return {"apiGroup": RBAC, "kind": kind, "name": name}


def find_custom_resources(documents: Iterable[Document]) -> CustomResources:
    """Return the resource types that the CustomResourceDefinitions among `documents` define."""
    specs = (document["spec"] for document in documents if document["kind"] == CRD_KIND)
    return {
        (spec["group"], spec["names"]["kind"]): Resource(spec["names"]["plural"], spec["scope"] == "Namespaced")
        for spec in specs
    }


def to_object_spec(document: Document, custom_resources: CustomResources = MappingProxyType({})) -> ObjectSpec:
    """Convert a manifest to the `ObjectSpec` that an agent applies.

    The name omits the API version, so an object is not pruned when it moves to a newer version.
    """
    version = document["apiVersion"]
    kind = document["kind"]
    metadata = dict(document["metadata"])
    group = version.rpartition("/")[0]
    is_builtin = _BUILTIN_GROUP.fullmatch(group)
    namespace = metadata.pop("namespace", None)
    resource = find_resource(document, custom_resources) or guess_resource(document)
    name = [kind.lower() if is_builtin else f"{kind.lower()}.{group}"]
    path = ["/apis" if group else "/api", version]
    if resource.is_namespaced:
        metadata["namespace"] = namespace or "default"
        name += [metadata["namespace"]]
        path += ["namespaces", metadata["namespace"]]
    return ObjectSpec.from_manifest(
        "/".join((*name, metadata["name"])),
        "/".join((*path, resource.plural, quote(metadata["name"], safe=":"))),
        to_canonical_json({**document, "metadata": metadata}),
    )


def find_resource(document: Document, custom_resources: CustomResources) -> Resource | None:
    """Return the plural and scope that the object's CRD or its own annotation specifies."""
    annotated = re.fullmatch(RESOURCE_PATTERN, str(get_annotations(document).get(RESOURCE_ANNOTATION)))
    return custom_resources.get(get_group_and_kind(document)) or (
        Resource(annotated[1], annotated[2] == "Namespaced") if annotated else None
    )


def guess_resource(document: Document) -> Resource:
    """Derive the plural from the kind. A custom resource counts as namespaced if it specifies a namespace."""
    kind = document["kind"]
    has_namespace = bool(document["metadata"].get("namespace"))
    return Resource(
        pluralize_kind(kind), has_namespace if is_custom(document) else not _CLUSTER_SCOPED_KIND.fullmatch(kind)
    )


def is_custom(document: Document) -> bool:
    """Return whether a manifest is a custom resource, based on its API group."""
    return not is_builtin_group(get_group_and_kind(document)[0])


def is_builtin_group(group: str) -> bool:
    """Return whether the API server itself serves an API group."""
    return bool(_BUILTIN_GROUP.fullmatch(group))


def is_namespaced(document: Document, custom_resources: CustomResources) -> bool:
    """Return whether a manifest's kind is namespaced. Without a CRD, guess from kind names such as ClusterIssuer."""
    resource = find_resource(document, custom_resources)
    return resource.is_namespaced if resource else not _CLUSTER_SCOPED_KIND.fullmatch(document["kind"])


def pluralize_kind(kind: str) -> str:
    """Return the lowercase plural of a kind, such as "ingresses" for Ingress."""
    word = kind.lower()
    return next(re.sub(ending, plural, word, count=1) for ending, plural in _PLURAL_RULES if re.search(ending, word))


def _get_role_kind(name: str) -> str:
    """Return "Role" for a "NAMESPACE/NAME", and "ClusterRole" for a name without a namespace."""
    return "Role" if "/" in name else "ClusterRole"
