"""Reads the objects in Helm's rendered manifests, and compares them without revealing values. No I/O."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any

import yaml
from yaml.composer import ComposerError

from fairlead_agent.helm_releases.api import HelmReleaseError
from fairlead_wire.kubernetes.object_fields import get_field, get_group_and_kind, get_list
from fairlead_wire.util.helm_yaml import RepeatedAnchors

_SEPARATOR = re.compile(r"^---[ \t]*(?:#.*)?\r?$", re.MULTILINE)
_MAX_NAMED_FIELDS = 6


class _Loader(yaml.CSafeLoader):
    """Reads dates and `=` as text, and ignores unknown tags, as Kubernetes does."""


def _construct_untagged(loader: _Loader, node: yaml.Node) -> Any:
    if isinstance(node, yaml.MappingNode):
        return loader.construct_mapping(node)
    return loader.construct_sequence(node) if isinstance(node, yaml.SequenceNode) else node.value


for _tag in ("timestamp", "value"):
    _Loader.add_constructor(f"tag:yaml.org,2002:{_tag}", _construct_untagged)
_Loader.add_constructor(None, _construct_untagged)


class _SlowLoader(RepeatedAnchors, _Loader):
    """Also accepts repeated anchor names."""


@dataclass(frozen=True)
class ChartObject:
    """One object of a release. `text` is its YAML, and `document` is that of the List that contains it, if any.

    `namespace` defaults to that of the release, even if the object's kind has no namespace.
    """

    api_version: str
    kind: str
    namespace: str
    name: str
    content: Mapping[str, Any] = field(repr=False)
    text: str = field(repr=False)
    document: str = field(default="", repr=False, compare=False)

    @property
    def identity(self) -> tuple[str, str, str, str]:
        """The values that identify the object in every version of its API."""
        return (*get_group_and_kind(self.content), self.namespace, self.name)

    @property
    def label(self) -> str:
        """The name that kubectl accepts, such as "deployment/web"."""
        return f"{self.kind.lower()}/{self.name}"


def parse_objects(manifest: str, namespace: str) -> list[ChartObject]:
    """Return the objects in a manifest of a release in this namespace. Raises `HelmReleaseError`."""
    return [item for text in _SEPARATOR.split(manifest) for item in _parse_document(text, namespace)]


def omit_objects(manifest: str, omitted: Sequence[ChartObject]) -> str:
    """Return a manifest without these objects. The other items of their Lists become separate documents."""
    texts, lists = {item.text for item in omitted}, {item.document for item in omitted if item.document}
    documents: list[str] = []
    for text in _SEPARATOR.split(manifest):
        documents += [item.text for item in _parse_document(text, "")] if text in lists else [text]
    return "---".join(text for text in documents if text not in texts)


def load_yaml(text: str) -> Any:
    """Parse one YAML document. Raises `HelmReleaseError`, which omits the text because it can contain a password."""
    try:
        with suppress(ComposerError):
            return yaml.load(text, _Loader)  # noqa: S506 - a subclass of the safe loader
        return yaml.load(text, _SlowLoader)  # noqa: S506
    except (yaml.YAMLError, ValueError, RecursionError):
        source = re.search(r"^# Source: (.*)$", text, re.MULTILINE)
        raise HelmReleaseError(f"cannot parse the YAML of {source[1] if source else 'the chart'}") from None


def _parse_document(text: str, default_namespace: str) -> Iterator[ChartObject]:
    document = load_yaml(text)
    is_list = str(get_field(document, "kind")).endswith("List") and "items" in document
    for content in get_list(document, "items") if is_list else [document]:
        if name := get_field(content, "metadata", "name"):
            namespace = str(get_field(content, "metadata", "namespace") or default_namespace)
            api_version, kind = str(content.get("apiVersion")), str(content.get("kind"))
            texts = (f"\n{json.dumps(content, default=str, ensure_ascii=False)}\n", text) if is_list else (text, "")
            yield ChartObject(api_version, kind, namespace, str(name), content, *texts)


def list_changed_fields(before: Any, after: Any, path: str = "") -> Iterator[str]:
    """Yield the path of each field that differs, such as "spec.containers[0].image"."""
    if before == after:
        return
    if isinstance(before, Mapping) and isinstance(after, Mapping):
        for key in dict.fromkeys((*before, *after)):
            yield from list_changed_fields(before.get(key), after.get(key), f"{path}.{key}" if path else str(key))
    elif isinstance(before, list) and isinstance(after, list) and len(before) == len(after):
        for index, (old, new) in enumerate(zip(before, after, strict=True)):
            yield from list_changed_fields(old, new, f"{path}[{index}]")
    else:
        yield path


def join_fields(paths: Iterable[str]) -> str:
    """Return the first field paths, and the number of the others."""
    names = list(paths)
    omitted = len(names) - _MAX_NAMED_FIELDS
    return ", ".join(names[:_MAX_NAMED_FIELDS]) + (f" and {omitted} more" if omitted > 0 else "")


def describe_change(label: str, before: Any, after: Any) -> Iterator[str]:
    """Yield a plan line with the names of the changed fields, if there are any."""
    if fields := join_fields(list_changed_fields(before, after)):
        yield f"~ {label}: {fields}"
