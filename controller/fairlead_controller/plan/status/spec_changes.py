"""Lists the fields and files that differ between two revisions of a cluster's spec, for plans and the history."""

from __future__ import annotations

import json
import re
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from enum import StrEnum

from pydantic import BaseModel
from pydantic_core import to_jsonable_python

from fairlead_controller.model.chart_entry import ChartReference
from fairlead_controller.model.cluster_state import Cluster
from fairlead_wire.credentials import HIDDEN, hide_credentials
from fairlead_wire.kubernetes.helm_releases import RELEASE_FILE_PREFIX

IMAGES = "images"
DEFAULTS = "defaults"
MAX_VALUE_LENGTH = 200
_MAX_WHOLE_LIST_LENGTH = 60
_SECRET_KEY = re.compile(
    r"(passw(or)?d|secret|token|credentials?|cookie|headers?|(api|access)[-_]?key|\bauth)($|[.\[])", re.IGNORECASE
)
_PLAIN_TEXT = re.compile(r"[\w./@+=:*~-]+( [\w./@+=:*~-]+)*")


class ChangeAction(StrEnum):
    """How a field or file changes. The values are part of the API."""

    ADD = "add"
    CHANGE = "change"
    REMOVE = "remove"


@dataclass(frozen=True)
class SpecChange:
    """A changed field or file. `old` and `new` are None if unset, and a file's content is never included."""

    path: str
    action: ChangeAction
    old: object = None
    new: object = None

    def format_values(self) -> tuple[str, str]:
        """Return the old and the new value in YAML's flow style, shortened and without secrets. Unset is ""."""
        old, new = ("" if value is None else _format_value(value, self.path) for value in (self.old, self.new))
        return _shorten(old), _shorten(new)


def list_spec_changes(before: Cluster | None, after: Cluster) -> tuple[SpecChange, ...]:
    """Return the changed spec fields, followed by the changed files that the spec refers to.

    `IMAGES` follows if the revisions pin different image builds, and `DEFAULTS` if they have different editions.
    """
    if before is None:
        fields = after.spec.spec.model_dump(mode="json", by_alias=True, exclude_defaults=True)
        return tuple(_diff_values({}, fields, "spec"))
    changes = list(_diff_values(before.spec.spec, after.spec.spec, "spec"))
    for path in sorted({*before.files, *after.files}):
        old, new = before.files.get(path), after.files.get(path)
        if old != new:
            changes.append(SpecChange(path, _choose_action(old, new)))
    if before.image_pins != after.image_pins:
        changes.append(SpecChange(IMAGES, ChangeAction.CHANGE))
    if before.edition != after.edition:
        changes.append(SpecChange(DEFAULTS, ChangeAction.CHANGE))
    # A release's own file is worth naming only if the revision does nothing but run Helm again.
    return tuple([change for change in changes if not change.path.startswith(RELEASE_FILE_PREFIX)] or changes)


def list_changed_paths(before: Cluster, after: Cluster) -> tuple[str, ...]:
    """Return the path of each changed setting and file, such as "spec.components.kubelet.config.maxPods".

    A list counts as one setting.
    """
    paths = []
    for change in list_spec_changes(before, after):
        if change.path.startswith("spec.") and "[" in change.path:
            paths.append(change.path.partition("[")[0])
        else:
            paths += _list_leaves(_to_plain(change.old if change.new is None else change.new), change.path)
    return tuple(dict.fromkeys(paths))


def hide_secret_argument(argument: str) -> str:
    """Return a component's `--NAME=VALUE` argument without a secret value."""
    name, separator, _ = argument.partition("=")
    return f"{name}={HIDDEN}" if separator and _SECRET_KEY.search(name) else hide_credentials(argument)


def _diff_values(old: object, new: object, path: str) -> Iterator[SpecChange]:
    if old == new:
        return
    if isinstance(old, BaseModel) and isinstance(new, type(old)):
        for name, field in type(old).model_fields.items():
            yield from _diff_values(getattr(old, name), getattr(new, name), f"{path}.{field.alias or name}")
    elif isinstance(old, Mapping) and isinstance(new, Mapping):
        for key in dict.fromkeys((*old, *new)):
            if key in old and key in new:
                yield from _diff_values(old[key], new[key], f"{path}.{key}")
            else:
                action = ChangeAction.ADD if key in new else ChangeAction.REMOVE
                yield SpecChange(f"{path}.{key}", action, old.get(key), new.get(key))
    elif isinstance(old, tuple) and isinstance(new, tuple) and (items := list(_diff_items(old, new, path))):
        yield from items
    else:
        yield SpecChange(path, _choose_action(old, new), old, new)


def _diff_items(old: tuple[object, ...], new: tuple[object, ...], path: str) -> Iterator[SpecChange]:
    """Yield the changed entries of a list, unless both lists are short or the order differs."""
    if all(len(_format_value(items, path)) <= _MAX_WHOLE_LIST_LENGTH for items in (old, new)):
        return
    before, after = ({_identify_item(item): item for item in items} for items in (old, new))
    is_reordered = [key for key in before if key in after] != [key for key in after if key in before]
    if is_reordered:
        return
    for key in dict.fromkeys((*before, *after)):
        name = key if isinstance(before.get(key, after.get(key)), ChartReference) else ""
        yield from _diff_values(before.get(key), after.get(key), f"{path}[{name}]")


def _identify_item(item: object) -> str:
    return item.key if isinstance(item, ChartReference) else repr(item)


def _choose_action(old: object, new: object) -> ChangeAction:
    if old is None:
        return ChangeAction.ADD
    return ChangeAction.REMOVE if new is None else ChangeAction.CHANGE


def _list_leaves(value: object, path: str) -> list[str]:
    if not (isinstance(value, Mapping) and value):
        return [path]
    return [leaf for key, item in value.items() for leaf in _list_leaves(item, f"{path}.{key}")]


def _to_plain(value: object) -> object:
    if isinstance(value, BaseModel):
        return value.model_dump(mode="json", by_alias=True, exclude_defaults=True)
    if isinstance(value, Mapping):
        return {key: _to_plain(item) for key, item in value.items()}
    return [_to_plain(item) for item in value] if isinstance(value, tuple | list) else to_jsonable_python(value)


def _format_value(value: object, path: str) -> str:
    # Only the components' settings have keys that the user chooses.
    if _SECRET_KEY.search(path.partition(".components.")[2]):
        return HIDDEN
    plain = _to_plain(value)
    if isinstance(plain, Mapping):
        entries = (f"{key}: {_format_value(item, f'{path}.{key}')}" for key, item in plain.items())
        return f"{{{', '.join(entries)}}}"
    if isinstance(plain, list):
        return f"[{', '.join(_format_value(item, path) for item in plain)}]"
    if isinstance(plain, str):
        plain = hide_credentials(plain)
    return plain if isinstance(plain, str) and _PLAIN_TEXT.fullmatch(plain) else json.dumps(plain, ensure_ascii=False)


def _shorten(text: str) -> str:
    return text if len(text) <= MAX_VALUE_LENGTH else f"{text[:MAX_VALUE_LENGTH]}…"
