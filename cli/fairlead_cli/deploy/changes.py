"""Compares the objects of a release with those in the cluster. No I/O."""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, replace
from enum import StrEnum

from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import (
    PASSWORD_ANNOTATION,
    SERVICE_LABEL,
    get_label,
    get_name,
    get_pod_template,
)
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field, get_list

ObjectKey = tuple[str, str]
"""A kind and a name."""


class Action(StrEnum):
    """What a release does with an object. `REPLACE` deletes it first, and `RETAIN` is for an unused volume."""

    CREATE = "create"
    UPDATE = "update"
    REPLACE = "replace"
    DELETE = "delete"
    RUN = "run"
    KEEP = "keep"
    RETAIN = "retain"


@dataclass(frozen=True)
class Change:
    """The effect of a release on one object. `warning` is set if visitors or other services will notice it.

    With `needs_consent`, even a script must confirm the change.
    """

    action: Action
    kind: str
    name: str
    service: str
    details: str = ""
    warning: str = ""
    needs_consent: bool = False

    @property
    def key(self) -> ObjectKey:
        return self.kind, self.name

    @property
    def has_effect(self) -> bool:
        return self.action not in (Action.KEEP, Action.RETAIN)


def get_key(document: Document) -> ObjectKey:
    """Return the kind and the name of an object."""
    return document["kind"], get_name(document)


def describe_object(action: Action, document: Document, details: str = "", warning: str = "") -> Change:
    """Return a change to an object."""
    return Change(action, document["kind"], get_name(document), get_label(document, SERVICE_LABEL), details, warning)


def needs_replacement(desired: Document, live: Document) -> bool:
    """Return whether a Service gains or loses its cluster IP address, which an update cannot do."""
    is_headless = [get_field(item, "spec", "clusterIP") == "None" for item in (desired, live)]
    return bool(desired["kind"] == "Service" and is_headless[0] != is_headless[1])


def describe_creation(desired: Document) -> Change:
    """Return the change for an object that does not exist yet."""
    if desired["kind"] == "PersistentVolumeClaim":
        return describe_object(Action.CREATE, desired, f"new, {desired['spec']['resources']['requests']['storage']}")
    return describe_object(Action.CREATE, desired, _describe_route(desired))


def describe_update(applied: Document, live: Document) -> Change:
    """Return the change from a live object to the result of a dry run of its update."""
    if applied["kind"] == "Ingress":
        return _describe_ingress_update(applied, live)
    if applied["spec"] == live["spec"]:
        return describe_object(Action.KEEP, applied)
    details = [name for name, read in _ASPECTS.items() if read(applied) != read(live)]
    replaces_pods = get_pod_template(applied) != get_pod_template(live)
    warning = ""
    if replaces_pods and get_field(applied, "spec", "strategy", "type") == "Recreate":
        warning = f"Outage: {get_name(applied)} stops before its new version starts."
    elif applied["spec"].get("replicas") == 0 != live["spec"].get("replicas"):
        warning = f"Outage: {get_name(applied)} stops, because it has 0 replicas."
    return describe_object(Action.UPDATE, applied, ", ".join(details) or "settings", warning)


def describe_removal(live: Document) -> Change:
    """Return the change for an object that the release does not have."""
    name = get_name(live)
    if live["kind"] == "PersistentVolumeClaim":
        return describe_object(Action.RETAIN, live, "not used by this release")
    warnings = {
        "Ingress": f"{name.removeprefix('site-')} goes offline.",
        "Deployment": f"{name} is removed. Its volumes stay.",
    }
    return describe_object(Action.DELETE, live, warning=warnings.get(live["kind"], ""))


def guard_rollback(change: Change, downgraded: Collection[str]) -> Change:
    """Return a change of a rollback. Its user expects other code, but not other hostnames or an older database."""
    if change.kind == "Deployment" and change.name in downgraded:
        return replace(change, needs_consent=True)
    if change.kind != "Ingress" or change.action not in (Action.CREATE, Action.DELETE):
        return change
    warning = change.warning or f"{change.name.removeprefix('site-')} is published again."
    return replace(change, warning=warning, needs_consent=True)


def _describe_ingress_update(applied: Document, live: Document) -> Change:
    if (applied["spec"], get_annotations(applied)) == (live["spec"], get_annotations(live)):
        return describe_object(Action.KEEP, applied, _describe_route(applied))
    loses_password = _has_password(live) and not _has_password(applied)
    warning = f"{get_name(applied).removeprefix('site-')} loses its password." if loses_password else ""
    return replace(
        describe_object(Action.UPDATE, applied, _describe_route(applied), warning), needs_consent=loses_password
    )


def _describe_route(document: Document) -> str:
    if document["kind"] != "Ingress":
        return ""
    return f"to {get_label(document, SERVICE_LABEL)}" + (", with a password" if _has_password(document) else "")


def _has_password(ingress: Document) -> bool:
    return PASSWORD_ANNOTATION in get_annotations(ingress)


def _read_container_fields(*names: str) -> Callable[[Document], object]:
    def read(workload: Document) -> object:
        containers = get_list(get_pod_template(workload), "spec", "containers")
        return [container.get(name) for container in containers[:1] for name in names]

    return read


_ASPECTS: Mapping[str, Callable[[Document], object]] = {
    "image": _read_container_fields("image"),
    "command": _read_container_fields("command", "args"),
    "variables": _read_container_fields("env", "envFrom"),
    "mounts": lambda workload: get_field(get_pod_template(workload), "spec", "volumes"),
    "resources": _read_container_fields("resources"),
    "replicas": lambda workload: get_field(workload, "spec", "replicas"),
    "schedule": lambda workload: get_field(workload, "spec", "schedule"),
    "ports": lambda service: get_field(service, "spec", "ports"),
}
