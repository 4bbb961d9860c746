"""Safe access to the fields of a Kubernetes object in JSON form that has not been validated yet."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any


def get_field(document: Any, *keys: str) -> Any:
    """Return the value at this path, or None if the path does not exist."""
    for key in keys:
        document = document.get(key) if isinstance(document, Mapping) else None
    return document


def get_map(document: Any, *keys: str) -> Mapping[str, Any]:
    """Return the mapping at this path, or an empty one if the value is missing or has another type."""
    value = get_field(document, *keys)
    return value if isinstance(value, Mapping) else {}


def get_list(document: Any, *keys: str) -> list[Any]:
    """Return the list at this path, or an empty one if the value is missing or has another type."""
    value = get_field(document, *keys)
    return value if isinstance(value, list) else []


def get_annotations(document: Any) -> Mapping[str, Any]:
    """Return the object's annotations, or an empty mapping."""
    return get_map(document, "metadata", "annotations")


def get_controller(document: Any) -> Mapping[str, Any]:
    """Return the owner reference of the object's controller, or an empty mapping."""
    owners = get_list(document, "metadata", "ownerReferences")
    return next((owner for owner in owners if get_field(owner, "controller")), {})


def is_pod_ready(pod: Any) -> bool:
    """Return whether a pod's Ready condition is true."""
    conditions = get_list(pod, "status", "conditions")
    return any(condition["type"] == "Ready" and condition["status"] == "True" for condition in conditions)


def get_group_and_kind(document: Any) -> tuple[str, str]:
    """Return the API group, which is empty for the core group, and the kind."""
    return str(get_field(document, "apiVersion")).rpartition("/")[0], str(get_field(document, "kind"))
