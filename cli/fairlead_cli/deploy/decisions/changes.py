"""The steps of a release, and the comparison of one object with its live version."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field, replace
from enum import StrEnum

from fairlead_cli.deploy.decisions.releases import CLAIM, WORKLOAD_KINDS, ObjectKey, is_store
from fairlead_cli.deploy.decisions.workload_status import get_version
from fairlead_cli.deploy.translation.arguments import ARGUMENT_PREFIX
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import (
    PASSWORD_ANNOTATION,
    SERVICE_LABEL,
    get_label,
    get_name,
    get_pod_template,
    is_one_time_service,
)
from fairlead_cli.deploy.translation.services import ROLE_LABEL
from fairlead_cli.deploy.translation.writers import WRITER_LABEL
from fairlead_wire.kubernetes.object_fields import get_annotations, get_field, get_list, get_map


class Action(StrEnum):
    """What a step does.

    `REPLACE` deletes an object first. `REFRESH` gives a Deployment a new template, but keeps its running pod. `RETAIN`
    is for an unused volume. `HOLD` prepares a Service to keep visitors waiting, and `DIVERT` takes its old pods away.
    `AWAIT_STOP` waits until the other objects cannot write to the volumes of its first object. `COPY` copies the
    project's volumes. `MARK` records on them that the release has started, and that the step's jobs have completed.
    """

    CREATE = "create"
    UPDATE = "update"
    REPLACE = "replace"
    REFRESH = "refresh"
    DELETE = "delete"
    RUN = "run"
    KEEP = "keep"
    RETAIN = "retain"
    PULL = "pull"
    HOLD = "hold"
    DIVERT = "divert"
    AWAIT_STOP = "await-stop"
    AWAIT_READY = "await-ready"
    CHECK = "check"
    COPY = "copy"
    MARK = "mark"


CHANGING_ACTIONS = (Action.CREATE, Action.UPDATE, Action.REPLACE, Action.REFRESH, Action.DELETE)


class Undo(StrEnum):
    """What happens to a step's effect if the release fails. `KEEP_IMAGE` restores a store only if it never started."""

    NOTHING = ""
    RESTORE = "restore"
    REMOVE = "remove"
    KEEP = "keep"
    KEEP_IMAGE = "keep-image"


@dataclass(frozen=True)
class Step:
    """One step of a release, which acts on `documents`. `warning` is set if visitors or other services will notice it.

    With `needs_consent`, even a script must confirm the step.
    """

    action: Action
    kind: str = ""
    name: str = ""
    service: str = ""
    role: str = ""
    details: str = ""
    warning: str = ""
    needs_consent: bool = False
    undo: Undo = Undo.NOTHING
    documents: Sequence[Document] = field(default=(), repr=False)

    @property
    def key(self) -> ObjectKey:
        return self.kind, self.name

    @property
    def is_change(self) -> bool:
        """Whether the step changes one of the project's objects permanently."""
        return self.action in CHANGING_ACTIONS


def build_step(action: Action, document: Document, details: str = "", warning: str = "") -> Step:
    """Return a step that acts on one object."""
    service = get_label(document, SERVICE_LABEL)
    role = get_label(document, ROLE_LABEL)
    return Step(action, document["kind"], get_name(document), service, role, details, warning, documents=[document])


def runs_job(step: Step) -> bool:
    """Return whether a step runs one of the project's own services once, as for a migration."""
    return step.action is Action.RUN and is_one_time_service(step.documents[0])


def list_sites(steps: Sequence[Step]) -> list[Document]:
    """Return the Ingresses that a release checks."""
    return [item for step in steps if step.action is Action.CHECK for item in step.documents]


def needs_replacement(desired: Document, live: Document) -> bool:
    """Return whether a Service gains or loses its cluster IP address, which an update cannot do."""
    is_headless = [get_field(item, "spec", "clusterIP") == "None" for item in (desired, live)]
    return bool(desired["kind"] == "Service" and is_headless[0] != is_headless[1])


def compare_object(desired: Document, accepted: Document, live: Document | None) -> Step:
    """Return the step for one object of a release. `accepted` is the result of its dry run."""
    kind = desired["kind"]
    if kind == "Job":
        return build_step(Action.RUN, desired)
    if live is None:
        return build_step(
            Action.CREATE, desired, f"new, {_get_size(desired)}" if kind == CLAIM else _describe_route(desired)
        )
    if kind in (CLAIM, "Secret"):  # A claim cannot change, and a Secret's name identifies its data.
        is_equal = _get_size(desired) == _get_size(live)
        return build_step(Action.KEEP, desired, "" if is_equal else f"keeps its size of {_get_size(live)}")
    if needs_replacement(desired, live):
        return build_step(Action.REPLACE, desired, "address")
    if _read_settings(accepted) == _read_settings(live):
        return build_step(Action.KEEP, desired, _describe_route(desired))
    if kind == "Ingress":
        step = build_step(Action.UPDATE, desired, _describe_route(desired))
        loses_password = _has_password(live) and not _has_password(desired)
        return require_consent(step, f"{format_name(step)} loses its password.") if loses_password else step
    return _compare_specs(desired, accepted, live)


def _compare_specs(desired: Document, accepted: Document, live: Document) -> Step:
    details = _list_differences(accepted, live)
    # An interrupted refresh leaves the Deployment paused.
    has_new_template = get_pod_template(accepted) != get_pod_template(live) or live["spec"].get("paused")
    # With the same version, any other difference is an edit with kubectl, which only a restart reverts.
    defaults = {"role", "command", "variables"} if _hides_arguments(accepted) != _hides_arguments(live) else {"role"}
    is_same_pod = get_version(accepted) == get_version(live) and defaults.issuperset(details)
    if has_new_template and is_same_pod and (is_store(desired) or get_label(get_pod_template(desired), WRITER_LABEL)):
        return build_step(Action.REFRESH, desired, "settings, without a restart")
    stops = accepted["spec"].get("replicas") == 0 != live["spec"].get("replicas")
    warning = f"Outage: {get_name(desired)} stops, because it has 0 replicas." if stops else ""
    if not details or (has_new_template and details == ["role"]):
        details.append("settings")
    return build_step(Action.UPDATE, desired, ", ".join(details), warning)


def describe_removal(live: Document) -> Step:
    """Return the step for an object that the release does not have."""
    step = build_step(Action.DELETE, live)
    if step.kind in WORKLOAD_KINDS:
        return require_consent(step, f"{step.service} is removed. Its volumes stay.")
    return replace(step, warning=f"{format_name(step)} goes offline.") if step.kind == "Ingress" else step


def require_consent(step: Step, warning: str) -> Step:
    """Return a step that even a script must confirm."""
    return replace(step, warning=" ".join(filter(None, (step.warning, warning))), needs_consent=True)


def format_name(step: Step) -> str:
    """Return the name of a step's object as it is in Compose."""
    if step.kind == "Job":
        return step.service
    return step.name.removeprefix("site-") if step.kind == "Ingress" else step.name


def _list_differences(accepted: Document, live: Document) -> list[str]:
    return [name for name, read in _ASPECTS.items() if read(accepted) != read(live)]


def _hides_arguments(workload: Document) -> bool:
    containers = get_list(get_pod_template(workload), "spec", "containers")
    return any(
        item["name"].startswith(ARGUMENT_PREFIX) for container in containers for item in get_list(container, "env")
    )


def _get_size(claim: Document) -> object:
    return get_field(claim, "spec", "resources", "requests", "storage")


def _read_settings(document: Document) -> object:
    return document["spec"], get_annotations(document), get_map(document, "metadata", "labels")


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
    "role": lambda workload: get_label(workload, ROLE_LABEL),
    "image": _read_container_fields("image"),
    "command": _read_container_fields("command", "args"),
    "variables": _read_container_fields("env", "envFrom"),
    "mounts": lambda workload: get_field(get_pod_template(workload), "spec", "volumes"),
    "resources": _read_container_fields("resources"),
    "replicas": lambda workload: get_field(workload, "spec", "replicas"),
    "schedule": lambda workload: get_field(workload, "spec", "schedule"),
    "ports": lambda service: get_field(service, "spec", "ports"),
}
