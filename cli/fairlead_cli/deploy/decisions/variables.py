"""Names the variables that a release changes. Their values stay in Secrets."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import replace

from fairlead_cli.deploy.decisions.changes import Step
from fairlead_cli.deploy.decisions.releases import ObjectKey
from fairlead_cli.deploy.translation.inputs import Document
from fairlead_cli.deploy.translation.objects import get_pod_template
from fairlead_wire.kubernetes.object_fields import get_field, get_list, get_map

MAX_LISTED_NAMES = 8


def compare_variables(
    previous: Document, desired: Document, secrets: Mapping[ObjectKey, Document]
) -> tuple[list[str], list[str]]:
    """Return the names of a workload's changed variables, and of those that lose their value."""
    old = _read_variables(previous, secrets)
    new = _read_variables(desired, secrets)
    changed = sorted(name for name in old.keys() | new.keys() if old.get(name) != new.get(name))
    return changed, [name for name in changed if old.get(name) and not new.get(name)]


def name_variables(step: Step, names: Sequence[str]) -> Step:
    """Return a step with these variables in its details."""
    more = f" and {len(names) - MAX_LISTED_NAMES} more" if names[MAX_LISTED_NAMES:] else ""
    others = [aspect for aspect in step.details.split(", ") if aspect not in ("", "variables")]
    return replace(step, details=", ".join((*others, f"variables ({', '.join(names[:MAX_LISTED_NAMES])}{more})")))


def _read_variables(workload: Document, secrets: Mapping[ObjectKey, Document]) -> dict[str, str]:
    """Return the Base64 values of the variables in a service's `environment` and `env_file`."""

    def read_secret(reference: Mapping[str, str]) -> Mapping[str, str]:
        is_environment = reference.get("name", "").rpartition("-")[0].endswith("-env")
        return get_map(secrets.get(("Secret", reference["name"])), "data") if is_environment else {}

    container = get_pod_template(workload)["spec"]["containers"][0]
    values: dict[str, str] = {}
    for source in get_list(container, "envFrom"):
        values |= read_secret(get_map(source, "secretRef"))
    for variable in get_list(container, "env"):
        reference = get_field(variable, "valueFrom", "secretKeyRef") or {}
        if contents := read_secret(reference):
            values[variable["name"]] = contents.get(reference["key"], "")
    return values
