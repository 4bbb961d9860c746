"""The API versions that a Helm chart finds in `.Capabilities.APIVersions`.

They are derived from the spec, so that a chart renders the same before and after its cluster exists.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress
from typing import Any

import yaml

from fairlead_wire.kubernetes.object_fields import get_field, get_list

_CRD_KIND = "CustomResourceDefinition"
_BUILTIN_KINDS = {
    "v1": "ConfigMap Endpoints Namespace PersistentVolume PersistentVolumeClaim Pod Secret Service ServiceAccount",
    "admissionregistration.k8s.io/v1": "MutatingAdmissionPolicy MutatingAdmissionPolicyBinding "
    "MutatingWebhookConfiguration ValidatingAdmissionPolicy ValidatingAdmissionPolicyBinding "
    "ValidatingWebhookConfiguration",
    "apiextensions.k8s.io/v1": _CRD_KIND,
    "apiregistration.k8s.io/v1": "APIService",
    "apps/v1": "DaemonSet Deployment ReplicaSet StatefulSet",
    "autoscaling/v2": "HorizontalPodAutoscaler",
    "batch/v1": "CronJob Job",
    "certificates.k8s.io/v1": "CertificateSigningRequest",
    "coordination.k8s.io/v1": "Lease",
    "discovery.k8s.io/v1": "EndpointSlice",
    "flowcontrol.apiserver.k8s.io/v1": "FlowSchema PriorityLevelConfiguration",
    "networking.k8s.io/v1": "Ingress IngressClass NetworkPolicy",
    "node.k8s.io/v1": "RuntimeClass",
    "policy/v1": "PodDisruptionBudget",
    "rbac.authorization.k8s.io/v1": "ClusterRole ClusterRoleBinding Role RoleBinding",
    "resource.k8s.io/v1": "DeviceClass ResourceClaim ResourceClaimTemplate ResourceSlice",
    "scheduling.k8s.io/v1": "PriorityClass",
    "storage.k8s.io/v1": "CSIDriver CSIStorageCapacity StorageClass VolumeAttributesClass",
}
BUILTIN_API_VERSIONS = frozenset(_BUILTIN_KINDS) | {
    f"{version}/{kind}" for version, kinds in _BUILTIN_KINDS.items() for kind in kinds.split()
}
"""Without a cluster, Helm knows no kinds. Charts that test for a kind would then fall back to a removed beta API."""


def list_crd_versions(text: str) -> Iterator[str]:
    """Yield GROUP/VERSION and GROUP/VERSION/KIND for each version that the CRDs in a manifest serve."""
    for document in load_documents(text) if _CRD_KIND in text else ():
        for item in document if isinstance(document, list) else get_list(document, "items") or [document]:
            versions = get_list(item, "spec", "versions") if get_field(item, "kind") == _CRD_KIND else ()
            for version in versions:
                if get_field(version, "served") != "false":
                    name = f"{get_field(item, 'spec', 'group')}/{get_field(version, 'name')}"
                    yield from (name, f"{name}/{get_field(item, 'spec', 'names', 'kind')}")


def load_documents(text: str) -> Iterator[Any]:
    """Yield the documents of a manifest with all scalars as strings. Syntax errors are left to the controller."""
    with suppress(yaml.YAMLError, RecursionError):
        yield from filter(None, yaml.load_all(text, yaml.CBaseLoader))
