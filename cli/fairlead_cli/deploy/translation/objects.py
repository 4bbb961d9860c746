"""The names, labels and metadata of the objects that `fairlead deploy` creates."""

from __future__ import annotations

import base64
import hmac
import json
import re
from collections.abc import Mapping

from fairlead_cli.deploy.translation.inputs import Document
from fairlead_wire.kubernetes.object_fields import get_field
from fairlead_wire.protocol.projects import MANAGER, MANAGER_LABEL

MANAGED = f"{MANAGER_LABEL}={MANAGER}"
"""The label selector for the objects that `fairlead deploy` may change."""
SERVICE_LABEL = "fairlead.dev/service"
TEMPLATE_LABEL = "fairlead.dev/template"
"""A hash of the pod template, which distinguishes the pods of a new release."""
PLACEMENT_LABEL = "fairlead.dev/places-volumes"
"""Marks a Job that only makes Kubernetes create several volumes on one node."""
PASSWORD_ANNOTATION = "fairlead.dev/has-password"  # noqa: S105
HELPER_IMAGE = "docker.io/library/busybox:1.37"
"""The `localStorage` add-on also uses this image, so every fleet has it."""
HELPER_RESOURCES = {"requests": {"cpu": "10m", "memory": "16Mi"}, "limits": {"memory": "128Mi"}}
MAX_NAME_LENGTH = 45
"""Leaves space for the suffixes of Secrets, Jobs and pods."""
API_VERSIONS = {
    "Namespace": "v1",
    "PersistentVolumeClaim": "v1",
    "Pod": "v1",
    "Secret": "v1",
    "ConfigMap": "v1",
    "Service": "v1",
    "Event": "v1",
    "LimitRange": "v1",
    "ResourceQuota": "v1",
    "Deployment": "apps/v1",
    "ReplicaSet": "apps/v1",
    "Job": "batch/v1",
    "CronJob": "batch/v1",
    "Ingress": "networking.k8s.io/v1",
    "NetworkPolicy": "networking.k8s.io/v1",
    "Lease": "coordination.k8s.io/v1",
}


def compute_hash(value: object, salt: str = "") -> str:
    """Return ten hexadecimal digits that identify a JSON value."""
    return hmac.new(salt.encode(), json.dumps(value, sort_keys=True).encode(), "sha256").hexdigest()[:10]


def to_object_name(text: str) -> str:
    """Return a valid Kubernetes name for a name or a path from Compose. Different texts can have the same result."""
    name = re.sub(r"[^a-z0-9]+", "-", text.lower()).strip("-")
    if name and len(name) <= MAX_NAME_LENGTH and text.isascii():
        return name
    return f"{name[: MAX_NAME_LENGTH - 11]}-{compute_hash(text)}".lstrip("-")


def to_namespace(project: str) -> str:
    """Return the namespace of a project. Compose allows underscores in a project's name."""
    return project.lower().replace("_", "-").strip("-")


def build_labels(service: str = "") -> dict[str, str]:
    """Return the labels of a project's object. `service` is the Kubernetes name of its service, if it has one."""
    return {MANAGER_LABEL: MANAGER} | ({SERVICE_LABEL: service} if service else {})


def build_object(kind: str, namespace: str, name: str, service: str = "", **fields: object) -> Document:
    """Return an object with the project's labels."""
    metadata = {"name": name, "namespace": namespace, "labels": build_labels(service)}
    return {"apiVersion": API_VERSIONS[kind], "kind": kind, "metadata": metadata, **fields}


def build_secret(namespace: str, service: str, purpose: str, contents: Mapping[str, bytes], salt: str) -> Document:
    """Return a Secret that is named for its content. A change therefore replaces the pods, and old pods keep theirs."""
    data = {key: base64.b64encode(value).decode() for key, value in contents.items()}
    name = f"{service}-{purpose}-{compute_hash(data, salt)}"
    return build_object("Secret", namespace, name, service, immutable=True, data=data)


def get_name(document: Document) -> str:
    """Return the name of an object."""
    return str(document["metadata"]["name"])


def get_label(document: Document, label: str) -> str:
    """Return the value of an object's label, or ""."""
    return str(get_field(document, "metadata", "labels", label) or "")


def is_one_time_service(document: Document) -> bool:
    """Return whether an object runs one of the project's own services once, as for a migration."""
    return document["kind"] == "Job" and not get_label(document, PLACEMENT_LABEL)


def get_pod_template(workload: Document) -> Document:
    """Return the pod template of a Deployment, a Job or a CronJob. Other objects have an empty one."""
    spec = get_field(workload, "spec", "jobTemplate", "spec") or workload.get("spec")
    return get_field(spec, "template") or {}


def list_claims(pod: Document) -> list[str]:
    """Return the PersistentVolumeClaims that a pod or a pod template mounts."""
    volumes = get_field(pod, "spec", "volumes") or ()
    return [volume["persistentVolumeClaim"]["claimName"] for volume in volumes if "persistentVolumeClaim" in volume]
