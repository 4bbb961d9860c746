"""The effects of a change on objects that already exist in a cluster."""

from __future__ import annotations

from dataclasses import dataclass
from enum import StrEnum


class ImpactKind(StrEnum):
    """The type of effect that a change has on an existing object. The values are part of the API."""

    ADDRESS_LOST = "address-lost"
    ADDRESS_IN_USE = "address-in-use"
    INGRESS_UNPROTECTED = "ingress-unprotected"
    INGRESS_COLLISION = "ingress-collision"
    INGRESS_ROUTING_CHANGED = "ingress-routing-changed"
    CERTIFICATES_CHANGED = "certificates-changed"
    NETWORK_POLICY_CONFLICT = "network-policy-conflict"
    WORKLOAD_REJECTED = "workload-rejected"
    OBJECT_REJECTED = "object-rejected"
    QUOTA_EXCEEDED = "quota-exceeded"
    ACCESS_REMAINS = "access-remains"
    SEVERAL_DEFAULT_CLASSES = "several-default-classes"
    DATA_DELETED = "data-deleted"
    OBJECT_DELETED = "object-deleted"
    TENANT_DELETED = "tenant-deleted"
    OBJECT_KEPT = "object-kept"
    DATA_STRANDED = "data-stranded"
    POD_STRANDED = "pod-stranded"
    PODS_EVICTED = "pods-evicted"
    BACKUP_SCHEDULE_CHANGED = "backup-schedule-changed"
    REBOOT_WINDOW_CHANGED = "reboot-window-changed"
    REBOOT_OUTAGE = "reboot-outage"
    CRD_FIELDS_LOST = "crd-fields-lost"
    VALUES_REPLACED = "values-replaced"
    RELEASE_CONFLICT = "release-conflict"
    PROTECTION_REMOVED = "protection-removed"
    UNKNOWN = "unknown"


@dataclass(frozen=True)
class Impact:
    """One effect of a planned change on an existing Kubernetes object.

    `subject` is the object, such as "service/shop/web". `message` states the effect and the next step.
    """

    kind: ImpactKind
    subject: str
    message: str
    outage: bool = False
